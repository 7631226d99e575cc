//! An imported `keepalived.conf` with addresses on interfaces, beside keepalived with the same one.

use std::fs;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::Command;

use nix::sys::signal::Signal;

use super::partner::Partner;
use super::{FIRST, SECOND};
use crate::site::{CLIENT, Family, Site, TIMEOUT, skip};

const OWN_PORT: u16 = 8443;
const ROUTES: [&str; 2] = ["198.18.7.0/24", "2001:db8:7::/64"];
/// The addresses and the routes.
const ALL: usize = 5;

/// The first has a service, and the last is unlisted.
fn vips() -> [IpAddr; 3] {
    [Family::V4.vip(), Family::V4.host(201), Family::V6.host(201)]
}

/// A sync group of two instances. `group` and `instance` are further lines.
fn routers(priority: u8, group: &str, instance: &str) -> String {
    let [served, plain, other] = vips();
    let common = format!("interface eth0\nversion 3\nadvert_int 0.2\npriority {priority}");
    format!(
        "vrrp_sync_group both {{\ngroup {{\nfront\nback\n}}\n{group}\n}}
         vrrp_instance front {{\n{common}\nvirtual_router_id 1\n{instance}
         virtual_ipaddress {{\n{served}\n}}\n}}
         vrrp_instance back {{\n{common}\nvirtual_router_id 2
         virtual_ipaddress {{\n{plain}/24 label eth0:vip\n}}
         virtual_routes {{\n{} via {} src {plain}\n{} dev eth0\n}}
         virtual_ipaddress_excluded {{\n{other}/64\n}}\n}}\n",
        ROUTES[0],
        Family::V4.host(CLIENT),
        ROUTES[1]
    )
}

/// The file `weak` lowers the priority, and `broken` is a fault. The group's roles go to `roles`.
fn import(ours: &Partner) {
    let script = |name: &str| {
        let path = ours.path(name).display().to_string();
        format!(
            "vrrp_script {name} {{\nscript \"test ! -e {path}\"\ninterval 0.2\ntimeout 60\n}}\n"
        )
    };
    let roles = ours.path("roles").display().to_string();
    let group =
        format!("track_script {{ weak weight -100 }}\nnotify \"sh -c 'echo $0 $* >> {roles}'\"");
    let service = format!(
        "virtual_server {} 80 {{\nlb_kind DR\nreal_server {} 80\n}}\n",
        Family::V4.vip(),
        Family::V4.host(21)
    );
    let routers = routers(150, &group, "track_script { broken }");
    let text = [script("weak"), script("broken"), routers, service].concat();
    fs::write(ours.path("old.conf"), text).unwrap();
    let imported = Command::new(env!("CARGO_BIN_EXE_fairlead-agent"))
        .args(["standalone", "import", "--address"])
        .arg(Family::V4.host(FIRST).to_string())
        .arg(ours.path("old.conf"))
        .output()
        .unwrap();
    let file = String::from_utf8(imported.stdout).unwrap();
    ours.write("", &file[file.find("failover:").unwrap()..]);
}

fn addresses(partner: &Partner) -> String {
    partner.host.ip("address show eth0").unwrap()
}

/// How many of the addresses and routes it has.
fn held(partner: &Partner) -> usize {
    let addresses = addresses(partner);
    let is_held = |vip: &IpAddr| addresses.contains(&format!(" {vip}/"));
    let routes = partner.host.ip("route show table all").unwrap();
    let routes = ROUTES.iter().filter(|route| routes.contains(**route));
    vips().into_iter().filter(is_held).count() + routes.count()
}

/// Waits until only `master` has the addresses, and the client knows it.
fn wait_for_move(site: &Site, backup: &Partner, master: &Partner) {
    let has_moved = || (held(backup), held(master)) == (0, ALL);
    master.wait_until("the addresses move", has_moved);
    for vip in vips() {
        master.wait_until_chosen(&site.client, vip);
    }
}

#[test]
fn scripts_and_stops_move_a_groups_addresses_beside_keepalived() {
    if skip() {
        return;
    }
    let site = crate::site();
    let _serving = crate::serve(&site);
    let (mut ours, mut theirs) = (Partner::new(&site, FIRST), Partner::new(&site, SECOND));
    // An announcement changes only the entries that exist.
    for vip in vips() {
        let entry = format!("neighbour replace {vip} dev eth0 lladdr 02:00:00:00:00:01 nud stale");
        site.client.ip(&entry).unwrap();
    }
    import(&ours);
    theirs.start_keepalived(&routers(100, "", ""));
    theirs.wait_until("keepalived is the master", || held(&theirs) == ALL);
    ours.start_agent();
    wait_for_move(&site, &theirs, &ours);
    assert!(addresses(&ours).contains("eth0:vip"));
    assert_eq!(site.wait_for_response(), "server 21");
    let _own = ours
        .host
        .run(|| TcpListener::bind(("::", OWN_PORT)).unwrap());
    for vip in vips() {
        let connect = || TcpStream::connect_timeout(&(vip, OWN_PORT).into(), TIMEOUT);
        site.client.run(connect).unwrap().unwrap();
    }

    // Somebody removes an address.
    let removal = format!("address del {}/24 dev eth0", vips()[1]);
    ours.host.ip(&removal).unwrap();
    wait_for_move(&site, &theirs, &ours);

    for name in ["weak", "broken"] {
        fs::write(ours.path(name), "").unwrap();
        wait_for_move(&site, &ours, &theirs);
        fs::remove_file(ours.path(name)).unwrap();
        wait_for_move(&site, &theirs, &ours);
    }

    // The next agent removes the addresses of a killed one, also if its file no longer has them.
    ours.end_by(Signal::SIGKILL);
    assert!(held(&ours) > 0);
    ours.write("", "");
    ours.start_agent();
    wait_for_move(&site, &ours, &theirs);
    import(&ours);
    wait_for_move(&site, &theirs, &ours);

    ours.stop();
    assert_eq!(held(&ours), 0);
    wait_for_move(&site, &ours, &theirs);
    // On a busy machine, a late advertisement may add further changes.
    let roles = fs::read_to_string(ours.path("roles")).unwrap();
    let mut told = roles.lines();
    for role in "BACKUP MASTER BACKUP MASTER FAULT BACKUP MASTER STOP".split(' ') {
        let expected = format!("GROUP both {role} 0");
        assert!(told.any(|line| line == expected), "{roles}");
    }
}
