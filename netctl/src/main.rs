//! Prints the views of Fairlead's agents: services, routes, flows, drops and packet traces.
//!
//! `fairlead-views` defines the data. This crate only fetches and formats it. `netctl image` also
//! changes and makes images, through `fairlead-images`.

#![forbid(unsafe_code)]

mod cli;
mod commands;
#[cfg(test)]
mod examples;
mod hex;
mod manual;
mod names;
mod objects;
mod output;
mod source;
mod table;

use std::process::ExitCode;

use clap::Parser;

use crate::{
    cli::{
        BackendCommand, Cli, Command, DnsCommand, DropCommand, FlowCommand, Global, NodeCommand,
        PolicyCommand, Question, RouteCommand, ServiceCommand,
    },
    commands::{
        backends, dns, drops, flows, images, lvs, networks, nodes, observe, policies, services,
        trace, upgrade,
    },
    source::Source,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(Cli::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(Cli { global, command }: Cli) -> anyhow::Result<()> {
    match command {
        Command::Ask(question) => ask(global, question).await,
        Command::Image(command) => images::run(global, command).await,
        Command::Completion { shell } => manual::complete(shell),
        Command::ManualPages { folder } => manual::write_pages(&folder),
    }
}

async fn ask(global: Global, question: Question) -> anyhow::Result<()> {
    let source = Source::new(global.kubeconfig, global.socket, global.node)?;
    let output = global.output;
    match question {
        Question::Trace(packet) => trace::run(&source, &packet, output).await,
        Question::Observe(options) => observe::run(&source, &options, output).await,
        Question::Lvs(options) => lvs::run(&source, &options, output).await,
        Question::Service(ServiceCommand::Ls) => services::list(&source, output).await,
        Question::Service(ServiceCommand::Show { service }) => {
            services::show(&source, &service, output).await
        }
        Question::Backend(BackendCommand::Ls { service }) => {
            backends::list(&source, service.as_deref(), output).await
        }
        Question::Backend(BackendCommand::Show { backend }) => {
            backends::show(&source, &backend, output).await
        }
        Question::Vpc(command) => networks::vpcs(&source, command.name(), output).await,
        Question::Subnet(command) => networks::subnets(&source, command.name(), output).await,
        Question::Route(RouteCommand::Ls { vpc }) => {
            networks::routes(&source, vpc.as_deref(), output).await
        }
        Question::Route(RouteCommand::Show { address, vpc }) => {
            networks::route(&source, address, vpc.as_deref(), output).await
        }
        Question::Endpoint(command) => networks::endpoints(&source, command.name(), output).await,
        Question::Nat(command) => networks::nat(&source, command.name(), output).await,
        Question::Node(NodeCommand::Ls) => nodes::list(&source, output).await,
        Question::Node(NodeCommand::Upgrade(options)) => {
            upgrade::run(&source, &options, output).await
        }
        Question::Flow(FlowCommand::Ls { filter, limit }) => {
            flows::list(&source, &filter, limit, output).await
        }
        Question::Flow(FlowCommand::Top(top)) => flows::top(&source, &top, output).await,
        Question::Status => nodes::status(&source, output).await,
        Question::Drop { command } => match command.unwrap_or(DropCommand::Ls { all: false }) {
            DropCommand::Ls { all } => drops::list(&source, all, output).await,
            DropCommand::Show { reason, service } => {
                drops::show(&source, &reason, service.as_deref(), output).await
            }
        },
        Question::Dns { command } => match command.unwrap_or(DnsCommand::Ls) {
            DnsCommand::Ls => dns::list(&source, output).await,
            DnsCommand::Query { name, kind, vpc } => {
                dns::query(&source, &name, &kind, vpc.as_deref(), output).await
            }
            DnsCommand::Counters { all } => dns::counters(&source, all, output).await,
        },
        Question::Policy { command } => match command.unwrap_or(PolicyCommand::Ls) {
            PolicyCommand::Ls => policies::list(&source, output).await,
            PolicyCommand::Show { pod } => policies::show(&source, &pod, output).await,
        },
        Question::Counter { all } => drops::counters(&source, all, output).await,
    }
}
