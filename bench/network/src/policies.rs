//! What policies cost: pods that a thousand rules are about, beside the same pods without any; and the same of the
//! kernel with nftables.
//!
//! Both sides get the same rules: half of them name pods, half a block of addresses with exceptions, all some ports.
//! None but the last is about the two that are measured. The client may send by a thousand of them, and the server
//! be reached by as many. Fairlead has them as the control plane sends them; nftables as agents write them that
//! serve policies by it: replies pass first, then each pod has a chain, where pods are sets.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::Result;
use fairlead_plan::desired::Changes;
use fairlead_proto_node::{
    Endpoint, EndpointKey, IpBlock, PolicyRule, PortRange, Protocol, SubjectPolicy,
};
use serde::Serialize;
use testbed::table::Table;

use crate::fairlead::Fairlead;
use crate::kernel::Kernel;
use crate::measure::{self, Figure};
use crate::report::{median, text};
use crate::site::{PORT, Path, Role, Site};

/// Rules about the client, and as many about the server.
const RULES: u32 = 1_000;
/// Pods that one of them names.
const PODS_PER_RULE: u32 = 5;
/// What is left of speed where there are rules, at least.
pub(crate) const KEPT_MIN: f64 = 0.95;

/// What is compared.
const FIGURES: [Figure; 4] = [
    Figure::Throughput,
    Figure::RoundTrips,
    Figure::Datagrams,
    Figure::NewConnection,
];

/// One figure without and with rules.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    #[serde(rename = "way")]
    path: &'static str,
    figure: Figure,
    rules: u32,
    fairlead: Compared,
    kernel: Compared,
    /// The least ratio that was aimed at, of what is a speed.
    aim: Option<f64>,
    is_met: Option<bool>,
}

/// Medians, and the median of what each round had with rules by what it had without.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Compared {
    without: f64,
    with: f64,
    ratio: f64,
}

/// Measures all paths.
pub(crate) fn measure(time: Duration, rounds: u32) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for path in Path::ALL {
        rows.extend(measure_path(path, time, rounds)?);
    }
    Ok(rows)
}

fn measure_path(path: Path, time: Duration, rounds: u32) -> Result<Vec<Row>> {
    let kernel = Kernel::up(path, 1)?;
    kernel.guard(path, nftables)?;
    let sites: [Box<dyn Site>; 4] = [
        Box::new(Fairlead::up(path, 1)?),
        Box::new(Fairlead::with(path, 1, with_policies)?),
        Box::new(Kernel::up(path, 1)?),
        Box::new(kernel),
    ];
    eprintln!("measure: policies with {RULES} rules, {}", path.name());
    let mut values = FIGURES.map(|figure| (figure, <[Vec<f64>; 4]>::default()));
    let _cpu = measure::OneCpu::take()?;
    for round in 0..rounds {
        for position in 0..sites.len() {
            // Whoever comes first in one round comes second in the next.
            let site = if round % 2 == 0 {
                position
            } else {
                position ^ 1
            };
            let pair = sites[site].pair();
            for (figure, values) in &mut values {
                let value = match figure {
                    Figure::Throughput => measure::throughput(&pair, time)?,
                    Figure::RoundTrips => {
                        measure::round_trips(&pair, pair.server_at, time)?.per_second
                    }
                    Figure::Datagrams => measure::datagrams(&pair, time)?,
                    _ => measure::new_connections(&pair, pair.server_at)?,
                };
                values[site].push(value);
            }
        }
    }
    let rows = values.iter().map(|(figure, [free, ruled, bare, guarded])| {
        let fairlead = Compared::of(free, ruled);
        let aim = (*figure != Figure::NewConnection).then_some(KEPT_MIN);
        Row {
            path: path.name(),
            figure: *figure,
            rules: RULES,
            fairlead,
            kernel: Compared::of(bare, guarded),
            aim,
            is_met: aim.map(|least| fairlead.ratio >= least),
        }
    });
    Ok(rows.collect())
}

impl Compared {
    fn of(without: &[f64], with: &[f64]) -> Self {
        let ratios = with
            .iter()
            .zip(without)
            .map(|(with, without)| with / without);
        Self {
            without: median(without),
            with: median(with),
            ratio: median(&ratios.collect::<Vec<f64>>()),
        }
    }
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let columns = [
        "",
        "Fairlead without",
        "with",
        "ratio",
        "kernel without",
        "with",
        "ratio",
    ];
    let mut table = Table::new("Policies with 1,000 rules", columns);
    for row in rows {
        let precision = if row.fairlead.without < 100.0 { 2 } else { 0 };
        let cells = |compared: Compared| {
            [
                format!("{:.precision$}", compared.without),
                format!("{:.precision$}", compared.with),
                format!("{:.2}", compared.ratio),
            ]
        };
        let what = match row.figure {
            Figure::NewConnection => "new TCP connection, us",
            figure => text(figure),
        };
        let [free, ruled, ratio] = cells(row.fairlead);
        let [bare, guarded, theirs] = cells(row.kernel);
        table.add([
            format!("{}: {what}", row.path),
            free,
            ruled,
            ratio,
            bare,
            guarded,
            theirs,
        ]);
    }
    table
}

/// Whom a rule allows.
enum Peers {
    /// Pods of one kind, by their addresses.
    Pods(Vec<Ipv4Addr>),
    /// A block of addresses, without some.
    Block { whole: String, except: [String; 2] },
}

/// A rule without its number.
struct Rule {
    peers: Peers,
    first_port: u16,
    last_port: u16,
}

/// All rules about a pod but the last, which allows the other of the two.
fn others() -> impl Iterator<Item = Rule> {
    (0..RULES - 1).map(|number| {
        let [_, _, high, low] = number.to_be_bytes();
        let first_port = 9_000 + (number % 64) as u16 * 16;
        Rule {
            peers: if number % 2 == 0 {
                let first = u32::from(Ipv4Addr::new(10, 244, 16, 0)) + number * PODS_PER_RULE;
                let pods = (first..first + PODS_PER_RULE).map(Ipv4Addr::from);
                Peers::Pods(pods.collect())
            } else {
                let part = |host, prefix| format!("172.{}.{low}.{host}/{prefix}", 16 + high);
                Peers::Block {
                    whole: part(0, 24),
                    except: [part(16, 28), part(128, 26)],
                }
            },
            first_port,
            last_port: first_port + if number % 3 == 0 { 10 } else { 0 },
        }
    })
}

/// What policies know pods of the rule `number` by, the client, and the server.
const fn identity(number: u32) -> u64 {
    100 + number as u64
}
const CLIENT: u64 = 2;
const SERVER: u64 = 3;

/// The state with rules about both pods. The client's last one names a block, the server's the client: both ways to
/// look for a peer are taken.
fn with_policies(mut state: Changes, [client, server]: [IpAddr; 2]) -> Changes {
    let mut pods = vec![(client, CLIENT), (server, SERVER)];
    let mut rules = Vec::new();
    for (number, rule) in (0..).zip(others()) {
        let mut message = PolicyRule {
            policy: format!("bench/policy-{}", number / 10),
            ports: vec![port_range(Protocol::Tcp, rule.first_port, rule.last_port)],
            ..PolicyRule::default()
        };
        match rule.peers {
            Peers::Pods(addresses) => {
                let of_rule = addresses.into_iter();
                pods.extend(of_rule.map(|address| (address.into(), identity(number))));
                message.identities = vec![identity(number)];
            }
            Peers::Block { whole, except } => {
                let except = except.into();
                message.blocks = vec![IpBlock {
                    cidr: whole,
                    except,
                }];
            }
        }
        rules.push(message);
    }
    let last = PolicyRule {
        policy: "bench/last".to_owned(),
        ports: [Protocol::Tcp, Protocol::Udp]
            .map(|protocol| port_range(protocol, PORT, PORT))
            .into(),
        ..PolicyRule::default()
    };
    let mut ingress = rules.clone();
    ingress.push(PolicyRule {
        identities: vec![CLIENT],
        ..last.clone()
    });
    let mut egress = rules;
    egress.push(PolicyRule {
        blocks: vec![IpBlock {
            cidr: "10.244.0.0/20".to_owned(),
            except: vec!["10.244.9.0/24".to_owned()],
        }],
        ..last
    });
    let endpoints = (0..).zip(pods).map(|(number, (address, identity))| {
        let key = ("bench".to_owned(), format!("pod-{number}"));
        let IpAddr::V4(address) = address else {
            unreachable!("pods of this benchmark have IPv4 addresses");
        };
        let endpoint = Endpoint {
            key: Some(EndpointKey {
                namespace: key.0.clone(),
                name: key.1.clone(),
            }),
            addresses: vec![address.octets().to_vec().into()],
            identity,
            ..Endpoint::default()
        };
        (key, Some(endpoint))
    });
    state.endpoints.extend(endpoints);
    state.with_policies(vec![
        SubjectPolicy {
            identity: CLIENT,
            isolates_egress: true,
            egress,
            ..SubjectPolicy::default()
        },
        SubjectPolicy {
            identity: SERVER,
            isolates_ingress: true,
            ingress,
            ..SubjectPolicy::default()
        },
    ])
}

fn port_range(protocol: Protocol, first: u16, last: u16) -> PortRange {
    PortRange {
        protocol: protocol.into(),
        first: first.into(),
        last: last.into(),
    }
}

/// The same rules for one pod, behind the host's end of its veth.
fn nftables(role: Role, link: &str) -> String {
    let (table, peer, at) = match role {
        Role::Client => ("egress", "daddr", "iifname"),
        Role::Server => ("ingress", "saddr", "oifname"),
    };
    let (mut sets, mut rules) = (String::new(), String::new());
    // Writing to a string does not fail.
    for (number, rule) in others().enumerate() {
        let ports = format!("tcp dport {}-{}", rule.first_port, rule.last_port);
        let _ = match rule.peers {
            Peers::Pods(addresses) => {
                let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                let _ = writeln!(
                    sets,
                    "set pods-{number} {{ type ipv4_addr; elements = {{ {} }}; }}",
                    addresses.join(", ")
                );
                writeln!(rules, "ip {peer} @pods-{number} {ports} return")
            }
            Peers::Block { whole, except } => writeln!(
                rules,
                "ip {peer} {whole} ip {peer} != {{ {} }} {ports} return",
                except.join(", ")
            ),
        };
    }
    let last = format!("meta l4proto {{ tcp, udp }} th dport {PORT} return");
    format!(
        "table ip {table} {{\n{sets}\
         chain pod {{\n{rules}\
         ip {peer} 10.244.0.0/20 ip {peer} != {{ 10.244.9.0/24 }} {last}\ndrop\n}}\n\
         chain forward {{ type filter hook forward priority 0;\n\
         ct state established,related accept\n\
         {at} \"{link}\" jump pod\n}}\n}}\n"
    )
}
