//! Hands a frame to the kernel as if an interface had received it. No socket can do that.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use super::program;

/// `BPF_PROG_TYPE_SCHED_CLS`.
const TYPE_TC: u32 = 3;

/// A program that is attached nowhere, and redirects the frame of a test run to an interface's ingress.
#[derive(Debug)]
pub(crate) struct Injector(OwnedFd);

impl Injector {
    pub(crate) fn load() -> io::Result<Self> {
        const INSTRUCTIONS: [u64; 4] = [
            // r2 = skb->cb[0]
            0x61 | 0x12 << 8 | 48 << 16,
            // r3 = BPF_F_INGRESS
            0xb7 | 0x03 << 8 | 1 << 32,
            // call bpf_clone_redirect
            0x85 | 13 << 32,
            // exit
            0x95,
        ];
        program::load(TYPE_TC, *b"inject\0\0\0\0\0\0\0\0\0\0", &INSTRUCTIONS).map(Self)
    }

    /// Makes an interface of this thread's namespace receive an Ethernet frame. One without Ethernet receives the IP
    /// packet in it. Returns false if the interface is down or gone.
    pub(crate) fn inject(&self, interface: u32, frame: &[u8]) -> io::Result<bool> {
        // The beginning of `struct __sk_buff`, up to `cb[0]`.
        let mut context = [0; 13];
        context[12] = interface;
        Ok(program::run(self.0.as_fd(), frame, &context)? == 0)
    }
}
