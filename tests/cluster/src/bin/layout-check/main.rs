//! One table of paths in each layout of the network, and again after each disturbance of the first node.
//! It is a program of its own, so that it also runs in a virtual machine.

mod oracle;
mod origin;
mod table;
mod workloads;

use anyhow::{Result, ensure};
use clap::Parser;
use cluster_tests::{Scenario, Step};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, Interface, Medium, NetworkLayout, Spec};
use testbed::traffic::Exchange;

use self::origin::Origin;
use self::workloads::OPEN_PORT;

/// Checks every path in one layout.
#[derive(Parser)]
struct Arguments {
    layout: NetworkLayout,
}

fn main() {
    let layout = Arguments::parse().layout;
    let spec = Spec::named(&format!("layout-{layout}"));
    Scenario::new(spec.nodes(2).network(layout), STEPS).run();
}

/// The node whose network changes.
const DISTURBED: Host = Host::Node(1);

/// The node to which nothing happens.
const CALM: Host = Host::Node(2);

/// Each step but the last leaves the network as it found it.
const STEPS: &[Step] = &[
    Step::needed("workloads_start", workloads::start),
    Step::new("paths_hold_at_first", undisturbed),
    Step::new("paths_hold_after_links_were_down", links_go_down),
    Step::new("paths_hold_after_carriers_were_lost", carriers_are_lost),
    Step::new("paths_hold_on_links_made_anew", links_are_made_anew),
    Step::new("paths_hold_at_further_addresses", addresses_are_added),
    Step::new("paths_hold_with_a_new_card", card_appears),
    Step::new("paths_hold_with_another_default_route", default_route_moves),
    Step::new("paths_hold_beside_routing_rules", rules_are_added),
    Step::new("paths_hold_at_changed_addresses", addresses_change),
];

fn undisturbed(cluster: &mut Cluster) -> Result<()> {
    table::check(cluster, &cluster.spec().interfaces())
}

fn links_go_down(cluster: &mut Cluster) -> Result<()> {
    let netns = cluster.netns(DISTURBED)?;
    let down = |link: &Interface| netns.ip(&format!("link set {} down", link.name)).map(drop);
    interrupt(cluster, down, |link| cluster.configure(link))
}

fn carriers_are_lost(cluster: &mut Cluster) -> Result<()> {
    let pull = |link: &Interface| cluster.set_carrier(link, false);
    interrupt(cluster, pull, |link| cluster.set_carrier(link, true))
}

fn links_are_made_anew(cluster: &mut Cluster) -> Result<()> {
    let delete = |link: &Interface| cluster.unplug(link);
    interrupt(cluster, delete, |link| cluster.plug(link))
}

/// Cuts all links of the node, and fixes them when the other node has waited for it in vain. By then its VIPs have moved.
fn interrupt(
    cluster: &Cluster,
    cut: impl Fn(&Interface) -> Result<()>,
    fix: impl Fn(&Interface) -> Result<()>,
) -> Result<()> {
    let links = links(cluster);
    // A VLAN would go with the bond beneath it.
    links.iter().rev().try_for_each(cut)?;
    let probe = origin::probe(links[0].addresses()[0], OPEN_PORT, Exchange::Tcp);
    let outcomes = Origin::Host(CALM).send(cluster, &[probe]);
    links.iter().try_for_each(fix)?;
    ensure!(outcomes?[0].is_err(), "{DISTURBED} was not cut off");
    let interfaces = cluster.spec().interfaces();
    cluster.reroute(&interfaces)?;
    table::check(cluster, &interfaces)
}

fn addresses_are_added(cluster: &mut Cluster) -> Result<()> {
    let added = Vec::from_iter(links(cluster).into_iter().map(Interface::renumbered));
    added.iter().try_for_each(|link| cluster.configure(link))?;
    let interfaces = [cluster.spec().interfaces(), added.clone()].concat();
    let outcome = table::check(cluster, &interfaces);
    for link in &added {
        remove_addresses(cluster, link)?;
    }
    outcome
}

fn card_appears(cluster: &mut Cluster) -> Result<()> {
    let card = spare_card(cluster, 5)?;
    cluster.plug(&card)?;
    let mut interfaces = cluster.spec().interfaces();
    interfaces.push(card.clone());
    let outcome = table::check(cluster, &interfaces);
    cluster.unplug(&card)?;
    outcome
}

/// As when a spare line takes over. Its card is no uplink.
fn default_route_moves(cluster: &mut Cluster) -> Result<()> {
    let card = spare_card(cluster, 6)?.with_default_route();
    cluster.plug(&card)?;
    let mut interfaces = cluster.spec().interfaces();
    for interface in &mut interfaces {
        interface.has_default_route &= interface.host != DISTURBED;
    }
    interfaces.push(card.clone());
    cluster.reroute(&interfaces)?;
    let outcome = table::check(cluster, &interfaces);
    for link in links(cluster) {
        cluster.configure(&link)?;
    }
    cluster.unplug(&card)?;
    cluster.reroute(&cluster.spec().interfaces())?;
    outcome
}

/// As with a VPN's exit node, a rule takes all destinations but the machines' networks and the ClusterIPs.
/// Where VIPs have a segment of their own, the router also checks sources, so replies must follow a rule for it.
fn rules_are_added(cluster: &mut Cluster) -> Result<()> {
    let (disturbed, router) = (cluster.netns(DISTURBED)?, cluster.netns(Host::Router)?);
    disturbed.ip("route replace throw 198.18.0.0/16 table 52")?;
    let mut rules = vec![
        (DISTURBED, "-4", "priority 5260 to 10.96.0.0/16 table main"),
        (
            DISTURBED,
            "-6",
            "priority 5260 to 2001:db8:b::/112 table main",
        ),
        (DISTURBED, "-6", "priority 5260 to 2001:db8::/45 table main"),
        (
            DISTURBED,
            "-6",
            "priority 5260 to 2001:db8:100::/48 table main",
        ),
    ];
    for family in ["-4", "-6"] {
        disturbed.ip(&format!(
            "{family} route replace blackhole default table 52"
        ))?;
        rules.push((DISTURBED, family, "priority 5270 table 52"));
    }
    let layout = cluster.spec().network;
    let has_segment = matches!(layout, NetworkLayout::Office | NetworkLayout::Bonded);
    for node in [DISTURBED, CALM].into_iter().filter(|_| has_segment) {
        let (netns, card) = (cluster.netns(node)?, &layout.interfaces(node)[1].name);
        netns.ip(&format!(
            "route replace 198.18.1.0/24 via 198.18.2.1 dev {card} table 2"
        ))?;
        rules.push((node, "-4", "priority 100 from 198.18.2.0/24 table 2"));
    }
    let change = |verb: &str, is_strict: bool| {
        for (node, family, rule) in &rules {
            cluster
                .netns(*node)?
                .ip(&format!("{family} rule {verb} {rule}"))?;
        }
        router.sysctl(
            "net.ipv4.conf.eth0.rp_filter",
            if is_strict { "1" } else { "0" },
        )
    };
    change("add", has_segment)?;
    let outcome = table::check(cluster, &cluster.spec().interfaces());
    change("delete", false)?;
    outcome
}

/// The node's own address changes too, which the agent follows after a restart.
fn addresses_change(cluster: &mut Cluster) -> Result<()> {
    let links = links(cluster);
    let mut interfaces = cluster.spec().interfaces();
    for interface in interfaces.iter_mut().filter(|each| links.contains(each)) {
        remove_addresses(cluster, interface)?;
        interface.is_renumbered = true;
        cluster.configure(interface)?;
    }
    cluster.reroute(&interfaces)?;
    cluster.kill(DISTURBED)?;
    cluster.restart(DISTURBED)?;
    let address = links[0].clone().renumbered().addresses()[0].to_string();
    let addresses = format!("get node {DISTURBED} -o jsonpath={{.status.addresses}}");
    cluster.wait_for_text(Deadline::seconds(60), &addresses, &address)?;
    table::check(cluster, &interfaces)
}

/// The disturbed node's interfaces that lead out of it.
fn links(cluster: &Cluster) -> Vec<Interface> {
    let mut links = cluster.spec().network.interfaces(DISTURBED);
    links.retain(|link| link.medium != Medium::Gateway);
    links
}

/// Makes a segment in which only the router is, and describes the disturbed node's card for it.
fn spare_card(cluster: &Cluster, segment: u8) -> Result<Interface> {
    cluster.add_segment(segment)?;
    Ok(Interface {
        has_ipv4: links(cluster)[0].has_ipv4,
        ..Interface::card(DISTURBED, &format!("eth{segment}"), segment)
    })
}

fn remove_addresses(cluster: &Cluster, link: &Interface) -> Result<()> {
    let remove = |prefix: String| format!("address delete {prefix} dev {}", link.name);
    let lines = Vec::from_iter(link.prefixes().into_iter().map(remove));
    cluster.netns(link.host)?.ip_batch(&lines)
}
