//! The runner upgrades a machine from a signed repository, with the real apt, dpkg and systemd.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::Machine;
use serde_json::{Value, json};
use tempfile::TempDir;
use testbed::{Deadline, Guide, NetNs, Workspace, skip_without_root};

use super::{check_response, connect, deploy_example, install};

const STORE: &str = "/var/lib/fairlead/control/store";
const AGENT: &str = "/var/lib/fairlead/agent";
const RUNNER: &str = "/var/lib/fairlead-upgrade";
const PIDS: &str = "systemctl show --property=MainPID --value fairlead-agent fairlead-control";
const SOURCES: &str = "/etc/apt/sources.list";
const SOURCE: &str = "deb [signed-by=/etc/apt/owner.asc]";
const CONTAINERS: &str = "kubectl -n hello get pods -o jsonpath={..containerID}";
const BREAK_AGENT: &str =
    "printf '#!/bin/sh\\necho no such luck; exit 1' >fairlead-agent/usr/bin/fairlead-agent";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const TIMEOUT_S: u64 = 400;

type Step = fn(&Site) -> Result<()>;

/// Each step starts from the state that the last one left.
const STEPS: [(&str, Step); 16] = [
    ("an Upgrade stops at a broken release", object_goes_back),
    ("an Upgrade upgrades a cluster of one machine", by_object),
    ("a wrong signature or checksum is refused", forgery),
    ("apt alone upgrades nothing", unasked),
    ("a full disk is noticed first", full_disk),
    ("a mount with noexec is noticed first", noexec),
    ("mistakes in the settings are noticed first", settings),
    ("a member's orders upgrade the machine", good_upgrade),
    ("bad and repeated orders change nothing", bad_orders),
    ("a release that does not start is undone", broken_release),
    ("a disk that fills during dpkg is survived", filling_disk),
    ("an installation outlasts a kill during dpkg", kill),
    ("the repository of a real release serves", real_release),
    ("a release can forbid the way back", one_way),
    ("an order reboots once", reboot),
    ("reset removes the runner's files", reset),
];

#[test]
#[ignore = "cargo xtask test --long packages"]
fn machine_upgrades_itself_or_goes_back() {
    if skip_without_root() {
        return;
    }
    let site = Site::start().unwrap_or_else(|error| panic!("{error:#}"));
    for (what, step) in STEPS {
        eprintln!("check that {what}");
        if let Err(error) = step(&site) {
            let log = site.run("journalctl --unit fairlead-upgrade --lines=80");
            panic!("{}\ncheck that {what}: {error:#}", log.unwrap_or_default());
        }
    }
}

/// It is as long as this version, so it can replace that inside the programs.
fn next_version() -> String {
    let (start, last) = VERSION.split_at(VERSION.len() - 1);
    format!("{start}{}", last.parse::<u8>().expect("a digit") + 1)
}

fn object_goes_back(site: &Site) -> Result<()> {
    let next = next_version();
    site.publish(&next, BREAK_AGENT)?;
    site.sign("owner")?;
    let said = site.refuses(&format!("netctl upgrade {next}"), "a: it went back")?;
    ensure!(said.contains("no such luck"), "{said}");
    ensure!(said.contains("start a new one"), "{said}");
    site.runs(VERSION)
}

fn by_object(site: &Site) -> Result<()> {
    let (next, before) = (next_version(), site.run(CONTAINERS)?);
    let pattern = VERSION.replace('.', "[.]");
    let renumber = format!("LC_ALL=C sed -i 's/{pattern}/{next}/g' */usr/bin/*");
    site.publish(&next, &renumber)?;
    site.sign("owner")?;
    site.run(&format!(
        "netctl upgrade {next}
         kubectl get nodes | grep fairlead-{next}; kubectl version | grep fairlead-{next}"
    ))?;
    ensure!(site.run(CONTAINERS)? == before, "containers were replaced");
    site.runs(&next)
}

fn forgery(site: &Site) -> Result<()> {
    site.publish("9.0.0", ":")?;
    site.sign("stranger")?;
    site.refuses("fairlead upgrade 9.0.0", "apt has no signed release 9.0.0")?;
    site.sign("owner")?;
    site.run(
        "cd /srv/apt; cp fairlead.deb whole; printf X | dd of=fairlead.deb bs=1 conv=notrunc",
    )?;
    let said = site.refuses("fairlead upgrade 9.0.0", "Hash Sum mismatch")?;
    ensure!(
        said.contains("Check the repository") && !said.contains("SHA256:"),
        "{said}"
    );
    site.run("cd /srv/apt; mv whole fairlead.deb")?;
    site.refuses("fairlead upgrade 9.9.9", "check the version")?;
    site.runs(&next_version())
}

fn unasked(site: &Site) -> Result<()> {
    site.run("apt-get update; apt-get --yes dist-upgrade")?;
    site.runs(&next_version())
}

fn full_disk(site: &Site) -> Result<()> {
    site.run(&format!(
        "mount -t tmpfs -o size=50m,mode=755 tmpfs {RUNNER}"
    ))?;
    site.refuses("fairlead upgrade 9.0.0", "make room")?;
    site.wait_for_runner()?;
    site.run(&format!("umount {RUNNER}")).map(drop)
}

fn noexec(site: &Site) -> Result<()> {
    site.run("mount --bind -o noexec /var/lib/dpkg /var/lib/dpkg")?;
    site.refuses("fairlead upgrade 9.0.0", "is mounted with noexec")?;
    site.wait_for_runner()?;
    site.run("umount /var/lib/dpkg").map(drop)
}

fn settings(site: &Site) -> Result<()> {
    let before = site.run(PIDS)?;
    for file in ["agent/agent.toml", "control/control.toml"] {
        site.run(&format!(
            "sed -i '1i misspelt = 1' /var/lib/fairlead/{file}"
        ))?;
        let said = site.refuses("fairlead upgrade 9.0.0", "would not start again")?;
        ensure!(said.contains(file) && said.contains("misspelt"), "{said}");
        site.wait_for_runner()?;
        site.run(&format!("sed -i 1d /var/lib/fairlead/{file}"))?;
    }
    ensure!(site.run(PIDS)? == before, "programs were restarted");
    Ok(())
}

fn good_upgrade(site: &Site) -> Result<()> {
    let before = (site.run(PIDS)?, site.run(CONTAINERS)?);
    site.order(STORE, "early", "Install", "9.0.0")?;
    site.expect("early", "Failed", "is not downloaded")?;
    site.order(STORE, "download", "Download", "9.0.0")?;
    site.expect("download", "Done", "")?;
    ensure!(site.run(PIDS)? == before.0, "a download restarts programs");

    // apt holds dpkg's lock while it runs a hook.
    site.run(
        "systemctl stop repository
         systemd-run --unit=rival apt-get --yes -o 'DPkg::Pre-Invoke::=touch /run/locked; sleep infinity' \
             install --allow-downgrades /root/fairlead_*.deb",
    )?;
    site.until("test -e /run/locked")?;
    site.order(STORE, "cancelled", "Install", "9.0.0")?;
    site.expect("cancelled", "Running", "dpkg's lock")?;
    site.order(STORE, "install", "Install", "9.0.0")?;
    site.run("systemctl stop rival")?;
    site.until("journalctl --unit fairlead-upgrade | grep 'cancelled: Failed.*withdrawn'")?;
    site.expect("install", "Done", "healthy")?;
    ensure!(site.run(PIDS)? != before.0, "the old programs run on");
    ensure!(
        site.run(CONTAINERS)? == before.1,
        "containers were replaced"
    );
    site.run(&format!("echo '{SOURCE} file:/srv/apt ./' >{SOURCES}"))?;
    site.runs("9.0.0")
}

fn bad_orders(site: &Site) -> Result<()> {
    let before = site.run(PIDS)?;
    site.order(AGENT, "again", "Install", "9.0.0")?;
    site.expect("again", "Done", "already")?;
    site.order(AGENT, "down", "Download", "8.0.0")?;
    site.expect("down", "Failed", "is newer than 8.0.0")?;
    site.run(&format!(
        "cd {STORE}; ln -sf /etc/shadow upgrade-order.json; touch upgrade-order.new"
    ))?;
    site.until("journalctl --unit fairlead-upgrade | grep 'ignoring.*symbolic links'")?;
    ensure!(site.run(PIDS)? == before, "programs were restarted");
    Ok(())
}

/// The repository no longer has the installed release.
fn broken_release(site: &Site) -> Result<()> {
    let sums = "sha256sum /usr/bin/fairlead* /usr/lib/systemd/system/fairlead* /var/lib/dpkg/info/fairlead*.p*";
    let before = site.run(sums)?;
    site.publish("9.1.0", BREAK_AGENT)?;
    site.sign("owner")?;
    let said = site.refuses("fairlead upgrade 9.1.0", "went back from 9.1.0")?;
    ensure!(said.contains("no such luck"), "{said}");
    ensure!(site.run(sums)? == before, "the kept packages differ");
    site.runs("9.0.0")
}

/// dpkg installs the other packages all the same.
fn filling_disk(site: &Site) -> Result<()> {
    let grow = "mkdir fairlead-control/opt; truncate --size=2M fairlead-control/opt/large";
    site.publish("9.1.0", grow)?;
    site.sign("owner")?;
    site.run("mount -t tmpfs -o size=1m tmpfs /opt")?;
    let said = site.refuses("fairlead upgrade 9.1.0", "went back from 9.1.0")?;
    ensure!(said.contains("No space left"), "{said}");
    site.runs("9.0.0")
}

/// dpkg dies between two packages' files, and the installed runner is unusable.
fn kill(site: &Site) -> Result<()> {
    let hang_once = "cd fairlead-control/DEBIAN
        printf '#!/bin/sh\\nif mkdir /run/hung; then sleep infinity; fi' >preinst; chmod 755 preinst";
    site.publish("9.2.0", hang_once)?;
    site.sign("owner")?;
    site.run("fairlead upgrade 9.2.0 --download-only")?;
    site.order(AGENT, "killed", "Install", "9.2.0")?;
    site.until("test -e /run/hung")?;
    site.run("rm /usr/bin/fairlead; systemctl kill --signal=KILL fairlead-upgrade.service")?;
    site.expect("killed", "Done", "healthy")?;
    site.runs("9.2.0")
}

fn real_release(site: &Site) -> Result<()> {
    let xtask = Workspace::locate()?.binary("xtask")?;
    site.gpg(&format!(
        "'{}' release --built --only apt --key owner --url http://127.0.0.1 --version 9.3.0 --output release
         tar --create --file release.tar --remove-files release",
        xtask.display()
    ))?;
    let archive = site.keys.path().join("release.tar");
    site.machine.put(&archive, "/srv")?;
    site.run(&format!(
        "cd /srv; tar --extract --file release.tar; rm -r release.tar apt
         echo '{SOURCE} file:/srv/release/apt stable main' >{SOURCES}
         apt-get update; apt-get --yes dist-upgrade"
    ))?;
    site.runs("9.2.0")?;
    site.run("fairlead upgrade 9.3.0")?;
    site.runs("9.3.0")
}

/// The release after the broken one fixes the machine.
fn one_way(site: &Site) -> Result<()> {
    site.run(&format!("echo '{SOURCE} file:/srv/apt ./' >{SOURCES}"))?;
    let forbid = "sed -i '/^Fairlead-Goes-Back-To/s/:.*/: 9.4.0/' */DEBIAN/control";
    site.publish("9.4.0", &format!("{forbid}; {BREAK_AGENT}"))?;
    site.sign("owner")?;
    let said = site.refuses(
        "fairlead upgrade 9.4.0",
        "stays because it allows no way back to 9.3.0",
    )?;
    ensure!(said.contains("no such luck"), "{said}");
    site.run("dpkg-query --show fairlead-agent | grep -F 9.4.0")?;
    site.publish("9.4.1", ":")?;
    site.sign("owner")?;
    site.run("fairlead upgrade 9.4.1")?;
    site.until("kubectl get node a | grep ' Ready '")?;
    site.runs("9.4.1")
}

/// A container cannot boot again, so its `reboot.target` only counts, and the boot id is a file.
fn reboot(site: &Site) -> Result<()> {
    site.run(
        "cd /etc/systemd/system
         printf '[Unit]\\nWants=count.service\\nStopWhenUnneeded=yes' >reboot.target
         printf '[Service]\\nType=oneshot\\nExecStart=mktemp /run/reboot-XXX' >count.service
         systemctl daemon-reload",
    )?;
    let stale =
        json!({"id": "stale", "step": "Reboot", "healthy_within_seconds": 1, "boot_id": "earlier"});
    site.run(&format!("echo '{stale}' >{RUNNER}/upgrade-order.json"))?;
    site.order(STORE, "reboot", "Reboot", "9.3.0")?;
    site.until("ls /run/reboot-???")?;
    site.expect("reboot", "Running", "Rebooting")?;
    site.run(
        "systemctl stop fairlead-upgrade.service; cd /proc/sys/kernel/random
         cat uuid >/run/boot_id; mount --bind /run/boot_id boot_id
         systemctl start multi-user.target",
    )?;
    site.expect("reboot", "Done", "")?;
    site.order(AGENT, "reboot", "Reboot", "9.3.0")?;
    site.until(&format!("test ! -e {AGENT}/upgrade-order.new"))?;
    site.wait_for_runner()?;
    let count = site.run("umount /proc/sys/kernel/random/boot_id; ls /run/reboot-??? | wc -l")?;
    ensure!(count == "1", "{count} reboots");
    Ok(())
}

fn reset(site: &Site) -> Result<()> {
    site.run("fairlead reset --yes")?;
    let left = site.run(&format!(
        "ls -d {RUNNER} /etc/systemd/system/*.wants/fairlead* || true"
    ))?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

/// A cluster of one machine that serves the example, and has a repository.
struct Site {
    router: NetNs,
    machine: Machine,
    guide: Guide,
    keys: TempDir,
}

impl Site {
    fn start() -> Result<Self> {
        let workspace = Workspace::locate()?;
        let guide = Guide::read(&workspace)?;
        let machine = Machine::boot(&workspace.tools().with_file_name("debian"))?;
        let router = connect(&machine)?;
        install(&workspace, &guide, &machine)?;
        deploy_example(&workspace, &machine)?;
        let site = Self {
            router,
            machine,
            guide,
            keys: tempfile::tempdir()?,
        };
        site.gpg(
            "gpg --batch --passphrase '' --quick-generate-key owner ed25519
             gpg --batch --passphrase '' --quick-generate-key stranger ed25519
             gpg --armor --export owner >owner.asc",
        )?;
        let key = site.keys.path().join("owner.asc");
        site.machine.put(&key, "/etc/apt")?;
        for script in ["publish.sh", "serve.sh"] {
            let folder = workspace.root().join("tests/cluster/tests/packages");
            site.machine.put(&folder.join(script), "/srv")?;
        }
        site.run(&format!(
            "echo 'Acquire::http::Pipeline-Depth 0;' >/etc/apt/apt.conf.d/simple-server
             echo '{SOURCE} http://127.0.0.1:8099 ./' >{SOURCES}
             systemd-run --unit=repository systemd-socket-activate --listen=127.0.0.1:8099 --accept --inetd /bin/sh /srv/serve.sh"
        ))?;
        Ok(site)
    }

    fn run(&self, script: &str) -> Result<String> {
        self.machine.run(script)
    }

    fn until(&self, script: &str) -> Result<String> {
        let deadline = Deadline::seconds(TIMEOUT_S).every_ms(300);
        deadline.wait_for(script, || self.run(script).map(Some))
    }

    fn wait_for_runner(&self) -> Result<()> {
        let ended =
            "systemctl show --property=ActiveState fairlead-upgrade.service | grep =inactive";
        self.until(ended).map(drop)
    }

    /// Returns what the failed command has said.
    fn refuses(&self, command: &str, words: &str) -> Result<String> {
        let said = self.run(&format!("if {command} 2>&1; then exit 1; fi"))?;
        ensure!(said.contains(words), "{command}: {said}");
        Ok(said)
    }

    /// Checks that all packages are whole and of that release, and that the cluster serves.
    fn runs(&self, release: &str) -> Result<()> {
        let listed = self.run("dpkg-query --show --showformat='${db:Status-Abbrev}${Version}\\n' 'fairlead*' '*netctl' | grep -v ^un")?;
        let mut lines = listed.lines();
        let expected = format!("ii {release}");
        ensure!(lines.all(|line| line.starts_with(&expected)), "{listed}");
        self.run("kubectl get node a | grep ' Ready '")?;
        check_response(&self.guide, &self.router, Deadline::seconds(60))
    }

    /// Writes an order as the folder's owner does.
    fn order(&self, folder: &str, id: &str, step: &str, version: &str) -> Result<()> {
        let order =
            json!({"id": id, "step": step, "version": version, "healthy_within_seconds": 200});
        self.run(&format!(
            "cd {folder}; echo '{order}' >order.tmp; chown --reference=. order.tmp
             mv order.tmp upgrade-order.json; touch upgrade-order.new"
        ))?;
        Ok(())
    }

    /// Waits for a report, which it reads as the member's user.
    fn expect(&self, id: &str, state: &str, words: &str) -> Result<()> {
        let read =
            format!("setpriv --reuid=65524 --regid=65524 --clear-groups cat {RUNNER}/reports.json");
        let fits = |report: &Value| {
            report["state"] == state && report["message"].to_string().contains(words)
        };
        let deadline = Deadline::seconds(TIMEOUT_S).every_ms(300);
        let report = deadline.wait_for(&format!("{id} is {state}"), || {
            let reports: Vec<Value> = serde_json::from_str(&self.run(&read)?)?;
            let report = reports.into_iter().find(|report| report["id"] == id);
            Ok(report.filter(|report| fits(report) || report["state"] != "Running"))
        })?;
        ensure!(fits(&report), "{report}");
        Ok(())
    }

    fn publish(&self, release: &str, change: &str) -> Result<()> {
        self.run(&format!(
            "sh /srv/publish.sh {release} \"{change}\" >/srv/Release"
        ))?;
        Ok(())
    }

    fn sign(&self, key: &str) -> Result<()> {
        let release = self.run("cat /srv/Release")?;
        self.gpg(&format!(
            "echo '{release}' | gpg --local-user {key} --clearsign >InRelease"
        ))?;
        let signed = self.keys.path().join("InRelease");
        self.machine.put(&signed, "/srv/apt")
    }

    /// Runs a script outside the machine, with the test's own keys.
    fn gpg(&self, script: &str) -> Result<()> {
        let home = self.keys.path();
        let script = format!("trap 'gpgconf --kill gpg-agent' EXIT; {script}");
        let mut shell = Command::new("sh");
        let shell = shell.args(["-ec", &script]).current_dir(home);
        let done = shell.env("GNUPGHOME", home).output().context("run gpg")?;
        let said = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "{said}");
        Ok(())
    }
}
