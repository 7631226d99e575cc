//! Replays the fuzzer's seeds: as they are, and then damaged. A failure prints its input.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::Outcome;

/// A seed must be accepted, unless its name begins with `refused`. Otherwise it could rot into a syntax error.
/// `RANDOM_ROUNDS` sets the number of damaged copies.
fn replay(target: &str, check: impl Fn(&[u8]) -> Outcome) {
    let rounds = std::env::var("RANDOM_ROUNDS").map_or(100, |text| text.parse().unwrap());
    let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds");
    let run = |input: &[u8]| catch_unwind(AssertUnwindSafe(|| check(input))).ok();
    let mut failed = Vec::new();
    for file in fs::read_dir(seeds.join(target)).unwrap() {
        let file = file.unwrap();
        let (name, seed) = (file.file_name(), fs::read(file.path()).unwrap());
        let is_bad = name.to_string_lossy().starts_with("refused");
        match run(&seed) {
            Some(outcome) if outcome.is_err() == is_bad => {}
            outcome => failed.push(format!("{name:?}: {outcome:?}")),
        }
        let random = &mut StdRng::seed_from_u64(seed.len() as u64);
        let mut copies = (0..rounds).map(|_| damaged(random, &seed));
        let failure = copies.find(|input| run(input).is_none());
        failed.extend(failure.map(|input| input.escape_ascii().to_string()));
    }
    assert!(failed.is_empty(), "{target}:\n{}", failed.join("\n"));
}

/// Replaces a few bytes with a random one, or with a piece from elsewhere.
fn damaged(random: &mut StdRng, seed: &[u8]) -> Vec<u8> {
    let [target, source] = [(); 2].map(|()| {
        let start = random.random_range(0..seed.len());
        start..seed.len().min(start + [0, 1, 1, 7].choose(random).unwrap())
    });
    let piece = match random.random_range(0..3) {
        0 => &[random.random::<u8>()][..],
        _ => &seed[source],
    };
    [&seed[..target.start], piece, &seed[target.end..]].concat()
}

#[test]
fn bodies_keep_their_properties() {
    replay("json", crate::json);
    replay("yaml", crate::yaml);
    replay("protobuf", crate::protobuf);
}

#[test]
fn merges_keep_their_properties() {
    replay("patch", crate::patch);
    replay("apply", crate::apply);
}

#[test]
fn parameters_keep_their_properties() {
    replay("selector", crate::selector);
    replay("continue_token", crate::continue_token);
}

#[test]
fn expressions_keep_their_properties() {
    replay("cel", crate::cel);
}

#[test]
fn frames_keep_their_properties() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    replay("frames", |input| runtime.block_on(crate::frames(input)));
}

#[test]
fn routing_protocols_keep_their_properties() {
    replay("bgp", crate::bgp);
    replay("bfd", crate::bfd);
}

#[test]
fn failover_messages_keep_their_properties() {
    replay("vrrp", crate::vrrp);
    replay("flow_sync", crate::flow_sync);
}

#[test]
fn proxys_readers_keep_their_properties() {
    replay("http_requests", crate::http_requests);
    replay("http_answer", crate::http_answer);
    replay("proxy_protocol", crate::proxy_protocol);
    replay("certificate", crate::certificate);
}

#[test]
fn routings_readers_keep_their_properties() {
    replay("annotations", crate::annotations);
    replay("location", crate::location);
    replay("passwords", crate::passwords);
}

#[test]
fn registries_bytes_keep_their_properties() {
    replay("tar", crate::tar);
    replay("challenge", crate::challenge);
}

#[test]
fn logs_and_brokers_replies_keep_their_properties() {
    replay("log_records", crate::log_records);
    replay("kafka", crate::kafka);
}

#[test]
fn queries_and_pages_keep_their_properties() {
    replay("dns_query", crate::dns_query);
    replay("html", crate::html);
}

#[test]
fn extended_headers_of_one_entry_are_bounded_together() {
    let header = format!("Hx|pax|1750~1000 a={}\n~", "b".repeat(992));
    let layer = |count: usize| crate::tar((header.repeat(count) + "H0|file").as_bytes());
    layer(1_000).unwrap();
    assert!(layer(1_100).unwrap_err().0.contains("exceed 1 MiB"));
}
