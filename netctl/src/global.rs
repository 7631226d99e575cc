//! The flags that every command takes. Doc comments here become `--help` and the manual pages.

use std::path::PathBuf;

use clap::Args;

use crate::output::Output;

#[derive(Args)]
pub(crate) struct Global {
    /// The cluster's kubeconfig. Defaults to the files in KUBECONFIG, or ~/.kube/config.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context to use instead of its current one.
    #[arg(
        long = "context",
        global = true,
        value_name = "NAME",
        conflicts_with = "socket"
    )]
    pub(crate) kube_context: Option<String>,
    /// An agent's socket, such as /var/lib/fairlead/agent/agent.sock.
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "node")]
    pub(crate) socket: Option<PathBuf>,
    /// Query only this node instead of every connected node.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
}
