//! Gathers the facts and runs all checks. It changes nothing on the machine.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use anyhow::{Context, Result};
use fairlead_config::ResolvConf;
use fairlead_pki::PinError;
use fairlead_ports::{Firewall, Listener};
use fairlead_syntax::names;
use fairlead_upgrade::Version;

use crate::{
    Init, Join, api,
    checks::{self, Check, Finding},
    firewall,
    goal::{Goal, NodeIdentity},
    installed::Installed,
    network::Network,
    ports::{self, Port},
    programs,
    system::System,
};

/// Returns the machine's identity, which has an address, if no fault stops the setup.
pub(crate) async fn run(goal: Goal<'_>, installed: &Installed) -> Result<NodeIdentity> {
    let network = Network::read().await;
    let network = network.context("cannot read the machine's addresses and routes")?;
    // The other checks would advise flags that the machine refuses.
    let moved = checks::earlier::moved(installed, &network);
    checks::report(Vec::from_iter(moved), &[])?;
    let host_name = nix::unistd::gethostname().context("cannot read the host name")?;
    let identity = goal.identity(installed, &network, &host_name.to_string_lossy());
    let address = identity.addresses.first().copied();

    // A part that is set up holds its own ports, and has its own addresses in the ranges.
    let mut ports = Vec::new();
    if goal.lacks_member(installed) {
        ports.extend(ports::of(&Listener::OF_MEMBER));
    }
    if installed.node.is_none() {
        ports.extend(ports::of(&ports::OF_NODE));
    }
    let mut findings = checks::earlier::check(goal, installed);
    findings.extend(checks::system::check(&System::read()?));
    if !ports.is_empty() || goal.machine().open_firewall {
        findings.extend(closed(goal, installed, &identity));
    }
    findings.extend(names::dns_1123_subdomain(&identity.name).map(|problem| {
        let problem = format!("the name {:?}: {problem}", identity.name);
        Check::Flags.fault(problem, "Choose one with --name.")
    }));
    findings.extend(checks::network::addressing(
        &network,
        &identity.addresses,
        &identity.uplinks,
        &goal.families(installed),
    ));
    let external = goal.machine().external_address;
    findings.extend(external.and_then(|ip| checks::network::external(ip, &identity.addresses)));
    let listen = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    findings.extend(ports.iter().filter_map(|port| taken(*port, listen)));
    if installed.node.is_none() {
        findings.extend(ranges(goal, installed, &network));
    }
    findings.extend(match goal {
        Goal::Init(init) if installed.member.is_none() => try_init(init, &identity)?,
        Goal::Join(join) if installed.node.is_none() || goal.lacks_member(installed) => {
            reach(join).await
        }
        Goal::Init(_) | Goal::Join(_) => None,
    });
    checks::report(findings, &goal.machine().ignore)?;
    Ok(identity)
}

/// Says how to open the firewall, unless this run does that.
fn closed(goal: Goal, installed: &Installed, identity: &NodeIdentity) -> Option<Finding> {
    let machine = goal.machine();
    let Some(found) = Firewall::find() else {
        return machine.open_firewall.then(|| {
            Check::Ports.warning(
                "--open-firewall does nothing, because neither ufw nor firewalld is on",
                "If other rules filter this machine's input, see docs/tasks/install/open-a-firewall.md.",
            )
        });
    };
    let needs = goal.needs(installed, identity);
    if machine.open_firewall && needs.pod_ranges.is_empty() {
        return Some(Check::Ports.warning(
            "without --ranges, --open-firewall does not admit the pods of other nodes",
            "Add --ranges, with the pods' range first.",
        ));
    }
    let remedy = match (machine.open_firewall, machine.check) {
        (true, false) => return None,
        (true, true) => "Without --check, --open-firewall runs these commands:",
        (false, _) => "Add --open-firewall, or run these commands yourself:",
    };
    let steps = firewall::opening(found, &needs);
    (!steps.is_empty()).then(|| {
        Check::Ports.warning(
            format!("the firewall {found} is on, and may refuse the cluster's traffic"),
            format!("{remedy}{}", firewall::lines(&steps)),
        )
    })
}

fn taken(port: Port, address: IpAddr) -> Option<Finding> {
    port.is_taken(address).then(|| match port.holder() {
        Some(holder) => Check::Ports.fault(
            format!("port {port} is in use by {holder}"),
            "Stop that program, and keep it from starting at boot.",
        ),
        None => Check::Ports.fault(
            format!("port {port} is in use"),
            "Find its user with `ss -tulpn` or `ip -d link show type vxlan`, and remove it.",
        ),
    })
}

fn ranges(goal: Goal, installed: &Installed, network: &Network) -> Vec<Finding> {
    let resolvers = ResolvConf::read(&ResolvConf::for_others(Path::new("/etc/resolv.conf")));
    let resolvers = resolvers.unwrap_or_default().nameservers.into_iter();
    let servers = resolvers.map(|ip| ("the DNS server", ip));
    let servers = Vec::from_iter(servers.chain(goal.server().map(|ip| ("the member", ip))));
    let vip_pools = match goal {
        Goal::Init(init) => &init.vip_pools[..],
        Goal::Join(_) => &[],
    };
    checks::network::ranges(network, &goal.ranges(installed), vip_pools, &servers)
}

/// Lets `fairlead-control` judge the cluster's flags, by making a cluster in a temporary directory.
fn try_init(init: &Init, identity: &NodeIdentity) -> Result<Option<Finding>> {
    // Other checks report it if the name is bad, or one of these is missing.
    let name = names::dns_1123_subdomain(&identity.name).map_or(identity.name.as_str(), |_| "a");
    let (Some(address), Some(_)) = (
        identity.addresses.first(),
        programs::find(programs::CONTROL),
    ) else {
        return Ok(None);
    };
    let directory = tempfile::tempdir().context("cannot make a temporary directory")?;
    let mut arguments = init.arguments(name, *address);
    arguments.extend(init.api_address.map(|ip| format!("--api-address={ip}")));
    arguments.push(format!("--data-dir={}", directory.path().display()));
    let refusal = programs::run(programs::CONTROL, &arguments).err();
    Ok(refusal.map(|refusal| Check::Flags.fault(format!("{refusal:#}"), "Correct that flag.")))
}

/// Recognises the cluster by the token's pin. The token's secret is not sent.
async fn reach(join: &Join) -> Option<Finding> {
    let error = match fairlead_pki::fetch_authority(join.server, &join.token.authority_hash) {
        Ok(authority) => {
            // Joining needs only the other port, so a closed API is no fault here.
            let members = api::version(join.server.ip(), &authority).await.ok()?;
            return skew(env!("CARGO_PKG_VERSION").parse().ok()?, members);
        }
        Err(error) => error,
    };
    let remedy = match error {
        PinError::Dial { .. } => {
            "Check --server, that the member runs, and that its firewall lets this machine in."
        }
        PinError::Clock { .. } => {
            "Compare `date -u` on both machines, and turn on NTP: `timedatectl set-ntp true`."
        }
        PinError::Mismatch { .. } => {
            "Run `fairlead join-command` on a member, and use the command that it prints."
        }
    };
    Some(Check::Server.fault(format!("{:#}", anyhow::Error::new(error)), remedy))
}

/// The install script takes the newest release unless it is told another.
fn skew(own: Version, members: Version) -> Option<Finding> {
    own.check_against(members).err()?;
    Some(Check::Version.fault(
        format!("this machine has Fairlead {own}, which does not fit the cluster's {members}"),
        format!("Install the cluster's version: run install.sh with `--version {members}` before `join`."),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::assert_findings;

    #[test]
    fn release_that_does_not_fit_the_cluster_is_refused() {
        let cases: [(&str, &[&str]); 4] = [
            ("0.4.7", &[]),
            ("0.3.0", &[]),
            ("0.5.0", &["has Fairlead 0.5.0…--version 0.4.1"]),
            ("0.2.0", &["--version 0.4.1"]),
        ];
        for (own, expected) in cases {
            let found = skew(own.parse().unwrap(), "0.4.1".parse().unwrap());
            assert_findings(&Vec::from_iter(found), expected);
        }
    }
}
