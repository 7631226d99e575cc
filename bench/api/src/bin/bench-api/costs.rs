//! What each optional step of a request costs, as the member's CPU time.
//!
//! The speed of a shared machine drifts by more than most steps cost. All members therefore run at the same time and
//! take short turns, so that the drift affects them alike.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use testbed::table::{Table, grouped};

use crate::requests::{Pace, Rate, Sample, Servers, Verb};
use crate::setting::Setting;

const VERBS: [Verb; 3] = [Verb::Get, Verb::Update, Verb::Create];
const TURN: Duration = Duration::from_millis(200);

#[derive(Serialize)]
pub(crate) struct Cost {
    setting: Setting,
    rates: Vec<Rate>,
}

pub(crate) fn measure(chosen: &[Verb], pace: Pace) -> Result<Vec<Cost>> {
    let mut members = Vec::new();
    for setting in Setting::ALL {
        let member = setting.start()?;
        member.run(async |control, _| setting.create_own_objects(&control.login).await)?;
        let rates = Vec::new();
        members.push((member, Cost { setting, rates }));
    }
    let turn = TURN.min(pace.time);
    let turns = (pace.time * pace.rounds.into()).div_duration_f64(turn) as u32;
    for verb in Verb::among(&VERBS, chosen) {
        eprintln!("measure: costs: {}", verb.title());
        let mut samples = Vec::from_iter(members.iter().map(|_| Sample::default()));
        for _ in 0..turns {
            for ((member, cost), sample) in members.iter().zip(&mut samples) {
                if applies(cost.setting, verb) {
                    sample.add(Servers::of(member).round(verb, turn)?);
                }
            }
        }
        for ((_, cost), sample) in members.iter_mut().zip(samples) {
            if applies(cost.setting, verb) {
                cost.rates.push(sample.rate(verb));
            }
        }
    }
    Ok(members.into_iter().map(|(_, cost)| cost).collect())
}

/// No client can turn field ownership off for a create, and a get does not touch it.
fn applies(setting: Setting, verb: Verb) -> bool {
    setting != Setting::WithoutOwnership || verb == Verb::Update
}

pub(crate) fn table(costs: &[Cost]) -> Table {
    let columns = ["setting", "get", "update", "create", "creates per s"];
    let mut table = Table::new("The member's CPU time for one request, in µs", columns);
    for cost in costs {
        let cpu_time = |verb| {
            let (own, plain) = (cost.rate(verb)?.cpu_us, costs[0].rate(verb)?.cpu_us);
            Some(match cost.setting {
                Setting::Plain => format!("{own:.0}"),
                _ => format!("{own:.0} ({:+.0})", own.round() - plain.round()),
            })
        };
        let creates = cost.rate(Verb::Create).map(|rate| grouped(rate.per_second));
        let cells = VERBS.map(cpu_time).into_iter().chain([creates]);
        let cells = cells.map(Option::unwrap_or_default);
        table.add([cost.setting.title().to_owned()].into_iter().chain(cells));
    }
    table
}

impl Cost {
    fn rate(&self, verb: Verb) -> Option<&Rate> {
        self.rates.iter().find(|rate| rate.verb == verb)
    }
}
