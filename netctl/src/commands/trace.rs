//! `netctl trace`.

mod from_pod;
mod request;

use clap::{Args, ValueEnum};
use fairlead_views::{
    query,
    trace::{Line, Trace},
};

use crate::{
    hex,
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, table},
};

/// What to trace: a request or a packet.
#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    request: request::Request,
    #[command(flatten)]
    packet: Packet,
}

/// The packet to trace.
#[derive(Args)]
struct Packet {
    /// The source: ADDRESS:PORT or [ADDRESS]:PORT. For icmp, only an address.
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        required_unless_present_any = ["from_pod", "url"]
    )]
    from: Option<String>,
    /// The sending pod, NAMESPACE/NAME. The trace follows the packet to the receiving node.
    #[arg(long, value_name = "POD", conflicts_with_all = ["from", "vlan", "interface", "node"])]
    from_pod: Option<String>,
    /// The destination, such as a VIP and port. With --from-pod, also NAMESPACE/NAME:PORT of a Service or a pod. This
    /// flag is required to trace a packet.
    #[arg(long, value_name = "ADDRESS:PORT", required_unless_present = "url")]
    to: Option<String>,
    /// The protocol. An icmp packet is an echo request. With sctp, --syn sends an INIT, --fin a SHUTDOWN and --rst an ABORT.
    #[arg(long, alias = "protocol", value_enum, default_value_t = Protocol::Tcp)]
    proto: Protocol,
    /// Set SYN, which opens a TCP connection. Without any flag, the packet has only ACK.
    #[arg(long)]
    syn: bool,
    /// Set ACK. With --syn, the packet is a SYN-ACK.
    #[arg(long)]
    ack: bool,
    /// Set FIN, which closes a connection.
    #[arg(long)]
    fin: bool,
    /// Set RST, which aborts a connection.
    #[arg(long)]
    rst: bool,
    /// Send a QUIC packet with this connection id, in hexadecimal digits. It implies --proto udp.
    #[arg(long, value_name = "ID")]
    quic: Option<String>,
    /// Tag the frame with this VLAN id.
    #[arg(long, value_name = "ID")]
    vlan: Option<u16>,
    /// The size of the IP packet. Defaults to the size of its headers.
    #[arg(long, value_name = "BYTES")]
    size: Option<u16>,
    /// The uplink that receives the packet. Defaults to the node's first uplink.
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Protocol {
    Tcp,
    Udp,
    Sctp,
    Icmp,
}

impl Packet {
    fn query(&self) -> query::Trace {
        let protocol = match self.proto {
            Protocol::Tcp if self.quic.is_some() => "udp",
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
            Protocol::Icmp => "icmp",
        };
        let flags: Vec<&str> = [
            (self.syn, "syn"),
            (self.ack, "ack"),
            (self.fin, "fin"),
            (self.rst, "rst"),
        ]
        .into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, name)| name)
        .collect();
        query::Trace {
            from: self.from.clone(),
            to: self.to.clone(),
            protocol: Some(protocol.to_owned()),
            flags: (!flags.is_empty()).then(|| flags.join(",")),
            vlan: self.vlan.map(|vlan| vlan.to_string()),
            size: self.size.map(|size| size.to_string()),
            quic: self.quic.clone(),
            interface: self.interface.clone(),
            ..query::Trace::default()
        }
    }
}

/// Traces the request or the packet on every selected node. A pod's packet is traced along its path.
pub(crate) async fn run(source: &Source, options: &Options, output: Output) -> anyhow::Result<()> {
    let packet = &options.packet;
    let Some(to) = &packet.to else {
        return request::run(source, &options.request, output).await;
    };
    let traces = match &packet.from_pod {
        Some(pod) => from_pod::trace(source, pod, to, packet.query()).await?,
        None => {
            let replies = source.view(&packet.query()).await?;
            replies.into_iter().map(|reply| reply.body).collect()
        }
    };
    if !output.is_for_people() {
        return output::document(output, &traces);
    }
    if packet.from_pod.is_some() {
        let texts: Vec<String> = traces.iter().map(describe).collect();
        return output::write(&texts.join("\n"));
    }
    output::write(&summarize(traces))
}

/// Formats the full trace of the node that announces the destination, and a row for each other node.
fn summarize(mut traces: Vec<Trace>) -> String {
    const ELSEWHERE: &[Column<Trace>] = &[
        column("ELSEWHERE", |row| cell(&row.node)),
        column("VERDICT", |row| cell(&row.run.verdict)),
        column("BACKEND", |row| {
            cell(&row.run.backend.as_ref().map(|backend| &backend.name))
        }),
        column("FORWARDING", |row| {
            cell(&row.run.forwarding.as_ref().map(|path| &path.mode))
        }),
        column("DROPPED FOR", |row| cell(&row.run.drop_reason)),
    ];
    if traces.is_empty() {
        return String::new();
    }
    let announcing = traces.iter().position(|trace| trace.run.announced_here);
    let mut text = describe(&traces.remove(announcing.unwrap_or(0)));
    if !traces.is_empty() {
        text.push('\n');
        text.push_str(&table(ELSEWHERE, &traces, false));
    }
    text
}

/// Formats one node's full trace.
fn describe(trace: &Trace) -> String {
    let mut page = format!("on {}, generation {}\n\n", trace.node, trace.generation);
    for Line { subject, text } in &trace.run.explanation {
        page.push_str(&format!("{subject:<11} {text}\n"));
    }
    page.push_str("\nthe packet as it arrives, ");
    page.push_str(&hex::frame(&trace.run.packet));
    for program in &trace.run.programs {
        if program.is_frame_changed {
            page.push_str(&format!("\nafter {}, ", program.name));
            page.push_str(&hex::frame(&program.frame));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    fn trace(node: &str, announced: bool) -> Trace {
        let trace = json!({
            "node": node,
            "generation": 42,
            "verdict": "transmit",
            "dropReason": null,
            "announcedHere": announced,
            "backend": {"name": "hello-1"},
            "forwarding": {"mode": "dr"},
            "explanation": [
                {"subject": "frontend", "text": "198.18.100.1:80 is a VIP's"},
                {"subject": "verdict", "text": "sent to the backend"},
            ],
            "packet": {
                "length": 18,
                "layers": [
                    {"name": "Ethernet", "offset": 0, "fields": {"type": "IPv4"}},
                    {"name": "cut short", "offset": 14, "fields": {"bytes": "4"}},
                ],
                "bytes": "0200000000660200000000010800450000ff",
            },
            "programs": [{
                "name": "xdp_ingress",
                "isFrameChanged": true,
                "frame": {"length": 1, "layers": [], "bytes": "41"},
            }],
        });
        reply::<query::Trace>(trace).body
    }

    #[test]
    fn node_that_announces_is_shown_whole_and_the_others_in_a_line() {
        let text = summarize(vec![trace("node-1", false), trace("node-2", true)]);
        assert_eq!(
            text,
            "\
on node-2, generation 42

frontend    198.18.100.1:80 is a VIP's
verdict     sent to the backend

the packet as it arrives, 18 bytes:
  Ethernet   type IPv4
  cut short  bytes 4
  0000  02 00 00 00 00 66 02 00  00 00 00 01 08 00 45 00  .....f........E.
  0010  00 ff                                             ..

after xdp_ingress, 1 bytes:
  0000  41                                                A

ELSEWHERE   VERDICT    BACKEND   FORWARDING   DROPPED FOR
node-1      transmit   hello-1   dr           -
"
        );
    }
}
