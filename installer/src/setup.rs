//! `fairlead init` and `fairlead join`: the steps from a checked machine to a Ready node.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use fairlead_client::Kubeconfig;
use fairlead_ports::Firewall;

use crate::{
    api::{Api, NODES, is_disowned},
    commas, firewall,
    goal::{Goal, NodeIdentity},
    installed::{ADMIN_KUBECONFIG, Installed, MEMBER_FILE, Member},
    kubeconfig::Home,
    ports, preflight,
    programs::{self, AGENT, CONTROL},
    proxies, systemd, wait,
};

/// Of the token in a printed command.
pub(crate) const TOKEN_LIFETIME: &str = "24h";
/// Of the token by which a member's machine becomes a node.
const OWN_TOKEN_LIFETIME: &str = "10m";
/// How long the nodes may take to serve the API's own address.
const API_ADDRESS_WAIT: Duration = Duration::from_secs(30);

pub(crate) async fn run(goal: Goal<'_>, installed: &Installed) -> Result<()> {
    eprintln!("Checking this machine");
    let identity = preflight::run(goal, installed).await?;
    eprintln!(
        "  name {}, address {}, uplink {}",
        identity.name,
        commas(&identity.addresses),
        commas(&identity.uplinks)
    );
    if goal.machine().check {
        eprintln!("The machine is fit. Nothing was changed.");
        return Ok(());
    }
    let done = set_up(goal, installed, &identity).await;
    done.inspect_err(|_| {
        eprintln!(
            "The setup is incomplete. Fix the error below, and run the same command again: it continues here. \
             `fairlead reset` undoes it."
        );
    })
}

async fn set_up(goal: Goal<'_>, installed: &Installed, identity: &NodeIdentity) -> Result<()> {
    let limit = Duration::from_secs(goal.machine().timeout.into());
    if goal.machine().open_firewall
        && let Some(found) = Firewall::find()
    {
        firewall::refuse_foreign_zone(found)?;
        eprintln!("Opening the firewall {found}");
        firewall::run(&firewall::opening(found, &goal.needs(installed, identity)))?;
    }
    if installed.node.is_none() {
        let ranges = goal.ranges(installed).into_iter();
        proxies::keep(&Vec::from_iter(ranges.map(|range| range.network)))?;
    }
    if goal.lacks_member(installed) {
        make_member(goal, identity)?;
    }
    let member: Option<Member> = fairlead_config::load(Path::new(MEMBER_FILE))?;
    if let Some(member) = &member {
        start_member(goal, member, limit).await?;
    }
    if installed.node.is_none() || is_disowned(installed).await {
        make_node(goal, installed, member.as_ref(), identity).await?;
    }
    if systemd::ORDERS.is_installed() {
        systemd::ORDERS.start()?;
    }
    eprintln!("Starting the agent");
    systemd::AGENT.start()?;
    let api = Api::as_node(&Installed::read()?.known_members)?;
    wait::for_node(&api, &identity.name, limit).await?;
    println!("Node {} is Ready.", identity.name);
    match &member {
        Some(member) => welcome(member).await,
        None => {
            println!(
                "A node gets no kubeconfig. Use kubectl and netctl on a member, or copy its ~/.kube/config."
            );
            Ok(())
        }
    }
}

fn make_member(goal: Goal, identity: &NodeIdentity) -> Result<()> {
    let (name, address) = (&identity.name, identity.addresses[0]);
    let arguments = match goal {
        Goal::Init(init) => {
            eprintln!("Making the cluster");
            init.arguments(name, address)
        }
        Goal::Join(join) => {
            eprintln!("Joining as a member");
            let mut arguments = vec![
                "join".to_owned(),
                format!("--name={name}"),
                format!("--advertise={address}"),
                format!("--server={}", join.server),
                format!("--token={}", join.token),
            ];
            arguments.extend(goal.tls_san_arguments());
            arguments
        }
    };
    programs::run(CONTROL, &arguments).map(drop)
}

async fn start_member(goal: Goal<'_>, member: &Member, limit: Duration) -> Result<()> {
    eprintln!("Starting the member");
    systemd::MEMBER.start()?;
    let count = wait::for_member(&member.own, limit).await?.len();
    if count.is_multiple_of(2) {
        eprintln!(
            "  The cluster has {count} members, and needs {} of them to run. Add one more.",
            count / 2 + 1
        );
    }
    if let Goal::Init(init) = goal
        && let Some(wanted) = init.api_address
    {
        // `fairlead-control init --api-address` would report a refusal only in the member's log.
        if api_address().is_none() {
            programs::run(CONTROL, &["api-address", "set", &wanted.to_string()])?;
        }
        ensure!(
            api_address() == Some(wanted),
            "--api-address {wanted}: the API has another address. Change it with `fairlead-control api-address set`"
        );
    }
    Ok(())
}

async fn make_node(
    goal: Goal<'_>,
    installed: &Installed,
    member: Option<&Member>,
    identity: &NodeIdentity,
) -> Result<()> {
    eprintln!("Joining as a node");
    let (server, token) = match (member, goal) {
        (Some(member), _) => (server(member), own_token(member, identity).await?),
        (None, Goal::Join(join)) => (join.server, join.token.to_string()),
        (None, Goal::Init(_)) => anyhow::bail!("{MEMBER_FILE} has vanished"),
    };
    let mut arguments = match installed.node {
        Some(_) => {
            systemd::AGENT.stop()?;
            vec!["rejoin".to_owned()]
        }
        None => {
            let mut arguments = vec![
                "join".to_owned(),
                format!("--node-name={}", identity.name),
                format!("--address={}", commas(&identity.addresses)),
            ];
            arguments.extend(
                identity
                    .uplinks
                    .iter()
                    .map(|name| format!("--uplink={name}")),
            );
            let external = goal.machine().external_address;
            arguments.extend(external.map(|ip| format!("--external-address={ip}")));
            arguments
        }
    };
    arguments.extend([format!("--server={server}"), format!("--token={token}")]);
    programs::run(AGENT, &arguments).map(drop)
}

/// The token by which a member's machine becomes a node. It takes over a Node of that name, as after a restore or a new
/// installation, unless that Node is Ready.
async fn own_token(member: &Member, identity: &NodeIdentity) -> Result<String> {
    let api = Api::as_admin(&[member.own.advertise])?;
    let name = &identity.name;
    let Ok(node) = api.get(&format!("{NODES}/{name}")).await else {
        return token(&["--role", "node"], OWN_TOKEN_LIFETIME);
    };
    ensure!(
        wait::check_ready(&node).is_err(),
        "a node named {name} exists already, and is Ready. If this machine replaces it, wait until it is NotReady, and run \
         this command again. Otherwise choose another --name"
    );
    token(&["--node", name], OWN_TOKEN_LIFETIME)
}

/// Writes the kubeconfig, and says how to go on.
async fn welcome(member: &Member) -> Result<()> {
    let mut kubeconfig = Kubeconfig::load(Path::new(ADMIN_KUBECONFIG))?;
    if let Some(address) = api_address() {
        match reach_api(address).await {
            Ok(()) => {
                kubeconfig.server = format!("https://{}", SocketAddr::new(address, ports::API))
            }
            Err(error) => eprintln!(
                "warning: the API does not answer at {address}, so the kubeconfig names this member: {error:#}"
            ),
        }
    }
    let text = kubeconfig.render("fairlead", "admin");
    let mut written = Vec::new();
    for home in Home::of_callers() {
        match home.write(&member.cluster.id, &text) {
            Ok(file) => written.push((home.is_default(&file), file)),
            Err(error) => eprintln!("warning: {error:#}"),
        }
    }
    let first = written.into_iter().next();
    let (is_default, file) = first.unwrap_or((false, ADMIN_KUBECONFIG.into()));
    println!(
        "\nThe kubeconfig is {}. Use the cluster with:",
        file.display()
    );
    if !is_default {
        println!("    export KUBECONFIG={}", file.display());
    }
    println!("    kubectl get nodes");
    if programs::find("kubectl").is_none() {
        println!(
            "This machine has no kubectl. Install it, or copy the kubeconfig to a machine that has it."
        );
    }
    println!(
        "\nTo add a node, install the packages on it, and run this as root within {TOKEN_LIFETIME}:\n    {}\n\
         The command works for one machine. For the next, for a member, or for many machines, run here:\n    \
         fairlead join-command [--member] [--reusable]",
        join_command(member, false, TOKEN_LIFETIME, false)?
    );
    Ok(())
}

async fn reach_api(address: IpAddr) -> Result<()> {
    let (api, began) = (Api::as_admin(&[address])?, Instant::now());
    loop {
        match api.get(&format!("{NODES}?limit=1")).await {
            Err(_) if began.elapsed() < API_ADDRESS_WAIT => tokio::time::sleep(wait::PAUSE).await,
            response => return response.map(drop),
        }
    }
}

/// Makes a token, and returns the command that joins a machine with it.
pub(crate) fn join_command(
    member: &Member,
    as_member: bool,
    lifetime: &str,
    is_reusable: bool,
) -> Result<String> {
    let (role, flags) = match (as_member, &member.options.tls_san[..]) {
        (false, _) => ("node", String::new()),
        (true, []) => ("control", " --member".to_owned()),
        // Clients that use these names may reach any member.
        (true, names) => (
            "control",
            format!(" --member --tls-san '{}'", commas(names)),
        ),
    };
    let mut options = vec!["--role", role];
    options.extend((!is_reusable).then_some("--once"));
    Ok(format!(
        "fairlead join{flags} --server {} --ranges {} --token {}",
        // Without the port, an IPv6 address needs no brackets, which a shell would take for a pattern.
        member.own.advertise,
        commas(member.cluster.ranges()),
        token(&options, lifetime)?
    ))
}

fn server(member: &Member) -> SocketAddr {
    SocketAddr::new(member.own.advertise, ports::AGENTS)
}

fn token(options: &[&str], lifetime: &str) -> Result<String> {
    let mut arguments = vec!["token", "create", "--ttl", lifetime];
    arguments.extend(options);
    programs::run(CONTROL, &arguments).context("cannot make a token")
}

fn api_address() -> Option<IpAddr> {
    let shown = programs::run(CONTROL, &["api-address", "show"]);
    shown.ok()?.parse().ok()
}
