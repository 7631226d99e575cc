//! `netctl upgrade`: creates an Upgrade, and shows or steers it. Progress goes to stderr, and the result to stdout.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{ArgGroup, Args, ValueEnum};
use fairlead_api::upgrade::{
    ALWAYS, IF_REQUIRED, Upgrade, UpgradeMachine, UpgradePhase, UpgradeSpec, UpgradeWindow,
};
use fairlead_client::{Client, Error};
use fairlead_upgrade::Version;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::upgrade_changes::{self, Report};
use crate::{
    global::Global,
    output::{self, Output},
    source::{self, Source},
    table::{Column, cell, column, sparse, table},
};

const UPGRADES: &str = "/apis/net.fairlead.io/v1alpha1/upgrades";
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// The member that the kubeconfig names is restarted and rebooted too.
const OUTAGE_MAX: Duration = Duration::from_mins(30);

#[derive(Args)]
#[command(group = ArgGroup::new("new").args(["release", "reboot"]).multiple(true))]
#[command(group = ArgGroup::new("steer").args(["pause", "resume", "cancel"]).conflicts_with("new"))]
pub(crate) struct Options {
    /// The release to install, such as 0.4.0.
    #[arg(value_name = "VERSION", value_parser = Version::of_program)]
    release: Option<Version>,
    /// Drain and reboot the machines, after any installation. Without a value, only those that need it.
    #[arg(long, value_name = "WHICH", num_args = 0..=1, require_equals = true, default_missing_value = "if-required")]
    reboot: Option<Reboot>,
    /// Include only this member or node. Repeat it for several.
    #[arg(long, value_name = "NAME", requires = "new")]
    machine: Vec<String>,
    /// Include only the machines whose nodes have this label. Repeat it for several.
    #[arg(long, short = 'l', value_name = "KEY=VALUE", value_parser = label, requires = "new", conflicts_with = "machine")]
    selector: Vec<(String, String)>,
    /// Begin installations and reboots only at these times of day, such as 22:00-02:00.
    #[arg(long, value_name = "START-END", value_parser = span, requires = "new")]
    window: Option<(String, String)>,
    /// The days on which the window opens, such as Sat,Sun; all unless given.
    #[arg(long, value_delimiter = ',', requires = "window")]
    days: Vec<String>,
    /// The window's time zone, such as Europe/Berlin; UTC unless given.
    #[arg(long, value_name = "NAME", requires = "window")]
    time_zone: Option<String>,
    /// How long to wait after a machine has come back, before starting on the next machine; 10 unless given.
    #[arg(long, value_name = "SECONDS", requires = "new")]
    settle: Option<i32>,
    /// Install without a new backup of the control plane.
    #[arg(long, requires = "release")]
    skip_backup: bool,
    /// Also evict pods with emptyDir volumes, whose data is then lost.
    #[arg(long, requires = "reboot")]
    delete_emptydir_data: bool,
    /// Only print the order of the machines, what the release changes for your objects, and the pods that reboots would interrupt.
    #[arg(long, requires = "new")]
    dry_run: bool,
    /// Do not ask for confirmation. Without this flag, netctl asks on a terminal if the upgrade changes something for
    /// your objects.
    #[arg(long, short = 'y', requires = "release")]
    yes: bool,
    /// Return once the Upgrade exists.
    #[arg(long, requires = "new", conflicts_with = "dry_run")]
    no_wait: bool,
    /// Follow the current Upgrade to its end, and exit with 1 unless it succeeds.
    #[arg(long, conflicts_with_all = ["new", "pause", "cancel"])]
    wait: bool,
    /// Pause the current Upgrade, so that it starts no further step.
    #[arg(long)]
    pause: bool,
    /// Resume the paused Upgrade.
    #[arg(long)]
    resume: bool,
    /// Delete the current Upgrade. A machine finishes an installation or a reboot that it has begun.
    #[arg(long)]
    cancel: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Reboot {
    /// Those that have /var/run/reboot-required.
    IfRequired,
    /// All.
    Always,
}

/// The document that a dry run prints.
#[derive(Serialize)]
struct DryRun<'a> {
    #[serde(flatten)]
    upgrade: &'a Upgrade,
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<&'a Report>,
}

const COLUMNS: &[Column<UpgradeMachine>] = &[
    column("MACHINE", |it| cell(&it.name)),
    column("RUNS", |it| {
        let parts = [("member", !it.member.is_empty()), ("node", it.is_node)];
        cell(&Vec::from_iter(
            parts
                .into_iter()
                .filter_map(|(name, has)| has.then_some(name)),
        ))
    }),
    column("FROM", |it| cell(&it.from_version)),
    sparse("REBOOT", |it| cell(&it.reboots.then_some("yes"))),
    column("STEP", |it| cell(&it.step)),
    sparse("MESSAGE", |it| cell(&it.message.lines().next())),
];

pub(crate) async fn run(global: &Global, options: &Options) -> anyhow::Result<()> {
    let source = Source::new(global)?;
    let api = source.control_plane()?;
    if options.release.is_some() || options.reboot.is_some() {
        return start(api, options, global).await;
    }
    let current = current(api).await?;
    if options.pause || options.resume || options.cancel {
        let open = current.as_ref().filter(|it| it.is_under_way());
        let name = name(
            open.context("no Upgrade is under way: `netctl upgrade` shows how the last one ended")?,
        );
        let path = format!("{UPGRADES}/{name}");
        if options.cancel {
            api.delete(&path).await?;
            eprintln!("The Upgrade {name} is cancelled.");
            return Ok(());
        }
        let patch = json!({"spec": {"paused": options.pause}});
        api.patch(&path, &patch).await?;
        let state = if options.pause {
            "is paused"
        } else {
            "goes on"
        };
        eprintln!("The Upgrade {name} {state}.");
        if !options.wait {
            return Ok(());
        }
    }
    match current {
        Some(upgrade) if options.wait => {
            conclude(&follow(api, name(&upgrade)).await?, global.output)
        }
        Some(upgrade) => print(&upgrade, global.output),
        None if options.wait => bail!("there is no Upgrade"),
        None if global.output.is_for_people() => {
            eprintln!("There is no Upgrade. `netctl upgrade VERSION` starts one.");
            Ok(())
        }
        None => output::document(global.output, &Value::Null),
    }
}

async fn start(api: &Client, options: &Options, global: &Global) -> anyhow::Result<()> {
    let spec = options.spec(global);
    let changes = match options.release {
        Some(release) => Some(upgrade_changes::check(api, release).await),
        None => None,
    };
    if let Some(changes) = changes.as_ref().filter(|_| !spec.dry_run) {
        upgrade_changes::confirm(changes, global.output, options.yes)?;
    }
    let prefix = match options.release {
        _ if spec.dry_run => "dry-run-".to_owned(),
        Some(version) => format!("to-{version}-"),
        None => "reboot-".to_owned(),
    };
    let object = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "Upgrade", "metadata": {"generateName": prefix}, "spec": spec,
    });
    let created: Upgrade = source::decode(api.post(UPGRADES, &object).await?)?;
    let name = name(&created);
    if spec.dry_run {
        // Only the leader can ask the machines, so a dry run is an object too.
        let ended = follow(api, name).await?;
        api.delete(&format!("{UPGRADES}/{name}")).await?;
        print_dry_run(&ended, changes.as_ref(), global.output)?;
        return ensure_success(&ended);
    }
    eprintln!("The Upgrade {name} goes on without this command. `netctl upgrade` shows it.");
    match options.no_wait {
        true if global.output.is_for_people() => Ok(()),
        true => print(&created, global.output),
        false => conclude(&follow(api, name).await?, global.output),
    }
}

/// The one that is under way, or else the latest.
async fn current(api: &Client) -> anyhow::Result<Option<Upgrade>> {
    let all: Vec<Upgrade> = source::decode(api.get(UPGRADES).await?["items"].take())?;
    let real = all.into_iter().filter(|it| !it.spec.dry_run);
    Ok(real.max_by_key(|it| {
        let created = it.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (it.is_under_way(), created)
    }))
}

/// Prints each new message, and returns the Upgrade once it has ended.
async fn follow(api: &Client, name: &str) -> anyhow::Result<Upgrade> {
    let (mut told, mut heard) = (String::new(), Instant::now());
    loop {
        let line = match api.get(&format!("{UPGRADES}/{name}")).await {
            Ok(reply) => {
                let upgrade: Upgrade = source::decode(reply)?;
                if upgrade.status.phase.is_final() {
                    return Ok(upgrade);
                }
                heard = Instant::now();
                upgrade.status.message
            }
            Err(Error::Refused { code, .. }) if code == 404 => {
                bail!("the Upgrade {name} was cancelled")
            }
            Err(error @ Error::Refused { code, .. }) if code == 401 || code == 403 => bail!(error),
            Err(error) if heard.elapsed() > OUTAGE_MAX => bail!(error),
            Err(_) => "the control plane does not answer now".to_owned(),
        };
        if line != told && !line.is_empty() {
            eprintln!("{}", output::printable(&line));
            told = line;
        }
        sleep(LOOK_PERIOD).await;
    }
}

fn conclude(upgrade: &Upgrade, output: Output) -> anyhow::Result<()> {
    print(upgrade, output)?;
    ensure_success(upgrade)
}

fn ensure_success(upgrade: &Upgrade) -> anyhow::Result<()> {
    let has_succeeded = upgrade.status.phase == UpgradePhase::Succeeded;
    ensure!(has_succeeded, "{}", upgrade.status.message);
    Ok(())
}

/// A failed dry run has the changes too: those who must upgrade by hand need them as well.
fn print_dry_run(
    upgrade: &Upgrade,
    changes: Option<&Report>,
    output: Output,
) -> anyhow::Result<()> {
    if !output.is_for_people() {
        return output::document(output, &DryRun { upgrade, changes });
    }
    print(upgrade, output)?;
    changes.map_or(Ok(()), |it| {
        output::write(&format!("\n{}", it.text(output)))
    })
}

fn print(upgrade: &Upgrade, output: Output) -> anyhow::Result<()> {
    if !output.is_for_people() {
        return output::document(output, upgrade);
    }
    let status = &upgrade.status;
    let mut text = format!("{}: {:?}", name(upgrade), status.phase);
    if !status.message.is_empty() {
        text += &format!(": {}", status.message);
    }
    if !status.backup.is_empty() {
        text += &format!("\nBackup: {}", status.backup);
    }
    text += "\n";
    if !status.machines.is_empty() {
        text += &format!("\n{}", table(COLUMNS, &status.machines, false));
    }
    let interrupting = status.machines.iter().filter(|it| !it.down_pods.is_empty());
    for UpgradeMachine {
        name, down_pods, ..
    } in interrupting
    {
        let pods = down_pods.join("\n  ");
        text += &format!("\nDown while {name} reboots:\n  {pods}\n");
    }
    if status.phase == UpgradePhase::Failed && !upgrade.spec.dry_run {
        text += "\nA failed Upgrade never goes on. Repair the cause, and start a new one: run your command again, \
                 or delete the object before you apply it again.\n";
    }
    output::write(&text)
}

impl Options {
    fn spec(&self, global: &Global) -> UpgradeSpec {
        let reboot = self.reboot.map_or("", |reboot| match reboot {
            Reboot::IfRequired => IF_REQUIRED,
            Reboot::Always => ALWAYS,
        });
        UpgradeSpec {
            version: self.release.map(String::from).unwrap_or_default(),
            reboot: reboot.to_owned(),
            machines: self.machine.iter().chain(&global.node).cloned().collect(),
            node_selector: self.selector.iter().cloned().collect(),
            window: self.window.clone().map(|(start, end)| UpgradeWindow {
                days: self.days.clone(),
                start,
                end,
                time_zone: self.time_zone.clone().unwrap_or_default(),
            }),
            dry_run: self.dry_run,
            skip_backup: self.skip_backup,
            delete_empty_dir_data: self.delete_emptydir_data,
            settle_seconds: self.settle,
            ..UpgradeSpec::default()
        }
    }
}

fn name(upgrade: &Upgrade) -> &str {
    upgrade.metadata.name.as_deref().unwrap_or_default()
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    pair(text, '=').ok_or("must be KEY=VALUE")
}

fn span(text: &str) -> Result<(String, String), &'static str> {
    pair(text, '-').ok_or("must be two times such as 22:00-02:00")
}

fn pair(text: &str, separator: char) -> Option<(String, String)> {
    let (first, second) = text.split_once(separator)?;
    Some((first.to_owned(), second.to_owned()))
}
