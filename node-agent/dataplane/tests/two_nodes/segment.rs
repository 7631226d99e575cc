//! Hosts on a switch.

use testbed::NetNs;

use crate::family::{V4, V6};

/// A switch for hosts, and their temporary files.
pub(crate) struct Segment {
    switch: NetNs,
    mtu: u32,
    pub(crate) files: tempfile::TempDir,
}

impl Segment {
    pub(crate) fn new() -> Self {
        Self::of_mtu(1_500)
    }

    pub(crate) fn of_mtu(mtu: u32) -> Self {
        let switch = NetNs::unique("two-switch").unwrap();
        switch.ip("link add br0 type bridge").unwrap();
        switch.ip("link set br0 up").unwrap();
        Self {
            switch,
            mtu,
            files: tempfile::tempdir().unwrap(),
        }
    }

    /// Turns port security on or off. While it is on, the switch drops frames whose source is a
    /// node's mark (02:f8 to 02:ff) instead of a port's own address.
    pub(crate) fn guard_ports(&self, guarded: bool) {
        if !guarded {
            self.nft("delete table bridge guard");
            return;
        }
        self.nft("add table bridge guard");
        self.nft("add chain bridge guard forward { type filter hook forward priority 0; }");
        self.nft(
            "add rule bridge guard forward \
             ether saddr & ff:f8:00:00:00:00 == 02:f8:00:00:00:00 counter drop",
        );
    }

    /// Lets host `number` send IP packets only from its own addresses. Any MAC address may pass.
    pub(crate) fn filter_sources(&self, number: u8) {
        let (v4, v6) = (V4.host(number), V6.host(number));
        self.nft("add table bridge guard");
        self.nft("add chain bridge guard sources { type filter hook prerouting priority 0; }");
        for foreign in [
            format!("ip saddr != {v4}"),
            format!("ip6 saddr != {{ {v6}, fe80::/10 }}"),
        ] {
            self.nft(&format!(
                "add rule bridge guard sources iifname port{number} {foreign} drop"
            ));
        }
    }

    /// The number of frames that port security has dropped.
    pub(crate) fn guarded(&self) -> u64 {
        let rules = self.nft("list table bridge guard");
        let (_, counted) = rules.split_once("counter packets ").unwrap();
        let packets = counted.split(' ').next().unwrap();
        packets.parse().unwrap()
    }

    fn nft(&self, command: &str) -> String {
        let mut nft = self.switch.command("nft").unwrap();
        let output = nft.arg(command).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "nft {command}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn host(&self, number: u8) -> NetNs {
        let host = NetNs::unique("two-host").unwrap();
        let port = format!("port{number}");
        let (peer, mtu) = (host.name(), self.mtu);
        self.switch
            .ip(&format!(
                "link add {port} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {peer}"
            ))
            .unwrap();
        self.switch.make_wire_like(&port).unwrap();
        self.switch.take_xdp_frames(&port).unwrap();
        self.switch
            .ip(&format!("link set {port} master br0 up"))
            .unwrap();
        host.make_wire_like("eth0").unwrap();
        for (family, length) in [(V4, 24), (V6, 64)] {
            let own = family.host(number);
            host.ip(&format!("address add {own}/{length} dev eth0 nodad"))
                .unwrap();
        }
        host.ip("link set eth0 up").unwrap();
        host.harden().unwrap();
        host
    }
}
