//! Runs packets in contexts other than the kernel's default for test runs. In some of them, the kernel refuses a
//! program's helper calls.

use crate::{Outcome, World};

/// Bytes of metadata before a frame; more than 32 needs Linux 6.8. Drivers leave 256 bytes of headroom
/// (`XDP_PACKET_HEADROOM`) and the kernel takes 40 (`struct xdp_frame`), so eight stay free.
const METADATA: usize = 208;
/// `sizeof(struct xdp_md)` of linux/bpf.h.
const XDP_MD: usize = 24;
/// `offsetofend(struct __sk_buff, gso_size)` of linux/bpf.h, whose last field this is.
const SK_BUFF: usize = 180;
/// `offsetof(struct __sk_buff, ingress_ifindex)`.
const INGRESS_IFINDEX: usize = 36;
/// `offsetof(struct __sk_buff, mark)`.
const MARK: usize = 8;
/// `offsetof(struct __sk_buff, ifindex)`.
const IFINDEX: usize = 40;
/// The payload of each segment, in bytes.
const GSO_SIZE: u32 = 1_000;

impl World {
    /// Runs an XDP program on a frame whose headroom is filled with the driver's metadata, so no header can be added
    /// (`bpf_xdp_adjust_head` of net/core/filter.c).
    pub fn run_without_headroom(&mut self, program: &'static str, frame: &[u8]) -> Outcome {
        let data = [&[0; METADATA], frame].concat();
        let mut context = [0; XDP_MD];
        context[..4].copy_from_slice(&(METADATA as u32).to_ne_bytes());
        context[4..8].copy_from_slice(&(data.len() as u32).to_ne_bytes());
        let mut outcome = self.run_in(Some(&context), program, &data);
        outcome.frame.drain(..METADATA);
        outcome
    }

    /// Runs an XDP program on a multi-buffer frame whose first buffer holds only `reached` bytes. Needs Linux 6.18.
    pub fn run_scattered(&mut self, reached: u32, program: &'static str, frame: &[u8]) -> Outcome {
        let mut context = [0; XDP_MD];
        context[4..8].copy_from_slice(&reached.to_ne_bytes());
        self.run_in(Some(&context), program, frame)
    }

    /// Runs a TC program on a packet that the kernel has merged from segments with `size` bytes of data.
    pub fn run_merged(&mut self, size: u32, program: &'static str, frame: &[u8]) -> Outcome {
        let mut context = [0; SK_BUFF];
        context[SK_BUFF - 4..].copy_from_slice(&size.to_ne_bytes());
        self.run_in(Some(&context), program, frame)
    }

    /// Runs a TC program on a packet that arrives on `interface`.
    pub fn run_from(&mut self, interface: u32, program: &'static str, frame: &[u8]) -> Outcome {
        let mut context = [0; SK_BUFF];
        context[IFINDEX..IFINDEX + 4].copy_from_slice(&interface.to_ne_bytes());
        self.run_in(Some(&context), program, frame)
    }

    /// Runs a TC program on an outgoing packet that came in by some interface.
    pub fn run_forwarded(&mut self, program: &'static str, frame: &[u8]) -> Outcome {
        let mut context = [0; SK_BUFF];
        context[INGRESS_IFINDEX..][..4].copy_from_slice(&7_u32.to_ne_bytes());
        self.run_in(Some(&context), program, frame)
    }

    /// Runs a TC program on a packet whose skb has this mark.
    pub fn run_marked(&mut self, mark: u32, program: &'static str, frame: &[u8]) -> Outcome {
        let mut context = [0; SK_BUFF];
        context[MARK..MARK + 4].copy_from_slice(&mark.to_ne_bytes());
        self.run_in(Some(&context), program, frame)
    }

    /// Runs a TC program on a GSO packet for which the kernel refuses to add or remove headers
    /// (`bpf_skb_adjust_room` of net/core/filter.c).
    pub fn run_segmented(&mut self, program: &'static str, frame: &[u8]) -> Outcome {
        self.run_merged(GSO_SIZE, program, frame)
    }
}
