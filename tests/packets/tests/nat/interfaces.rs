//! Clients and servers at other interfaces, and in VLANs.

use super::*;

#[test]
fn client_on_another_interface_is_answered_by_tc() {
    let Some(mut world) = world(Some(SERVER_MAC)) else {
        return;
    };
    for site in SITES {
        let port = site.leaves_by(&mut world, 40_000);
        let key = site.key(port);
        let entry = world.tables.nat.get(&key, 0).expect("entered");
        assert_eq!(entry.client_path.ifindex, UPLINK);
        let mut elsewhere = entry;
        elsewhere.client_path.ifindex = UPLINK + 1;
        let written = world.tables.nat.insert(&key, &elsewhere, 0);
        written.expect("write the entry");
        let reply = site.reply(port);
        let outcome = world.run(XDP, &reply);
        assert_eq!(outcome.verdict, Verdict::Pass);
        assert_eq!(outcome.frame, reply);
        let outcome = world.run(IN, &reply);
        assert_eq!(outcome.verdict, Verdict::Redirect);
        let ends = dual::ends(&outcome.frame);
        assert_eq!(ends, (site.vip(), site.client(40_000)));
        dual::assert_checksums(&outcome.frame);
    }
}

#[test]
fn server_on_another_interface_is_left_to_tc_and_counted_once() {
    let Some(mut world) = world(Some(SERVER_MAC)) else {
        return;
    };
    for site in SITES {
        world.set_interface(site.slot, UPLINK + 1);
        let request = site.request();
        assert_eq!(world.run(XDP, &request).verdict, Verdict::Pass);
        assert_eq!(world.run(IN, &request).verdict, Verdict::Redirect);
        assert_eq!(world.backend_stats(site.slot).packets, 1);
        assert_eq!(world.flow(&site.flow(40_000)).expect("tracked").packets, 1);

        world.set_interface(site.slot, UPLINK);
        assert_eq!(world.run(XDP, &request).verdict, Verdict::Transmit);
    }
}

/// VLAN 100, and VLAN 100 in service VLAN 7 with a priority.
const TAGS: [&[u8]; 2] = [&[0x81, 0, 0, 100], &[0x88, 0xa8, 0xe0, 7, 0x81, 0, 0, 100]];

fn tagged(frame: &[u8], tags: &[u8]) -> Vec<u8> {
    [&frame[..12], tags, &frame[12..]].concat()
}

#[test]
fn client_and_server_may_be_in_different_vlans() {
    let Some(mut world) = world(Some(SERVER_MAC)) else {
        return;
    };
    for site in SITES {
        for (port, tags) in (40_000..).zip(TAGS) {
            let request = dual::tcp(site.client(port), site.vip(), ACK, b"data");
            let plain = world.run(XDP, &request);
            let outcome = world.run(XDP, &tagged(&request, tags));
            assert_eq!(outcome, plain, "the server is in none");
            let (node, _) = dual::ends(&plain.frame);
            let reply = site.reply(node.port());
            for (description, reply) in [
                ("the server in none", reply.clone()),
                ("the server in another", tagged(&reply, &[0x81, 0, 0, 9])),
            ] {
                let out = world.run(XDP, &reply);
                assert_eq!(out.verdict, Verdict::Transmit, "{description}");
                assert_eq!(out.frame[12..12 + tags.len()], *tags, "{description}");
                let out = [&out.frame[..12], &out.frame[12 + tags.len()..]].concat();
                assert_eq!(dual::ends(&out), (site.vip(), site.client(port)));
                dual::assert_checksums(&out);
            }
            // The client's next packet has no tags, so later replies have none either.
            world.run(XDP, &request);
            let out = world.run(XDP, &tagged(&reply, tags));
            let ends = (site.vip(), site.client(port));
            assert_eq!(dual::ends(&out.frame), ends);
        }
    }
}

#[test]
fn client_in_a_vlan_is_answered_there_by_tc() {
    let Some(mut world) = world(None) else { return };
    for site in SITES {
        // The kernel removes the outer tag before TC sees a packet, but `BPF_PROG_TEST_RUN` does not. So the frame's
        // first tag plays the client's second one. An outer tag that TC adds is stored beside the packet; only an
        // inner one appears in the bytes.
        let [one, two] = TAGS;
        for tags in [one, two] {
            let outcome = world.run(IN, &tagged(&site.request(), tags));
            assert_eq!(outcome.verdict, Verdict::Redirect);
            let (node, server) = dual::ends(&outcome.frame);
            assert_eq!((node.ip(), server), (site.node, site.server()));
            let key = site.key(node.port());
            let entry = world.tables.nat.get(&key, 0).expect("entered");
            let outer = u32::from_ne_bytes(tags[..4].try_into().expect("four bytes"));
            assert_eq!(entry.client_path.tag, outer);
            let inner = if tags.len() == 8 { 100_u16.to_be() } else { 0 };
            assert_eq!(entry.client_path.inner_tag, inner);

            let out = world.run(IN, &site.reply(node.port()));
            assert_eq!(out.verdict, Verdict::Redirect);
            let inner = &tags[4..];
            assert_eq!(out.frame[12..12 + inner.len()], *inner);
            let out = [&out.frame[..12], &out.frame[12 + inner.len()..]].concat();
            assert_eq!(dual::ends(&out), (site.vip(), site.client(40_000)));
            dual::assert_checksums(&out);
        }
    }
}
