//! Runs random packets through the loaded programs: valid packets of every kind with random changes, and noise. They
//! address services of pods and of real servers, also inside other balancers' tunnels. Some translated packets get a
//! reply.
//!
//! Every verdict must be one that the program may give. A sent packet must keep valid checksums valid, fit the MTU,
//! and go to a backend of its service. The expectations share no code with the programs.
//!
//! A failure prints the packet and the seed. Another seed gives other packets:
//! `FAIRLEAD_RANDOM_SEED=7 FAIRLEAD_RANDOM_PACKETS=1000000 cargo nextest run -p packet-tests random`.

mod generate;
mod judge;
mod packet;
pub(crate) mod rng;
mod services;

use std::collections::BTreeMap;
use std::env;
use std::process::Command;
use std::time::Instant;

use aya::programs::{Program, TestRun, TestRunOptions};
use fairlead_dataplane_common::mac;
use nix::sched::{CloneFlags, unshare};
use packet_tests::World;
use packet_tests::frame::NETWORK;

use self::generate::Generator;
use self::judge::{Fate, Location, judge};
use self::services::Services;

/// The packets of each of the two tests, in the short suite and in the long one.
const PACKETS: u64 = 250_000;
const PACKETS_LONG: u64 = 5_500_000;
/// The default seed. It is fixed, so that a commit which passes once passes always.
const SEED: u64 = 1;

/// The verdicts that a program may give at its hook.
struct Hook {
    programs: &'static [&'static str],
    drop: u32,
    pass: u32,
    /// Back out, or to another interface.
    send: &'static [u32],
}

/// `enum xdp_action` of linux/bpf.h, without `XDP_ABORTED`.
const XDP: Hook = Hook {
    programs: &["xdp_ingress"],
    drop: 1,
    pass: 2,
    send: &[3],
};

/// `TC_ACT_*` of linux/pkt_cls.h.
const TC: Hook = Hook {
    programs: &["tc_uplink_in", "tc_uplink_out", "tc_from_pod"],
    drop: 2,
    pass: 0,
    send: &[7],
};

#[test]
fn random_packets_through_xdp_do_no_harm() {
    run(&XDP);
}

#[test]
fn random_packets_through_tc_do_no_harm() {
    run(&TC);
}

fn run(hook: &Hook) {
    if packet_tests::is_root_missing() {
        return;
    }
    // Test runs report the namespace's loopback as the ingress interface. Give it an uplink's MTU.
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace of our own");
    let status = Command::new("ip")
        .args(["link", "set", "lo", "mtu", &generate::MTU.to_string(), "up"])
        .status();
    assert!(status.expect("run ip").success(), "set the loopback's MTU");

    let seed = number("FAIRLEAD_RANDOM_SEED").unwrap_or(SEED);
    let packets =
        number("FAIRLEAD_RANDOM_PACKETS").unwrap_or(testbed::by_suite(PACKETS, PACKETS_LONG));
    println!("FAIRLEAD_RANDOM_SEED={seed} FAIRLEAD_RANDOM_PACKETS={packets}");
    let mut world = World::open().expect("run as root");
    let services = Services::fill(&mut world);
    let mut generator = Generator::new(seed, &services);
    let mut frame = Vec::new();
    let mut out = vec![0; 4096];
    let mut fates: BTreeMap<(&str, Fate), u64> = BTreeMap::new();
    let drops_before: u64 = world.drops().iter().sum();
    let begun = Instant::now();
    for index in 0..packets / hook.programs.len() as u64 {
        generator.next(&mut frame);
        for name in hook.programs {
            let Some((verdict, length)) = test_run(&mut world, name, &frame, &mut out) else {
                *fates.entry((name, Fate::Untouched)).or_default() += 1;
                continue;
            };
            let output = &out[..length];
            let fate = if verdict == hook.drop {
                Ok(Fate::Dropped)
            } else if verdict == hook.pass || hook.send.contains(&verdict) {
                judge(
                    &services,
                    &frame,
                    output,
                    verdict != hook.pass,
                    location(name),
                )
            } else {
                Err("no verdict that the program may give".to_owned())
            };
            let fate = fate.unwrap_or_else(|fault| {
                panic!(
                    "packet {index} of seed {seed} through {name}, verdict {verdict}: {fault}\n \
                     in: {}\nout: {}",
                    hex(&frame),
                    hex(output)
                )
            });
            *fates.entry((name, fate)).or_default() += 1;
            if fate == Fate::Translated {
                generator.reply(output);
            }
            if fate == Fate::Unwrapped && *name == "xdp_ingress" {
                let inner = output.to_vec();
                let fate = deliver(&mut world, &services, &inner, &mut out);
                let fate = fate.unwrap_or_else(|fault| {
                    panic!(
                        "packet {index} of seed {seed}, out of its tunnel: {fault}\n in: {}",
                        hex(&frame)
                    )
                });
                *fates.entry((INSIDE, fate)).or_default() += 1;
            }
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!("{packets} packets in {seconds:.0} s");
    for ((name, fate), count) in &fates {
        println!("{name:>14} {fate:<14?} {count:>9}");
    }
    let dropped: u64 = fates
        .iter()
        .filter(|((_, fate), _)| *fate == Fate::Dropped)
        .map(|(_, count)| count)
        .sum();
    let counted = world.drops().iter().sum::<u64>() - drops_before;
    assert_eq!(counted, dropped, "drops are counted, each once");
}

/// The name in `fates` for packets that XDP decapsulates and passes to TC.
const INSIDE: &str = "taken out";

/// Gives TC a packet that XDP took out of another balancer's tunnel. It must stay on this node, or be dropped.
fn deliver(
    world: &mut World,
    services: &Services,
    inner: &[u8],
    out: &mut [u8],
) -> Result<Fate, String> {
    let Some((verdict, length)) = test_run(world, "tc_uplink_in", inner, out) else {
        return Ok(Fate::Untouched);
    };
    if verdict == TC.drop {
        return Ok(Fate::Dropped);
    }
    let is_sent = verdict != TC.pass;
    let output = &out[..length];
    // A packet between pods is delivered unchanged, whatever it holds. It is never balanced.
    if is_pods(inner) && output.get(NETWORK..) == inner.get(NETWORK..) {
        return Ok(Fate::Unwrapped);
    }
    let fate = judge(services, inner, output, is_sent, Location::EntryOfStack)?;
    // The exception is a second chance, which carries a mark.
    let is_second_chance = packet::layers(output).get(1).is_some_and(|inside| {
        let source = &output[inside.start - 8..inside.start - 2];
        (0..mac::SECOND_CHANCES_MAX).any(|left| source == mac::of_second_chance(1, left))
    });
    match fate {
        Fate::Encapsulated if is_second_chance => Ok(fate),
        Fate::PassedOn | Fate::Encapsulated => Err(format!("sent on, {fate:?}: {}", hex(output))),
        fate => Ok(fate),
    }
}

/// Whether a frame's source MAC address marks it as a pod frame.
fn is_pods(frame: &[u8]) -> bool {
    let source = frame[6..12].try_into().expect("an Ethernet address");
    mac::pods_of(source).is_some()
}

fn location(program: &str) -> Location {
    match program {
        "xdp_ingress" => Location::Entry,
        "tc_uplink_in" => Location::EntryOfStack,
        _ => Location::Elsewhere,
    }
}

/// Returns the verdict and the length of the packet in `out`. `None` if the kernel rejects the frame: test runs of
/// skbs need a whole IP header.
fn test_run(
    world: &mut World,
    name: &'static str,
    frame: &[u8],
    out: &mut [u8],
) -> Option<(u32, usize)> {
    const WHOLE: usize = 14 + 40;
    let options = TestRunOptions {
        data_in: Some(frame),
        data_out: Some(out),
        ..TestRunOptions::default()
    };
    let program = world.programs_mut().get_mut(name).expect("it is loaded");
    let result = match program {
        Program::Xdp(program) => program.test_run(options),
        Program::SchedClassifier(program) => program.test_run(options),
        other => panic!("{other:?} does not run on packets"),
    };
    match result {
        Ok(result) => Some((result.return_value, result.data_size_out as usize)),
        Err(_) if name != "xdp_ingress" && frame.len() < WHOLE => None,
        Err(error) => panic!("{name} does not run on {}: {error}", hex(frame)),
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} is no number: {text}")),
    )
}

/// The headers of a frame, and how long it is.
fn hex(bytes: &[u8]) -> String {
    const SHOWN: usize = 200;
    let shown = &bytes[..bytes.len().min(SHOWN)];
    let digits: String = shown.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{} bytes: {digits}", bytes.len())
}
