//! The proof of docs/reference/security/encryption-between-nodes.md: two nodes with real WireGuard, one of each kernel, under load and with a capture of
//! the wire between them.
//!
//! Node `a` has the clients and balances the VIPs, and node `b` has the servers.

mod load;
mod nodes;
mod wire;

use std::net::Ipv4Addr;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};
use testbed::traffic::Report;
use testbed::{Deadline, NetNs, Progress, Workspace};

use self::load::{Client, Tallies};
use self::wire::{Capture, OUTSIDE_MAC, Seen};
use super::control::{Control, VIPS};
use super::guest::Guest;
use super::host::Parts;
use super::wiring;
use crate::cards::WIRES;
use crate::setup::kernels::SERIES;

/// How long an agent may take to start. Two emulated machines share the processors, and each verifies all programs.
const TIMEOUT_S: u64 = 600;

const DUAL_STACK: &str =
    "--cluster-cidr 10.244.0.0/16,2001:db8:a::/48 --service-cidr 10.96.0.0/16,2001:db8:b::/112";

/// The family of the addresses between which the nodes tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Family {
    /// The clients' node has the older kernel.
    Ipv4,
    /// The clients' node has the newer kernel.
    Ipv6,
}

/// # Errors
/// A step fails; the error has the state of the cluster and of both nodes.
pub(super) fn check(workspace: &Workspace, progress: &Progress, family: Family) -> Result<()> {
    let mut series = SERIES;
    if family == Family::Ipv6 {
        series.reverse();
    }
    let [first, second] = series;
    progress.step(format!(
        "check: encryption over {family:?}, from kernel {first} to {second}"
    ));
    let files = tempfile::tempdir().context("make a folder for the nodes")?;
    let files = files.path();
    let hello = workspace.hello_image();
    let mut parts = [
        Parts::make(workspace, ("a", 1), first, &hello, files)?,
        Parts::make(workspace, ("b", 2), second, &hello, files)?,
    ];
    for parts in &mut parts {
        parts.pack(workspace, |_, _| Ok(()))?;
    }
    let netns = wiring::build(&[(0, WIRES[0])], 1500)?;
    netns.ip(&format!("link set b0 address {OUTSIDE_MAC}"))?;
    netns.ip(&format!("route add {VIPS} via {}", parts[0].address()))?;
    // Pods reach their node's DNS at its first address, so they need one of that family.
    let ranges = match family {
        Family::Ipv4 => "",
        Family::Ipv6 => DUAL_STACK,
    };
    let control = Control::start_with(workspace, &netns, files, ranges)?;
    let start = |parts: &Parts| -> Result<Guest> {
        let mut node = parts.boot(&netns)?;
        parts.join(&mut node, &control, family)?;
        let ready = wait_until_ready(&control, &format!("node/{}", parts.name));
        ready.with_context(|| node.log())?;
        Ok(node)
    };
    let (a, b) = thread::scope(|scope| {
        let b = scope.spawn(|| start(&parts[1]));
        (start(&parts[0]), b.join().expect("no panic"))
    });
    let mut proof = Proof {
        a: a?,
        b: b?,
        parts: &parts,
        control: &control,
        netns: &netns,
        capture: &*Capture::start(&netns)?,
        traffic: &workspace.binary("traffic")?,
        progress,
    };
    progress.step("check: both nodes are ready");
    proof.run(files, family).with_context(|| proof.evidence())
}

struct Proof<'a> {
    a: Guest,
    b: Guest,
    parts: &'a [Parts; 2],
    control: &'a Control,
    netns: &'a NetNs,
    capture: &'a Capture,
    traffic: &'a Path,
    progress: &'a Progress,
}

impl Proof<'_> {
    fn run(&mut self, files: &Path, family: Family) -> Result<()> {
        let control = self.control;
        let workloads = include_str!("encryption/workloads.yaml");
        Deadline::seconds(30).wait_for("the workloads are accepted", || {
            control.kubectl("apply -f -", workloads).map(Some)
        })?;
        load::serve(control, &mut self.b)?;
        let vip = control.vip("direct")?;
        Deadline::seconds(60).wait_for("an answer at the VIP", || self.ask(vip).map(Some))?;
        load::send(control, &mut self.a, &self.parts[1].address())?;
        let client = Client::start(control, self.netns, self.traffic, files)?;

        let plain = self.expect_readable(&client, "at first")?;
        self.switch(true)?;
        self.expect_unbroken(&client, "turned on")?;
        self.ask(vip)?;
        self.expect_mtu(family)?;
        self.replay(&plain)?;

        self.rotate(json!({"rotation": "now"}))?;
        self.expect_unbroken(&client, "rotated on demand")?;
        self.restart_agent(&client)?;
        self.rotate(json!({"keyLifetimeSeconds": 60}))?;
        self.expect_unbroken(&client, "rotated by age")?;
        self.switch(false)?;
        self.expect_readable(&client, "turned off")?;

        self.switch(true)?;
        self.expect_unbroken(&client, "turned on again")?;
        self.withdraw_key()?;
        self.expect_hidden(&client, "a key was missing")?;
        self.reboot()?;
        self.expect_hidden(&client, "a node rebooted")?;
        self.ask(vip)
    }

    /// Turns encryption on or off, and forgets the frames of the transition.
    fn switch(&self, enabled: bool) -> Result<()> {
        self.set(json!({"enabled": enabled}))?;
        self.wait_for_phase(if enabled { "Encrypted" } else { "Plain" })?;
        self.capture.take();
        Ok(())
    }

    /// The route to the other node's pod must have the MTU of docs/reference/security/encryption-between-nodes.md.
    fn expect_mtu(&mut self, family: Family) -> Result<()> {
        let mtu = match family {
            Family::Ipv4 => "1390",
            Family::Ipv6 => "1338",
        };
        let pod = load::field(self.control, "pod server", "/status/podIP")?;
        let route = self.a.netctl(&format!("route show {pod}"))?;
        ensure!(route.contains(mtu), "the MTU is not {mtu}:\n{route}");
        Ok(())
    }

    /// The transition must have refused nothing, but both nodes must now refuse the frames that they took before it.
    fn replay(&mut self, plain: &Seen) -> Result<()> {
        let drops = self.a.netctl("drop")? + &self.b.netctl("drop")?;
        let has_refused = drops.contains("NotEncrypted") || drops.contains("NoKey");
        ensure!(!has_refused, "the transition dropped packets:\n{drops}");
        self.capture.replay(plain)?;
        expect_drop(&mut self.a, "NotEncrypted")?;
        expect_drop(&mut self.b, "NotEncrypted")
    }

    /// Makes a change that must replace the keys once.
    fn rotate(&self, change: Value) -> Result<()> {
        let before = self.status()?["keyGeneration"].take();
        self.set(change)?;
        Deadline::seconds(TIMEOUT_S).wait_for("new keys", || {
            Ok((self.status()?["keyGeneration"] != before).then_some(()))
        })?;
        self.set(json!({"keyLifetimeSeconds": null}))?;
        self.wait_for_phase("Encrypted")
    }

    /// Traffic must flow while the agent is dead, and the next agent must adopt its key.
    fn restart_agent(&mut self, client: &Client) -> Result<()> {
        let before = self.keys_of_a()?;
        self.a.kill_agent()?;
        self.expect_unbroken(client, "an agent was killed")?;
        self.a.start_agent()?;
        Deadline::seconds(TIMEOUT_S).wait_for("the agent knows that it encrypts", || {
            let nodes = self.a.netctl("node ls")?;
            ensure!(nodes.contains("WireGuard"), "{nodes}");
            Ok(Some(()))
        })?;
        self.expect_unbroken(client, "the agent is back")?;
        ensure!(self.keys_of_a()? == before, "the agent made a new key");
        Ok(())
    }

    /// Takes the key of `b` from `a`, and then has `b` make and report another.
    fn withdraw_key(&mut self) -> Result<()> {
        let withdraw = "annotate node b net.fairlead.io/public-keys-";
        self.control.kubectl(withdraw, "")?;
        expect_drop(&mut self.a, "NoKey")?;
        let generation = self.status()?["keyGeneration"].take();
        let delete = format!("ip link delete flwg{generation}");
        self.b.run(&delete).map(drop)
    }

    /// Reboots `a`, while the outside client goes on sending to it.
    fn reboot(&mut self) -> Result<()> {
        let before = self.keys_of_a()?;
        self.a.run("sync")?;
        self.a.switch_off();
        self.a = self.parts[0].boot(self.netns)?;
        self.a.start_agent()?;
        for namespace in ["default", "tenant"] {
            let restarts = "jsonpath={.status.containerStatuses[0].restartCount}=1";
            let wait = format!("wait pod client -n {namespace} --for={restarts}");
            let wait = format!("{wait} --timeout={TIMEOUT_S}s");
            self.control.kubectl(&wait, "")?;
        }
        load::send(self.control, &mut self.a, &self.parts[1].address())?;
        ensure!(self.keys_of_a()? != before, "the key outlasted the reboot");
        Ok(())
    }

    /// Waits until the wire shows the payload of each path. No connection may have broken so far.
    fn expect_readable(&mut self, client: &Client, when: &str) -> Result<Seen> {
        let tallies = client.flowing(&mut self.a)?;
        let seen = self.capture.take();
        self.report(when, &tallies, &seen);
        let is_all = seen.readable.keys().eq(tallies.keys());
        ensure!(is_all, "{when}, the capture misses a path: {tallies:?}");
        ensure_unbroken(&tallies, when)?;
        Ok(seen)
    }

    /// All paths must work, and nothing may have been plain since the last look.
    fn expect_hidden(&mut self, client: &Client, when: &str) -> Result<Tallies> {
        let tallies = client.flowing(&mut self.a)?;
        let seen = self.capture.take();
        self.report(when, &tallies, &seen);
        let is_hidden = seen.readable.is_empty() && seen.plain.is_empty() && seen.encrypted > 0;
        ensure!(
            is_hidden,
            "{when}, and the wire showed {:?} in {:?}",
            seen.readable,
            seen.plain
        );
        Ok(tallies)
    }

    fn expect_unbroken(&mut self, client: &Client, when: &str) -> Result<()> {
        ensure_unbroken(&self.expect_hidden(client, when)?, when)
    }

    fn report(&self, when: &str, tallies: &Tallies, seen: &Seen) {
        let rounds: u64 = tallies.values().map(|tally| tally.rounds).sum();
        let longest = tallies.values().map(|tally| tally.longest_ms).max();
        self.progress.step(format!(
            "check: {when}: {} readable frames, {} encrypted; so far {rounds} rounds on {} paths, the slowest {} ms",
            seen.readable.values().sum::<u64>(),
            seen.encrypted,
            tallies.len(),
            longest.unwrap_or_default(),
        ));
    }

    /// The pod behind the VIP must answer, and see the client's own address.
    fn ask(&self, vip: Ipv4Addr) -> Result<()> {
        let mut http = self.netns.command(self.traffic)?;
        http.args(["http", &format!("{vip}:80"), "--requests", "4"]);
        let report: Report = serde_json::from_slice(&http.output()?.stdout)?;
        let own = wiring::CONTROL.to_string();
        let is_seen = report.answers.iter().all(|response| response.client == own);
        ensure!(report.failed == 0 && is_seen, "at the VIP: {report:?}");
        Ok(())
    }

    fn set(&self, change: Value) -> Result<()> {
        let patch = json!({"spec": {"encryption": change}});
        let command = format!("patch vpc default --type merge -p {patch}");
        self.control.kubectl(&command, "").map(drop)
    }

    fn status(&self) -> Result<Value> {
        Ok(self.control.get("vpc default")?["status"]["encryption"].take())
    }

    fn wait_for_phase(&self, phase: &str) -> Result<()> {
        let phase = format!("jsonpath={{.status.encryption.phase}}={phase}");
        let wait = format!("wait vpc default --for={phase} --timeout={TIMEOUT_S}s");
        self.control.kubectl(&wait, "").map(drop)
    }

    fn keys_of_a(&self) -> Result<Value> {
        let mut node = self.control.get("node a")?;
        Ok(node["metadata"]["annotations"]["net.fairlead.io/public-keys"].take())
    }

    fn evidence(&mut self) -> String {
        let text = |shown: Result<String>| shown.unwrap_or_else(|error| format!("{error:#}"));
        let mut shown = vec![text(self.status().map(|status| status.to_string()))];
        for what in ["pods -A -o wide", "events -A --field-selector type=Warning"] {
            shown.push(text(self.control.kubectl(&format!("get {what}"), "")));
        }
        for (name, node) in [("a", &mut self.a), ("b", &mut self.b)] {
            shown.push(format!("node {name}:\n{}", node.log()));
            shown.extend(["node ls", "drop"].map(|what| text(node.netctl(what))));
            shown.push(text(node.run("ip -statistics link show type wireguard")));
        }
        let seen = self.capture.take();
        let (readable, plain, encrypted) = (seen.readable, seen.plain, seen.encrypted);
        shown.push(format!(
            "the wire: {readable:?} in {plain:?}, {encrypted} encrypted"
        ));
        shown.join("\n")
    }
}

fn wait_until_ready(control: &Control, what: &str) -> Result<()> {
    Deadline::seconds(TIMEOUT_S).wait_for(what, || control.wait_until_ready(what).map(Some))
}

fn ensure_unbroken(tallies: &Tallies, when: &str) -> Result<()> {
    let is_whole = tallies.values().all(|tally| tally.error.is_none());
    ensure!(is_whole, "{when}, and a connection broke: {tallies:?}");
    Ok(())
}

fn expect_drop(node: &mut Guest, reason: &str) -> Result<()> {
    Deadline::seconds(60).wait_for(&format!("a drop for {reason}"), || {
        Ok(node.netctl("drop")?.contains(reason).then_some(()))
    })
}
