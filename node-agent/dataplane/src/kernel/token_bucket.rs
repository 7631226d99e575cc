//! The qdisc `tbf`, which delays an interface's packets to a rate: see tc-tbf(8).

use std::collections::HashMap;
use std::io;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcMessage, TcOption};
use rtnetlink::packet_core::{DefaultNla, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE};

use super::requests::Requests;

/// Attributes and a value of linux/pkt_sched.h.
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;
const TC_LINKLAYER_ETHERNET: u8 = 1;

const KIND: &str = "tbf";
/// A bucket's size is a multiple of this, so that a [handle](TokenBucket::handle) can stand for it.
const BURST_STEP_BYTES: u32 = 64;
/// The kernel gives out the higher handles itself. This one stands for 2 MiB and more, which hold any merged packet.
const HANDLE_MAX: u32 = 0x7fff;

/// The bucket holds this long a time of traffic. A timer that is late by less costs no throughput, and a second's
/// traffic exceeds the rate by at most 2 %.
const BURST_MS: u64 = 20;
/// The longest wait in a full queue.
const QUEUE_MS: u64 = 25;
/// At low rates, the queue still takes TCP's initial window of ten segments (RFC 6928).
const QUEUE_FRAMES_MIN: u64 = 16;
/// Bounds the kernel's memory for one queue. It holds 25 ms of 2.7 Gbit/s.
const QUEUE_BYTES_MAX: u64 = 8 << 20;

/// The parameters of one `tbf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TokenBucket {
    bytes_per_second: u64,
    /// The kernel splits a larger merged packet, and drops any other.
    burst_bytes: u32,
    queue_bytes: u32,
}

impl TokenBucket {
    /// Sizes the bucket and the queue for a rate, and for frames of up to `frame_bytes`.
    pub(crate) fn new(bits_per_second: u64, frame_bytes: u32) -> Self {
        let (rate, frame) = (bits_per_second / 8, u64::from(frame_bytes));
        let burst = (rate * BURST_MS / 1_000).max(2 * frame);
        let queue = (rate * QUEUE_MS / 1_000).max(QUEUE_FRAMES_MIN * frame);
        Self {
            bytes_per_second: rate,
            burst_bytes: (burst.min(1 << 30) as u32).next_multiple_of(BURST_STEP_BYTES),
            queue_bytes: queue.min(QUEUE_BYTES_MAX) as u32,
        }
    }

    /// With the same handle, the kernel changes a qdisc in place and keeps its packets. A merged packet that exceeds the
    /// new bucket would then block the queue for ever. So each size has a handle of its own, and starts with an empty queue.
    fn handle(self) -> TcHandle {
        let major = (self.burst_bytes / BURST_STEP_BYTES).min(HANDLE_MAX);
        TcHandle::new(major as u16, 0)
    }

    /// Makes it the root qdisc of an interface. Fails with `ENOENT` if the kernel has no `tbf`.
    pub(crate) fn set(self, ifindex: u32) -> io::Result<()> {
        let short_rate = u32::try_from(self.bytes_per_second).unwrap_or(u32::MAX);
        // `struct tc_tbf_qopt`: the rate and the peak rate as `struct tc_ratespec`, then the queue's limit, and two
        // sizes in ticks that `TCA_TBF_BURST` replaces.
        let mut parameters = vec![0; 36];
        parameters[1] = TC_LINKLAYER_ETHERNET;
        parameters[8..12].copy_from_slice(&short_rate.to_ne_bytes());
        parameters[24..28].copy_from_slice(&self.queue_bytes.to_ne_bytes());
        let options = [
            (TCA_TBF_PARMS, parameters),
            (TCA_TBF_RATE64, self.bytes_per_second.to_ne_bytes().to_vec()),
            (TCA_TBF_BURST, self.burst_bytes.to_ne_bytes().to_vec()),
        ];
        let options = options.map(|(kind, value)| TcOption::Other(DefaultNla::new(kind, value)));
        let mut message = root(ifindex);
        message.header.handle = self.handle();
        message.attributes = vec![
            TcAttribute::Kind(KIND.to_owned()),
            TcAttribute::Options(options.into()),
        ];
        let request = RouteNetlinkMessage::NewQdisc(message);
        Requests::open()?.ask(request, NLM_F_CREATE | NLM_F_REPLACE)?;
        Ok(())
    }

    /// Removes an interface's root qdisc, if it has one.
    pub(crate) fn remove(ifindex: u32) -> io::Result<()> {
        let request = RouteNetlinkMessage::DelQdisc(root(ifindex));
        match Requests::open()?.ask(request, 0) {
            Err(error) if error.raw_os_error() != Some(libc::ENOENT) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// The packets that each `tbf` has dropped, by interface.
pub(crate) fn drops() -> io::Result<HashMap<u32, u32>> {
    let request = RouteNetlinkMessage::GetQdisc(TcMessage::default());
    let (kind, mut drops) = (TcAttribute::Kind(KIND.to_owned()), HashMap::new());
    for reply in Requests::open()?.ask(request, NLM_F_DUMP)? {
        if let RouteNetlinkMessage::NewQdisc(qdisc) = reply
            && qdisc.attributes.contains(&kind)
        {
            for attribute in &qdisc.attributes {
                if let TcAttribute::Stats(stats) = attribute {
                    drops.insert(qdisc.header.index.cast_unsigned(), stats.drops);
                }
            }
        }
    }
    Ok(drops)
}

fn root(ifindex: u32) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex.cast_signed());
    message.header.parent = TcHandle::ROOT;
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_and_queue_follow_the_rate_within_bounds() {
        for (bits_per_second, frame_bytes, expected) in [
            (1_000, 1_500, (3_008, 24_000)),
            (1_000_000, 9_000, (18_048, 144_000)),
            (100_000_000, 1_500, (250_048, 312_500)),
            (1_000_000_000_000_000, 1_500, (1 << 30, 8 << 20)),
        ] {
            let bucket = TokenBucket::new(bits_per_second, frame_bytes);
            assert_eq!((bucket.burst_bytes, bucket.queue_bytes), expected);
        }
    }
}
