//! `netctl lvs`: services and backends in the format of `ipvsadm -Ln`.

use clap::Args;
use fairlead_views::{
    merge::{self, MergedBackend, MergedFrontend, MergedService},
    query,
    services::{BackendState, Mode, Rates, Scope, Totals},
};

use crate::{
    names::endpoint,
    output::{self, Output},
    source::Source,
    table::cell,
};

/// The options, named as in ipvsadm.
#[derive(Args)]
pub(crate) struct Options {
    /// Show cumulative counters.
    #[arg(long)]
    stats: bool,
    /// Show rates per second.
    #[arg(long)]
    rate: bool,
    /// Do not abbreviate large numbers.
    #[arg(long)]
    exact: bool,
    /// Only this Service, NAMESPACE/NAME; the namespace is the context's unless given.
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Include ClusterIPs, which are translated at the socket.
    #[arg(long)]
    all: bool,
}

/// Prints one line per frontend and one per backend.
pub(crate) async fn run(source: &Source, options: &Options, output: Output) -> anyhow::Result<()> {
    let query = query::Services {
        service: options
            .service
            .as_deref()
            .map(|name| source.qualified(name)),
        connections: query::yes(),
    };
    let replies = source.view(&query).await?;
    let nodes = replies.len();
    let services = merge::services(replies);
    if !output.is_for_people() {
        return output::document(output, &services);
    }
    output::write(&text(&services, nodes, options))
}

fn text(services: &[MergedService], nodes: usize, options: &Options) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let mut text = format!("Fairlead Virtual Server version {version} (nodes={nodes})\n");
    text.push_str(&heading(options));
    for service in services {
        for frontend in &service.frontends {
            if frontend.scope == Scope::Cluster && !options.all {
                continue;
            }
            text.push_str(&service_line(service, frontend, options));
            for backend in &service.backends {
                text.push_str(&backend_line(backend, options));
            }
        }
    }
    text
}

/// Whether the table has counter columns, which changes its layout.
fn has_numbers(options: &Options) -> bool {
    options.stats || options.rate
}

fn heading(options: &Options) -> String {
    if !has_numbers(options) {
        return "Prot LocalAddress:Port Scheduler Flags\n  \
                -> RemoteAddress:Port           Forward Weight ActiveConn InActConn\n"
            .to_owned();
    }
    let mut line = format!("{:<33}", "Prot LocalAddress:Port");
    for (is_asked, columns) in [
        (
            options.stats,
            ["Conns", "InPkts", "OutPkts", "InBytes", "OutBytes"],
        ),
        (options.rate, ["CPS", "InPPS", "OutPPS", "InBPS", "OutBPS"]),
    ] {
        for column in columns.iter().filter(|_| is_asked) {
            line.push_str(&format!(" {column:>8}"));
        }
    }
    format!("{line}\n  -> RemoteAddress:Port\n")
}

fn service_line(service: &MergedService, frontend: &MergedFrontend, options: &Options) -> String {
    let protocol = &frontend.protocol;
    let mut address = endpoint(&frontend.address, frontend.port);
    address.extend(frontend.last_port.map(|last| format!("-{last}")));
    if has_numbers(options) {
        let numbers = numbers(service.stats.totals, service.stats.rates, options);
        return format!("{:<33}{numbers}\n", format!("{protocol:<4} {address}"));
    }
    let scheduler = service.spec.scheduler.as_deref().unwrap_or("?");
    let flags = match service.spec.affinity_seconds {
        Some(seconds) => format!(" persistent {seconds}"),
        None => String::new(),
    };
    format!("{protocol:<4} {address} {scheduler}{flags}\n")
}

fn backend_line(backend: &MergedBackend, options: &Options) -> String {
    let address = endpoint(backend.address, backend.port);
    if has_numbers(options) {
        let totals = backend.totals.unwrap_or_default();
        let numbers = numbers(totals, backend.rates.unwrap_or_default(), options);
        return format!("{:<33}{numbers}\n", format!("  -> {address}"));
    }
    // IPVS shows a draining backend with weight 0.
    let weight = match backend.state {
        BackendState::Draining | BackendState::Silent => 0,
        _ => backend.weight.unwrap_or(0),
    };
    format!(
        "  -> {address:<28} {:<7} {weight:<6} {:<10} {}\n",
        forward(backend),
        cell(&backend.active_connections),
        cell(&backend.inactive_connections),
    )
}

/// ipvsadm's word for the forwarding mode of the first node that does not host the backend.
fn forward(backend: &MergedBackend) -> &'static str {
    let modes = backend.nodes.iter().filter_map(|report| report.mode);
    match modes.min_by_key(|mode| *mode == Mode::Local) {
        Some(Mode::Dr) => "Route",
        Some(Mode::Tun) => "Tunnel",
        Some(Mode::Nat) => "Masq",
        Some(Mode::Local) => "Local",
        None => "-",
    }
}

/// Formats the counter columns. As in IPVS, the outgoing columns count only `nat` mode, because
/// other replies bypass the balancing node.
fn numbers(totals: Totals, rates: Rates, options: &Options) -> String {
    let mut text = String::new();
    let mut add = |counts: [u64; 5]| {
        for count in counts {
            let cell = if options.exact {
                count.to_string()
            } else {
                short(count)
            };
            text.push_str(&format!(" {cell:>8}"));
        }
    };
    if options.stats {
        add([
            totals.connections,
            totals.packets,
            totals.replies,
            totals.bytes,
            totals.reply_bytes,
        ]);
    }
    if options.rate {
        add([
            rates.connections_per_second,
            rates.packets_per_second,
            rates.replies_per_second,
            rates.bytes_per_second,
            rates.reply_bytes_per_second,
        ]);
    }
    text
}

/// Abbreviates a number to eight digits and a suffix, as ipvsadm does.
fn short(count: u64) -> String {
    const DIGITS: u64 = 100_000_000;
    let mut rest = count;
    for suffix in ["", "K", "M", "G", "T"] {
        if rest < DIGITS {
            return format!("{rest}{suffix}");
        }
        rest /= 1_000;
    }
    format!("{rest}P")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::examples::reply;

    fn options(stats: bool, rate: bool) -> Options {
        Options {
            stats,
            rate,
            exact: false,
            service: None,
            all: false,
        }
    }

    fn services() -> Vec<MergedService> {
        let backend = |last: u64, mode: &str, active: Value, state: &str| {
            json!({
                "address": format!("10.244.{last}.10"), "port": 8080, "weight": last, "state": state,
                "id": last, "mode": mode,
                "connections": 7, "packets": 1_234, "bytes": 150_000_000_000_u64,
                "answers": 1_000, "answerBytes": 64_000, "answersPerSecond": 0, "answerBytesPerSecond": 0,
                "connectionsPerSecond": 1, "packetsPerSecond": 20, "bytesPerSecond": 3_000,
                "activeConnections": active, "inactiveConnections": active,
            })
        };
        let services = vec![
            json!({
                "scheduler": "wlc", "affinitySeconds": 360,
                "frontends": [
                    {"address": "198.18.100.1", "port": 80, "protocol": "TCP", "scope": "external"},
                    {"address": "10.96.0.1", "port": 80, "protocol": "TCP", "scope": "cluster"},
                ],
                "connections": 14, "packets": 2_468, "bytes": 300_000,
                "answers": 2_000, "answerBytes": 128_000, "answersPerSecond": 7, "answerBytesPerSecond": 900,
                "connectionsPerSecond": 2, "packetsPerSecond": 40, "bytesPerSecond": 6_000,
                "backends": [backend(1, "local", 3.into(), "active"), backend(2, "dr", 0.into(), "draining")],
            }),
            json!({
                "id": 2, "scheduler": "maglev", "affinitySeconds": null,
                "frontends": [
                    {"address": "2001:db8::1", "port": 53, "protocol": "UDP", "scope": "external"},
                ],
                "backends": [backend(3, "tun", Value::Null, "active"), backend(4, "nat", Value::Null, "active")],
            }),
        ];
        let mut services = merge::services(vec![reply::<query::Services>(services.into())]);
        // Each backend's own node answers first.
        let local = services[0].backends[0].nodes[0].clone();
        for backend in services
            .iter_mut()
            .flat_map(|service| &mut service.backends)
        {
            backend.nodes.insert(0, local.clone());
        }
        services
    }

    #[test]
    fn lines_are_those_of_ipvsadm() {
        let version = env!("CARGO_PKG_VERSION");
        let expected = format!(
            "\
Fairlead Virtual Server version {version} (nodes=2)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port           Forward Weight ActiveConn InActConn
TCP  198.18.100.1:80 wlc persistent 360
  -> 10.244.1.10:8080             Local   1      3          3
  -> 10.244.2.10:8080             Route   0      0          0
UDP  [2001:db8::1]:53 maglev
  -> 10.244.3.10:8080             Tunnel  3      -          -
  -> 10.244.4.10:8080             Masq    4      -          -
"
        );
        assert_eq!(text(&services(), 2, &options(false, false)), expected);
    }

    #[test]
    fn numbers_stand_in_columns_of_eight() {
        let stats = text(&services()[..1], 1, &options(true, false));
        let lines: Vec<&str> = stats.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                "Prot LocalAddress:Port               Conns   InPkts  OutPkts  InBytes OutBytes",
                "  -> RemoteAddress:Port",
                "TCP  198.18.100.1:80                    14     2468     2000   300000   128000",
                "  -> 10.244.1.10:8080                    7     1234     1000  150000M    64000",
                "  -> 10.244.2.10:8080                    7     1234     1000  150000M    64000",
            ]
        );
        let rate = text(&services()[..1], 1, &options(false, true));
        assert!(
            rate.contains("     CPS    InPPS   OutPPS    InBPS   OutBPS"),
            "{rate}"
        );
        assert!(
            rate.contains("       2       40        7     6000      900"),
            "{rate}"
        );
        let both = text(&services()[..1], 1, &options(true, true));
        let widths: Vec<usize> = both.lines().skip(3).map(str::len).collect();
        assert_eq!(widths, [33 + 10 * 9; 3]);
    }

    #[test]
    fn large_numbers_keep_eight_digits() {
        assert_eq!(short(99_999_999), "99999999");
        assert_eq!(short(100_000_000), "100000K");
        assert_eq!(short(u64::MAX), "18446744T");
    }
}
