//! `netctl trace URL`.

use std::net::IpAddr;

use anyhow::bail;
use clap::Args;
use fairlead_types::terminal::escape;
use fairlead_views::{http::Trace, merge::OnNode, query, trace::Line};

use crate::{
    output::{self, Output},
    source::Source,
};

/// The request to trace.
#[derive(Args)]
#[group(conflicts_with = "Packet")]
pub(super) struct Request {
    /// Trace a request through the proxy instead of a packet, such as `https://shop.example/cart`.
    url: Option<String>,
    /// The request's method. Defaults to GET.
    #[arg(long, short = 'X', requires = "url")]
    method: Option<String>,
    /// One of the request's headers. May be repeated.
    #[arg(long, short = 'H', value_name = "NAME:VALUE", requires = "url")]
    header: Vec<String>,
    /// The VIP that the URL's host resolves to. Defaults to the VIP whose listener best matches the host.
    #[arg(long, value_name = "ADDRESS", requires = "url")]
    vip: Option<IpAddr>,
    /// The client's address, which is checked against the rule's networks.
    #[arg(long, value_name = "ADDRESS", requires = "url")]
    client: Option<IpAddr>,
}

/// Traces the request on every selected node that has a proxy.
pub(super) async fn run(source: &Source, request: &Request, output: Output) -> anyhow::Result<()> {
    let query = query::HttpTrace {
        url: request.url.clone(),
        method: request.method.clone(),
        headers: (!request.header.is_empty()).then(|| request.header.join("\n")),
        address: request.vip.map(|address| address.to_string()),
        client: request.client.map(|address| address.to_string()),
    };
    let replies = source.view(&query).await?.into_iter();
    let traces = replies.filter_map(|OnNode { body, node }| body.map(|body| OnNode { body, node }));
    let traces = Vec::from_iter(traces);
    if traces.is_empty() {
        bail!("no node that answered has a proxy: only an Ingress or a Gateway starts one");
    }
    if !output.is_for_people() {
        return output::document(output, &traces);
    }
    output::write(&describe(&traces))
}

/// Formats each different trace once. Nodes differ only while one of them lags.
fn describe(traces: &[OnNode<Trace>]) -> String {
    let mut groups: Vec<(&Trace, Vec<&str>)> = Vec::new();
    for OnNode { body, node } in traces {
        match groups.iter_mut().find(|(trace, _)| *trace == body) {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((body, vec![node.as_str()])),
        }
    }
    let pages = groups.iter().map(|(trace, nodes)| {
        let mut page = format!("on {}\n\n", nodes.join(", "));
        for Line { subject, text } in &trace.explanation {
            page.push_str(&format!("{subject:<11} {}\n", escape(text)));
        }
        page + &format!("{:<11} {}\n", "outcome", escape(&trace.outcome))
    });
    Vec::from_iter(pages).join("\n")
}

#[cfg(test)]
mod tests {
    use clap::{Parser, error::ErrorKind};

    use crate::cli::Cli;

    #[test]
    fn request_and_packet_exclude_each_other() {
        let (conflict, missing) = (
            ErrorKind::ArgumentConflict,
            ErrorKind::MissingRequiredArgument,
        );
        for (arguments, expected) in [
            ("http://a/ -X PUT -H a:b -H c:d --node n", None),
            ("--from a:1 --to b:2", None),
            ("--from-pod a --to b:2", None),
            ("http://a/ --syn", Some(conflict)),
            ("--from a:1 --to b:2 -X PUT", Some(conflict)),
            ("--from a:1", Some(missing)),
            ("-X PUT", Some(missing)),
        ] {
            let words = ["netctl", "trace"].into_iter().chain(arguments.split(' '));
            let refusal = Cli::try_parse_from(words).err().map(|error| error.kind());
            assert_eq!(refusal, expected, "{arguments}");
        }
    }
}
