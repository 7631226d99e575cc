//! Source ranges apply to a pod's packets before they are masqueraded.

use fairlead_dataplane_common::{
    CONFIG_SOURCE_RANGES, DropReason, SERVICE_SOURCE_RANGES, protocol,
};
use packet_tests::fragments::split;
use packet_tests::frame::{ACK, SYN, tcp, udp};
use packet_tests::{NODE_1, POD_1, POD_1_V6, Service, VIP, VIP_V6, Verdict, World, frame_v6};

#[test]
fn pod_outside_the_ranges_cannot_hide_behind_its_node() {
    let Some(mut world) = World::open() else {
        return;
    };
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.flags |= CONFIG_SOURCE_RANGES;
    world.tables.config.set(0, &config, 0).unwrap();
    let ids = [protocol::TCP, protocol::UDP].map(|protocol| {
        let service = Service {
            protocol,
            port: 90,
            table: &[2],
            flags: SERVICE_SOURCE_RANGES,
            ..Service::default()
        };
        world.add(&service) + 1
    });
    let datagram = udp((POD_1, 5000), (VIP, 90), &[7; 2000]);
    let opening = [
        tcp((POD_1, 5000), (VIP, 90), SYN, b""),
        frame_v6::tcp((POD_1_V6, 5000), (VIP_V6, 90), SYN, b""),
        split(&datagram, 1).remove(0),
        datagram,
    ];
    let refused = Verdict::Drop(DropReason::SourceNotAllowed);
    for (allowed, verdict) in [
        ([NODE_1.into(); 2], refused),
        ([POD_1.into(), POD_1_V6.into()], Verdict::Pass),
    ] {
        for (id, address) in ids.into_iter().flat_map(|id| allowed.map(|one| (id, one))) {
            world.allow_source(id, address, 128);
        }
        for (number, frame) in opening.iter().enumerate() {
            assert_eq!(world.run("tc_from_pod", frame).verdict, verdict, "{number}");
        }
        // Neither an open connection nor another port of the VIP is concerned.
        for (port, flags) in [(90, ACK), (80, SYN)] {
            let frame = tcp((POD_1, 5000), (VIP, port), flags, b"");
            assert_eq!(world.run("tc_from_pod", &frame).verdict, Verdict::Pass);
        }
    }
}
