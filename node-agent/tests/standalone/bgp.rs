//! The file's `bgp` section, with a real router on the client's host.

use std::{env, fs, net::IpAddr, os::unix::fs::PermissionsExt};

use nix::sys::signal::Signal;
use testbed::{Deadline, Router, RouterKind, RouterSpec, Workspace};

use crate::site::{BALANCER, CLIENT, Family, TIMEOUT, skip};
use crate::{serve, site, web};

const HEALTH: &str = "  health: {check: tcp, interval: 200ms, timeout: 200ms, rise: 1, fall: 2}\n";
/// Like the real one, it fails in any state but `running`.
const STOPPING_SYSTEMCTL: &str = "#!/bin/sh\n[ $1 = is-system-running ] && echo stopping\nexit 1\n";

fn file(drain: bool) -> String {
    format!(
        "{}bgp:\n  drain: {drain}\n  peers:\n  - {{name: tor, address: {}, local_asn: {}}}\n",
        web([1, 1], &format!("{HEALTH}  quorum: 2\n")),
        Family::V4.host(CLIENT),
        RouterSpec::NODE_AS
    )
}

#[test]
fn route_follows_health_and_file_until_the_machine_stops() {
    if skip() {
        return;
    }
    let (mut site, folder) = (site(), tempfile::tempdir().unwrap());
    let own = [Family::V4.host(BALANCER)];
    let spec = RouterSpec {
        bfd: false,
        ..RouterSpec::new(RouterKind::Bird, [198, 18, 0, CLIENT].into(), own.into())
    };
    let (workspace, files) = (Workspace::locate().unwrap(), folder.path().join("router"));
    let router = Router::start(&workspace, &site.client, &files, None, &spec).unwrap();
    let vip = format!("{}/32", Family::V4.vip());
    let leads_to = |hops: &[IpAddr]| {
        let arrived = router.await_next_hops(&vip, hops, Deadline::after(TIMEOUT));
        arrived.unwrap();
    };
    let [first, _second] = serve(&site);
    site.write(&file(false));
    site.start_and_wait();
    leads_to(&own);
    site.wait_for_response();

    site.stop(Signal::SIGTERM);
    assert_eq!(router.next_hops(&vip).unwrap(), own);
    site.start_and_wait();
    site.reload(&file(true));
    leads_to(&[]);
    site.reload(&file(false));
    leads_to(&own);

    drop(first);
    leads_to(&[]);
    let peer = &site.view("bgp")[0];
    assert_eq!(
        peer["withheld"][0],
        "198.18.0.200: the service lacks its quorum"
    );
    assert_eq!(peer["timesEstablished"], 1);

    // The next agent knows that the server is down, and tells the router nothing.
    site.stop(Signal::SIGTERM);
    site.start_and_wait();
    let has_planned = || site.view("bgp")[0]["withheld"] == peer["withheld"];
    let planned = Deadline::after(TIMEOUT).until("the new agent's plan", has_planned);
    planned.unwrap();
    let sent = peer["updatesSent"].as_u64().unwrap();
    let has_status = || {
        Ok(site.view("bgp")[0]["updatesSent"]
            .as_u64()
            .filter(|count| *count > 0))
    };
    let found = Deadline::after(TIMEOUT).wait_for("the speaker's status", has_status);
    assert_eq!(found.unwrap(), sent);

    // The same signal withdraws the route if systemd says that the machine shuts down.
    site.reload(&file(false).replace("quorum: 2", "quorum: 1"));
    leads_to(&own);
    site.stop(Signal::SIGTERM);
    let systemctl = folder.path().join("systemctl");
    fs::write(&systemctl, STOPPING_SYSTEMCTL).unwrap();
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", folder.path().display(), env::var("PATH").unwrap());
    site.start_and_wait_with(site.launch(&["--standalone"]).environment("PATH", path));
    assert_eq!(router.next_hops(&vip).unwrap(), own);
    site.stop(Signal::SIGTERM);
    leads_to(&[]);
}
