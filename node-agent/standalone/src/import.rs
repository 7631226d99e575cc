//! `fairlead-agent standalone import`: turns a `keepalived.conf`, or the output of `ipvsadm-save`,
//! into a standalone file.
//!
//! | modules | job |
//! |---|---|
//! | `text`, `preprocessor`, `syntax`, `ipvsadm` | read either format into keepalived's statements |
//! | `statement`, `reasons` | remember which statements were used, and report all others |
//! | `frontends`, `services`, `checks`, `routers`, `routes`, `tracks`, `scripts` | translate statements into a draft |
//! | `draft` | remove from the draft whatever the agent would refuse, and print it |

mod checks;
mod draft;
mod frontends;
mod ipvsadm;
mod preprocessor;
mod reasons;
mod routers;
mod routes;
mod scripts;
mod server;
mod services;
mod statement;
mod syntax;
#[cfg(test)]
mod tests;
mod text;
mod tracks;

use std::{
    collections::BTreeSet,
    io::{self, Write},
    net::IpAddr,
    path::PathBuf,
};

use anyhow::{Context, ensure};
use clap::Args;

use self::{
    draft::Item,
    frontends::Mark,
    services::Balancer,
    statement::{Note, Statement},
};
use crate::{
    field::Seed,
    file::{Service, host_name},
    machine,
};

/// The arguments of `fairlead-agent standalone import`.
#[derive(Args)]
pub struct Import {
    /// A keepalived.conf, or the output of `ipvsadm-save -n`; `-` is standard input.
    file: PathBuf,
    /// This machine's own address. For dual stack, add an address of the other family.
    #[arg(
        long = "address",
        value_name = "IP[,IP]",
        value_delimiter = ',',
        required = true
    )]
    addresses: Vec<IpAddr>,
    /// An interface for VIPs or servers; may be given several times [default: those of the VRRP
    /// instances].
    #[arg(long = "uplink", value_name = "INTERFACE")]
    uplinks: Vec<String>,
    /// Says which packets get a firewall mark, because the importer does not read the firewall's rules. An example is
    /// `1=192.0.2.1:21,30000-31000`; may be given several times. Append `/udp` for UDP.
    #[arg(long = "fwmark", value_name = "MARK=VIP:PORTS")]
    marks: Vec<Mark>,
    /// Selects keepalived's lines that begin with `@ID` [default: the host name].
    #[arg(long, value_name = "ID")]
    config_id: Option<String>,
}

/// A translation.
struct Imported {
    /// The standalone file, which has passed the agent's check. `None` if no service and no
    /// router is left.
    yaml: Option<String>,
    /// The lines that were left out or changed, in the order of reading.
    notes: BTreeSet<Note>,
    /// Steps that remain for the user.
    hints: Vec<String>,
}

/// Prints the standalone file on stdout, and the notes on stderr.
///
/// # Errors
/// The input cannot be read, or has no service and no router that can be carried over.
pub fn run(options: &Import) -> anyhow::Result<()> {
    let imported = import(options, Seed(rand::random()))?;
    for note in &imported.notes {
        eprintln!("{note}");
    }
    let yaml = imported.yaml.with_context(|| {
        let file = options.file.display();
        format!("{file} has no virtual server and no VRRP instance that can be carried over")
    })?;
    for hint in &imported.hints {
        eprintln!("next: {hint}");
    }
    io::stdout()
        .write_all(yaml.as_bytes())
        .context("cannot write the file")
}

fn import(options: &Import, seed: Seed) -> anyhow::Result<Imported> {
    ensure!(
        options.addresses.len() <= 2,
        "--address takes one address of each family"
    );
    let mut notes = BTreeSet::new();
    let mut hints = Vec::new();
    let text = text::read(&options.file)?;
    ensure!(
        !text.contains("IP Virtual Server version"),
        "this is a listing of `ipvsadm -L`; import the output of `ipvsadm-save -n`"
    );
    let root = if ipvsadm::is_its_format(&text) {
        hints.push("IPVS checks no server; add `health` to each service".to_owned());
        ipvsadm::parse(&options.file, &text)
    } else {
        let host = host_name();
        let short = host.split('.').next().unwrap_or_default();
        let id = options.config_id.as_deref().unwrap_or(short);
        let lines = preprocessor::expand(&options.file, &text, id, &mut notes)?;
        syntax::parse(lines)?
    };
    let yaml = translate(&root, options, seed, &mut hints)?;
    root.report(&mut notes);
    Ok(Imported { yaml, notes, hints })
}

fn translate(
    root: &Statement,
    options: &Import,
    seed: Seed,
    hints: &mut Vec<String>,
) -> anyhow::Result<Option<String>> {
    let failover = routers::translate(root, &options.addresses);
    let balancer = Balancer {
        addresses: &options.addresses,
        moved: failover.iter().flat_map(moved_addresses).collect(),
    };
    let drafts = services::translate(root, &options.marks, &balancer);
    let mut node = node(root, options, !drafts.is_empty());
    if drafts.is_empty() && failover.is_none() {
        return Ok(None);
    }
    ensure!(
        node.get("uplinks").is_some(),
        "name the interface that receives the VIPs' packets with --uplink"
    );
    // Each repair reads its file again, so most of them happen in files of one service.
    let mut services = Vec::new();
    for service in drafts {
        // Only the routers show whether this machine may be one of the servers.
        let servers = [service.addresses("backends"), service.addresses("sorry")].concat();
        if servers.iter().any(|one| options.addresses.contains(one)) {
            services.push(service);
            continue;
        }
        let mut alone = file(root, node.clone(), None, vec![service]);
        alone.repair()?;
        services.extend_from_slice(alone.entries("services"));
    }
    if failover.is_some() && !services.is_empty() {
        node.set("hash_seed", Item::text(root, &seed.to_text()));
    }
    let mut whole = file(root, node, failover, services);
    let repaired = whole.repair()?;
    let unheard = machine::unheard_interfaces(&repaired);
    if repaired.services.iter().any(Service::keeps_client_address) {
        hints.push(
            "with nat, servers must route their replies through this machine, as with IPVS"
                .to_owned(),
        );
        if unheard.is_none() {
            hints.push(
                "check that node.uplinks has the interfaces that lead to the servers of nat"
                    .to_owned(),
            );
        }
    }
    for name in unheard.unwrap_or_default().keys() {
        whole.push_at(&["node", "uplinks"], Item::text(root, name));
    }
    let lacks = machine::missing_scripts(&repaired).into_iter();
    let lacks = lacks.map(|lack| {
        format!(
            "{}; the agent refuses the file until it exists",
            lack.problem
        )
    });
    hints.extend(BTreeSet::from_iter(lacks));
    hints.extend(hints_for(&whole));
    let is_empty = whole.entries("services").is_empty() && whole.get("failover").is_none();
    Ok((!is_empty).then(|| whole.yaml()))
}

fn node<'a>(root: &'a Statement, options: &Import, has_services: bool) -> Item<'a> {
    let mut node = Item::map(root);
    if let Some((line, name)) = root
        .global("router_id")
        .and_then(Statement::value::<String>)
    {
        node.set("name", Item::text(line, &name));
    }
    for (key, address) in ["address", "other_address"].iter().zip(&options.addresses) {
        node.set(key, Item::address(root, *address));
    }
    let mut uplinks = options.uplinks.clone();
    if uplinks.is_empty() {
        uplinks = routers::interfaces(root);
        // Routers need no uplink, but the file needs one.
        if !has_services {
            uplinks.truncate(1);
        }
    }
    if !uplinks.is_empty() {
        let names = uplinks.iter().map(|name| Item::text(root, name));
        node.set("uplinks", Item::list(root, names));
    }
    node
}

fn file<'a>(
    root: &'a Statement,
    node: Item<'a>,
    failover: Option<Item<'a>>,
    services: Vec<Item<'a>>,
) -> Item<'a> {
    let mut file = Item::map(root).with("node", node);
    if let Some(failover) = failover {
        file.set("failover", failover);
    }
    file.set_list("services", services);
    file
}

/// The addresses of all virtual routers.
fn moved_addresses(failover: &Item<'_>) -> Vec<IpAddr> {
    let of_router =
        |router: &Item<'_>| [router.addresses("vips"), router.addresses("unlisted")].concat();
    failover
        .entries("routers")
        .iter()
        .flat_map(of_router)
        .collect()
}

fn hints_for(file: &Item<'_>) -> Vec<String> {
    let mut hints = Vec::new();
    for service in file.entries("services") {
        if service.entries("backends").is_empty() {
            let name = service.get("name").map(Item::inline).unwrap_or_default();
            hints.push(format!(
                "the service {name} has no server; add `backends`, or fix the lines that were \
                 left out and import again"
            ));
        }
    }
    let services = file.entries("services").iter();
    let mut unmoved: BTreeSet<_> = services.flat_map(|one| one.addresses("vips")).collect();
    if let Some(failover) = file.get("failover").filter(|_| !unmoved.is_empty()) {
        hints.push("node.hash_seed is new; give all balancers the same one".to_owned());
        hints.push("to keep connections in a takeover, add `failover.sync`".to_owned());
        for address in moved_addresses(failover) {
            unmoved.remove(&address);
        }
    }
    if let Some(first) = unmoved.first() {
        let vips = match unmoved.len() - 1 {
            0 => first.to_string(),
            more => format!("{first} and {more} more"),
        };
        hints.push(format!(
            "no virtual router announces {vips}; route such VIPs here, or set `announce: true`"
        ));
    }
    hints
}
