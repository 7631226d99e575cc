//! Fairlead's proxy with 10,000 routes: the cost of a request, and the time of a change.

use std::time::Instant;

use anyhow::{Result, ensure};
use bench_figures::{
    percentile,
    table::{Table, grouped},
};
use serde::Serialize;

use crate::{
    client::{Http1, Request},
    proxies::{
        Bench, Kind, Protocol, Proxy,
        fairlead::{Agent, Rule},
    },
    rates::Row,
    sample::{Pace, Sample, compare},
};

const HOSTS: usize = 1_000;
const PATHS: usize = 10;
const CHANGES: usize = 200;
/// A prime. Steps of this size visit all routes, and not in the order in which they lie in memory.
const STRIDE: usize = 7_919;
/// A changed route's response.
const CHANGED_STATUS: u16 = 418;

#[derive(Serialize)]
pub(crate) struct Routes {
    one: Sample,
    /// All requests go by the same route.
    many_one_used: Sample,
    /// The requests go by all routes in turn.
    many_all_used: Sample,
    /// From the update with all routes to its acknowledgement.
    load_ms: f64,
    resident_mb: f64,
    /// From an update with one route to the first response by it.
    change_ms_p50: f64,
    change_ms_max: f64,
}

pub(crate) async fn measure(bench: &Bench, pace: Pace) -> Result<Routes> {
    eprintln!("measure: {} routes", HOSTS * PATHS);
    let few = bench.start(Kind::Fairlead).await?;
    let many = bench.start(Kind::Fairlead).await?;
    let mut agent = Agent::of(&many).await?;
    let rules = (0..HOSTS * PATHS).map(|index| index * STRIDE % (HOSTS * PATHS));
    let rules: Vec<_> = rules.map(|at| Rule::new(at / PATHS, at % PATHS)).collect();
    let items = agent.state(bench, &rules);
    let began = Instant::now();
    agent.update(items, true).await?;
    let load_ms = began.elapsed().as_secs_f64() * 1e3;

    let kept = |proxy: &Proxy| Row::HttpKept.load(proxy.door(Protocol::Http));
    let mut spread = kept(&many);
    spread.requests = rules.iter().map(request).collect();
    let loads = [(&few, kept(&few)), (&many, kept(&many)), (&many, spread)];
    let samples = compare(&loads.map(|(proxy, load)| (Some(proxy), load)), pace).await?;
    let (one, many_one_used, many_all_used) = (samples[0], samples[1], samples[2]);
    let resident_mb = many.memory_kib("VmRSS")? * 1024.0 / 1e6;
    let changes = change(&many, &mut agent, &rules[..CHANGES]).await?;
    Ok(Routes {
        one,
        many_one_used,
        many_all_used,
        load_ms,
        resident_mb,
        change_ms_p50: percentile(changes.iter().copied(), 50),
        change_ms_max: percentile(changes, 100),
    })
}

/// The milliseconds of each change.
async fn change(proxy: &Proxy, agent: &mut Agent, rules: &[Rule]) -> Result<Vec<f64>> {
    let mut client = Http1::open(&proxy.door(Protocol::Http), &Request::small(false)).await?;
    let mut times = Vec::new();
    for rule in rules {
        let (item, request) = (rule.item(CHANGED_STATUS), request(rule));
        let began = Instant::now();
        agent.update(vec![item], false).await?;
        let (status, _) = client.ask(&request).await?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
        ensure!(status == CHANGED_STATUS, "an old route answered {status}");
    }
    Ok(times)
}

fn request(rule: &Rule) -> Request {
    Request::new(&rule.host, &format!("{}/small", rule.prefix), false)
}

impl Routes {
    pub(crate) fn tables(&self) -> [Table; 2] {
        let columns = ["routes", "requests a second", "CPU time, µs", "ratio"];
        let mut costs = Table::new("A request among many routes", columns);
        for (title, sample) in [
            ("1", self.one),
            ("10,000, one in use", self.many_one_used),
            ("10,000, all in use", self.many_all_used),
        ] {
            costs.add([
                title.to_owned(),
                grouped(sample.requests_per_s.round() as u64),
                format!("{:.1}", sample.cpu_us),
                format!("{:.2}", sample.cpu_ratio),
            ]);
        }
        let mut changes = Table::new("A proxy with 10,000 routes", ["", "figure"]);
        for (title, figure) in [
            ("resident memory, MB", self.resident_mb),
            ("loading all routes, ms", self.load_ms),
            ("changing one, p50 ms", self.change_ms_p50),
            ("changing one, longest ms", self.change_ms_max),
        ] {
            changes.add([title.to_owned(), format!("{figure:.2}")]);
        }
        [costs, changes]
    }
}
