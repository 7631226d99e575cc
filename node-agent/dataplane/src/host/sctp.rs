//! Keeps SCTP's offloads away from the programs. The kernel refuses to encapsulate an SCTP packet
//! that is still to be segmented (`bpf_skb_net_grow` in net/core/filter.c). Pulling its headers damages its first segment.

use std::path::Path;

use crate::kernel::sys;

const SEGMENTATION: &str = "tx-sctp-segmentation";

/// Makes the pod in the calling thread's namespace send single packets with their CRCs.
pub(crate) fn send_whole_from_pod(link: &str) {
    turn_off(link, &[SEGMENTATION, "tx-checksum-sctp"]);
}

/// Makes the node's SCTP sockets send single packets through an uplink or to a pod. TC runs before any
/// segmentation there, so the sockets must not count on GSO. TCP ignores that feature
/// (`sk_setup_caps` in net/core/sock.c).
pub(crate) fn send_whole_through(interface: &str) {
    turn_off(interface, &[SEGMENTATION, "tx-generic-segmentation"]);
}

/// Whether the kernel has loaded SCTP. It does so for the first such socket.
pub(crate) fn is_loaded() -> bool {
    Path::new("/proc/sys/net/sctp").exists()
}

fn turn_off(interface: &str, features: &[&str]) {
    if let Err(error) = sys::turn_features_off(interface, features) {
        tracing::warn!(
            interface,
            %error,
            "large SCTP messages may be lost: turn {} off with `ethtool -K`",
            features.join(" and ")
        );
    }
}
