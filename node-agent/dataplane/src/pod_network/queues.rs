//! The veth pair whose two ends hold the [queues](fairlead_dataplane_common::bandwidth) of a limited pod.
//!
//! Both ends are on the host, so a pod cannot change them whatever its capabilities.

use std::io;
use std::os::fd::BorrowedFd;

use fairlead_dataplane_common::bandwidth::{egress_queue, ingress_queue};
use fairlead_types::Bandwidth;

use super::settings::apply_quiet_ipv6;
use super::{Error, Names, PodNetwork};
use crate::hooks::filters::{self, Side};
use crate::kernel::netlink::Link;
use crate::kernel::token_bucket::TokenBucket;

/// The ends are named after the pod's veth.
pub(super) const INGRESS_SUFFIX: &str = "-i";
pub(super) const EGRESS_SUFFIX: &str = "-e";

/// The largest MTU of a veth. A packet from outside may exceed the pod's MTU, and is delivered all the same.
const MTU: u32 = 65_535;
/// An uplink's frames exceed the pods' MTU by at most this: the space for VXLAN and WireGuard over IPv6, and the
/// Ethernet header.
const FRAME_MARGIN_BYTES: u32 = 70 + 95 + 14;

impl PodNetwork {
    /// Creates the queues of the pod behind `veth`, or changes their rates. `program` forwards the packets that leave
    /// them. The queue of a direction without a limit lets everything through.
    pub(crate) async fn set_queues(
        &self,
        (uid, veth): (&str, u32),
        bandwidth: Bandwidth,
        program: BorrowedFd<'_>,
    ) -> Result<(), Error> {
        let [ingress, egress] = &ends(uid, veth);
        let found = self.netlink.link(&ingress.name).await?;
        if found.is_none_or(|found| found.index != ingress.index) {
            // The pod may have had another veth.
            self.remove_queues(uid).await?;
            self.netlink.add_local_veth([ingress, egress]).await?;
        }
        for (end, limit) in [(ingress, bandwidth.ingress), (egress, bandwidth.egress)] {
            let failed = |part, module| {
                move |source: io::Error| match source.raw_os_error() {
                    Some(libc::ENOENT) => Error::Unsupported { part, module },
                    _ => Error::Queue { part, source },
                }
            };
            apply_quiet_ipv6(&end.name, false)?;
            filters::put(end.index, Side::Ingress, program, "tc_from_queue")
                .map_err(failed("eBPF filter", "sch_ingress and cls_bpf"))?;
            let frame_bytes = self.link_mtu() + FRAME_MARGIN_BYTES;
            let done = match limit {
                Some(rate) => TokenBucket::new(rate, frame_bytes).set(end.index),
                None => TokenBucket::remove(end.index),
            };
            done.map_err(failed("qdisc tbf", "sch_tbf"))?;
            self.netlink.raise(end.index, None).await?;
        }
        for end in [ingress, egress] {
            self.netlink.wait_until_running(None, &end.name).await?;
        }
        Ok(())
    }

    /// Removes a pod's queues, if it has any.
    pub(crate) async fn remove_queues(&self, uid: &str) -> Result<(), Error> {
        let name = Names::of(uid).host + INGRESS_SUFFIX;
        if let Some(link) = self.netlink.link(&name).await? {
            self.netlink.delete_link(link.index).await?;
        }
        Ok(())
    }
}

fn ends(uid: &str, veth: u32) -> [Link; 2] {
    let names = Names::of(uid);
    let end = |index, suffix: &str, mac| Link {
        index,
        name: format!("{}{suffix}", names.host),
        mtu: MTU,
        mac,
        ..Link::default()
    };
    // Each end receives the other's packets. With another address, the kernel would mark them as meant for another host.
    [
        end(ingress_queue(veth), INGRESS_SUFFIX, names.host_mac),
        end(egress_queue(veth), EGRESS_SUFFIX, names.pod_mac),
    ]
}
