//! The command line. Doc comments here become `--help` and the manual pages.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::{
    commands::{
        cluster_upgrade, console, doctor, flows, images, import, logs, lvs, mute, observe, suggest,
        tenants, trace, triggers, upgrade, volumes,
    },
    global::Global,
};

/// Inspect Fairlead's packet path, and manage its nodes' agents and images.
///
/// netctl queries the agents through the control plane (--kubeconfig). It can also query one agent
/// on its own socket (--socket), which works without a control plane.
#[derive(Parser)]
#[command(name = "netctl", version)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    View(ViewCommand),
    /// Search the logs of pods on all nodes, also those of deleted pods, and merge the lines by time.
    Logs(Box<logs::Options>),
    /// Container images: list, pull, import and remove them, or make new ones.
    #[command(subcommand)]
    Image(images::Command),
    /// Print a one-time link that signs a browser in to the console, and open it.
    Console(console::Options),
    /// Lists of sources that Services and Nodes block, allow or exempt.
    #[command(subcommand)]
    Prefixes(crate::commands::prefixes::Command),
    /// Triggers: start a run, or list the last ones.
    #[command(subcommand)]
    Trigger(triggers::Command),
    /// Tenants: create a namespace for a user whom you do not trust, list such namespaces, or issue a kubeconfig for
    /// one.
    #[command(subcommand)]
    Tenant(tenants::Command),
    /// Claims: list them, save them, and restore them from their backups. The default verb is `ls`.
    Volume(Box<volumes::Options>),
    /// Upgrade or reboot the cluster's machines, one at a time. Without a version or --reboot, show the current Upgrade.
    ///
    /// The leader of the control plane does the work, so the Upgrade continues if this command exits. Installing a
    /// release does not need a drain.
    Upgrade(Box<cluster_upgrade::Options>),
    /// Keep a finding of the doctor from alerting, for a time and with a reason.
    Mute(mute::Options),
    /// Read the pools, BGP objects and policies of MetalLB, Cilium or Calico, and print the equivalent Fairlead
    /// objects. Warns of each setting that cannot be converted.
    Import(import::Options),
    /// Take over the IngressClass of ingress-nginx or Traefik, with its settings and its address. Names each setting that is lost.
    TakeOver(import::take_over::Options),
    /// Print a shell completion script: `source <(netctl completion bash)`.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write manual pages, one for each command.
    #[command(hide = true)]
    ManualPages {
        /// The folder to write them to.
        folder: PathBuf,
    },
}

/// The commands that query agents.
#[derive(Subcommand)]
pub(crate) enum ViewCommand {
    /// The Service ports that are programmed into the nodes' eBPF maps.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// The backends of services.
    #[command(subcommand)]
    Backend(BackendCommand),
    /// The cluster's nodes and how each is reached.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Tenant networks and the default network.
    #[command(subcommand)]
    Vpc(NamedCommand),
    /// The address ranges of VPCs, and each node's blocks of them.
    #[command(subcommand)]
    Subnet(NamedCommand),
    /// Routes for packets from pods.
    #[command(subcommand)]
    Route(RouteCommand),
    /// Pods that nodes deliver packets to.
    #[command(subcommand)]
    Endpoint(NamedCommand),
    /// Egress gateways (NatGateways) and floating IPs: the addresses that pods use outside the cluster.
    #[command(subcommand)]
    Nat(NamedCommand),
    /// The nodes' BGP sessions, and the routes that they announce to each peer.
    #[command(subcommand)]
    Bgp(NamedCommand),
    /// Show the connections that the nodes have on record, and the history of pods' traffic.
    #[command(subcommand)]
    Flow(FlowCommand),
    /// Show each node's desired generation, applied generation and lag. A generation is the version number of the
    /// node's desired state.
    Status,
    /// Check the whole cluster, and say what is wrong, since when, and what to do. Exits with 1 if a person must act.
    Doctor(doctor::Options),
    /// Follow one object or URL from its route to its pods, with the doctor's findings. Exits with 1 if a person must act.
    Why(crate::commands::why::Options),
    /// Dropped packets by reason and service. The default verb is `ls`.
    Drop {
        #[command(subcommand)]
        command: Option<DropCommand>,
    },
    /// Counters of events other than drops: generated replies, resets, and second chances. A second chance passes a
    /// packet of an unknown connection on to a backend that may own the connection.
    Counter {
        /// Include counters that are zero.
        #[arg(long)]
        all: bool,
    },
    /// The nodes' DNS servers. The default verb is `ls`.
    Dns {
        #[command(subcommand)]
        command: Option<DnsCommand>,
    },
    /// The effect of network policies on pods. The default verb is `ls`.
    Policy {
        #[command(subcommand)]
        command: Option<PolicyCommand>,
    },
    /// Services and backends as `ipvsadm -Ln` prints them.
    Lvs(lvs::Options),
    /// Watch new flows and dropped packets on all nodes, with pod names.
    Observe(observe::Options),
    /// The routes of Ingresses and Gateways in the nodes' proxies.
    #[command(subcommand)]
    Http(HttpCommand),
    /// Run a packet through a node's programs, or a request through its proxy's routes, and explain each decision.
    /// Changes nothing.
    Trace {
        #[command(flatten)]
        options: trace::Options,
        #[command(flatten)]
        only: Confinement,
    },
}

/// The option of the commands that can show one namespace's part of a view.
#[derive(Args)]
pub(crate) struct Confinement {
    /// Show only what this namespace's users may see. Such users get this view without the flag, for the namespace of
    /// their context.
    #[arg(long, short)]
    pub(crate) namespace: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum HttpCommand {
    /// List all routes with their requests, errors and latency.
    Ls(Confinement),
    /// Show the routes of one Ingress, HTTPRoute, GRPCRoute or TLSRoute, and their endpoints.
    Show {
        /// NAMESPACE/NAME; the namespace is the context's unless given.
        object: String,
    },
}

#[derive(Subcommand)]
pub(crate) enum ServiceCommand {
    /// List all service ports with their traffic.
    Ls(Confinement),
    /// Show one Service: its frontends, its backends and their shares.
    Show {
        /// NAMESPACE/NAME; the namespace is the context's unless given.
        service: String,
    },
}

#[derive(Subcommand)]
pub(crate) enum BackendCommand {
    /// List all backends, or those of one Service.
    Ls {
        /// NAMESPACE/NAME; the namespace is the context's unless given.
        service: Option<String>,
    },
    /// Show how each node reaches one backend, and how much traffic it sent there.
    Show {
        /// The backend's name, address, ADDRESS:PORT or id.
        backend: String,
    },
}

#[derive(Subcommand)]
pub(crate) enum NodeCommand {
    /// List all nodes.
    Ls,
    /// Upgrade the agents one node at a time: cordon, drain, run a command, wait for the node, uncordon.
    ///
    /// Evictions respect disruption budgets. The command stops at the first node that does not come back, and leaves it
    /// cordoned.
    Upgrade(upgrade::Options),
}

/// The verbs for items that have a name.
#[derive(Subcommand)]
pub(crate) enum NamedCommand {
    /// List all items.
    Ls,
    /// Show one item.
    Show {
        /// The name that `ls` prints.
        name: String,
    },
}

impl NamedCommand {
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Ls => None,
            Self::Show { name } => Some(name),
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum RouteCommand {
    /// List all routes.
    Ls {
        /// Only this VPC.
        #[arg(long)]
        vpc: Option<String>,
    },
    /// Explain the route to an address from each node.
    Show {
        /// The destination address.
        address: std::net::IpAddr,
        /// The sender's VPC; the default VPC unless given.
        #[arg(long)]
        vpc: Option<String>,
    },
}

#[derive(Subcommand)]
pub(crate) enum FlowCommand {
    /// List flows, those with the most packets first.
    Ls {
        #[command(flatten)]
        filter: flows::Filter,
        /// The maximum number of flows per node.
        #[arg(long, default_value_t = 1000)]
        limit: u32,
    },
    /// Show the flows with the highest current rate.
    Top(flows::Top),
    /// Show who talked to whom in the last day, and what policies denied.
    History(flows::history::Options),
}

#[derive(Subcommand)]
pub(crate) enum DnsCommand {
    /// List each node's zones and query counts.
    Ls,
    /// Show the reply that a pod on each node would get.
    Query {
        /// The fully qualified name. No search domain is added.
        name: String,
        /// The record type.
        #[arg(default_value = "A")]
        kind: String,
        /// The client's VPC, by name or VNI; the default VPC unless given.
        #[arg(long)]
        vpc: Option<String>,
    },
    /// List each node's counters: sources of answers, and failures.
    Counters {
        /// Include counters that are zero.
        #[arg(long)]
        all: bool,
    },
}

#[derive(Subcommand)]
pub(crate) enum PolicyCommand {
    /// List all pods with their isolation, policies and denied connections.
    Ls,
    /// List the names in egress rules, with the addresses that each node's DNS has given for them.
    Names,
    /// Show the rules of a pod or node, and the connections that each rule allowed.
    Show {
        /// NAMESPACE/NAME of a pod; the namespace is the context's unless given. node/NAME selects a
        /// node, and `node` selects every node that has a policy.
        pod: String,
    },
    /// Print NetworkPolicies that allow just the recorded flows of a namespace, for `kubectl apply -f -`.
    ///
    /// Each workload gets one policy. Comments name the peers, and the flows that no rule covers. `-o json` prints a
    /// List.
    Suggest(suggest::Options),
}

#[derive(Subcommand)]
pub(crate) enum DropCommand {
    /// List the drop reasons that occurred, by service.
    Ls {
        /// Include reasons that never occurred.
        #[arg(long)]
        all: bool,
    },
    /// Show each service's last packet that was dropped for a reason.
    Show {
        /// The reason that `netctl drop ls` prints.
        reason: String,
        /// Only this Service, NAMESPACE/NAME; the namespace is the context's unless given.
        #[arg(long, value_name = "SERVICE")]
        service: Option<String>,
    },
}
