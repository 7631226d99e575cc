//! An interface that is no uplink gives the stack no frame that would bypass a check.

use std::os::fd::AsRawFd;

use aya::programs::{Program, TcAttachType, tc};
use fairlead_dataplane_common::{
    CONFIG_ENCRYPTED_ONLY, CONFIG_ENCRYPTION, DropReason, UPLINK_SIDE, UplinkEntry, mac,
};
use nix::ifaddrs::getifaddrs;
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket};
use packet_tests::frame::{OWN_MAC, SYN, tcp};
use packet_tests::node::ip;
use packet_tests::{POD_1, POD_2, Verdict, World, is_root_missing};

const SIDE_IN: &str = "tc_side_in";
const IN_FORCE: u32 = CONFIG_ENCRYPTION | CONFIG_ENCRYPTED_ONLY;

/// A node whose loopback stands in for a side interface.
fn world(flags: u32) -> Option<World> {
    let mut world = World::open()?;
    let entry = UplinkEntry {
        mac: OWN_MAC,
        flags: UPLINK_SIDE,
        mtu: 1500,
    };
    world.tables.uplinks.insert(&1, &entry, 0).unwrap();
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.more_flags = flags;
    world.tables.config.set(0, &config, 0).unwrap();
    Some(world)
}

/// A packet that poses as a pod, in a frame from the MAC address `source` and with `tags`.
fn posing(source: [u8; 6], tags: &[u8]) -> Vec<u8> {
    let frame = tcp((POD_2, 5000), (POD_1, 8080), SYN, b"");
    [&frame[..6], &source[..], tags, &frame[12..]].concat()
}

#[test]
fn marked_frame_is_dropped_while_encryption_is_in_force() {
    for (flags, expected) in [
        (CONFIG_ENCRYPTION, Verdict::Pass),
        (IN_FORCE, Verdict::Drop(DropReason::UnknownPeer)),
    ] {
        let Some(mut world) = world(flags) else {
            return;
        };
        for source in [mac::of_node(2), mac::of_pods(2, 0).unwrap()] {
            assert_eq!(world.run(SIDE_IN, &posing(source, &[])).verdict, expected);
        }
    }
}

/// A test run leaves a tag in the frame, so these frames pass the loopback of a namespace of their own.
#[test]
fn tag_with_the_id_0_hides_no_frame() {
    if is_root_missing() {
        return;
    }
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace of our own");
    ip("link set lo up");
    // One CPU receives the frames in order.
    packet_tests::stay_on_one_cpu();
    let Some(mut world) = world(IN_FORCE) else {
        return;
    };
    let Ok(Program::SchedClassifier(program)) = world.programs_mut().get_mut(SIDE_IN) else {
        panic!("{SIDE_IN} does not load");
    };
    tc::qdisc_add_clsact(c"lo").unwrap();
    program.attach(c"lo", TcAttachType::Ingress).unwrap();
    let loopback = getifaddrs()
        .unwrap()
        .filter(|entry| entry.interface_name == "lo")
        .find_map(|entry| entry.address?.as_link_addr().copied())
        .unwrap();
    let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
    let sender = socket(family, SockType::Raw, flags, None).unwrap();
    let tags: [&[u8]; 3] = [
        &[0x81, 0, 0, 100],
        &[0x81, 0, 0xe0, 0],
        &[0x81, 0, 0, 0, 0x81, 0, 0, 0],
    ];
    for tags in tags {
        let frame = posing(mac::of_node(2), tags);
        sendto(sender.as_raw_fd(), &frame, &loopback, MsgFlags::empty()).unwrap();
    }
    let drops = |reason: DropReason| world.drops()[reason as usize];
    let deadline = testbed::Deadline::seconds(10);
    let is_last_dropped = || drops(DropReason::Malformed) == 1;
    deadline
        .until("a drop of two tags", is_last_dropped)
        .unwrap();
    // The first frame is left to its VLAN's interface.
    assert_eq!(drops(DropReason::UnknownPeer), 1);
}
