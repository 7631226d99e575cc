//! Bounds-checked access to a packet's bytes. No other module creates packet pointers.

use aya_ebpf::EbpfContext;
use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::{__sk_buff, TC_ACT_OK, TC_ACT_SHOT, xdp_md};
use aya_ebpf::helpers::{
    bpf_skb_change_head, bpf_skb_change_tail, bpf_skb_load_bytes, bpf_xdp_adjust_tail,
    bpf_xdp_get_buff_len, bpf_xdp_load_bytes,
};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::arch::asm;
use core::hint::cold_path;
use core::mem;
use fairlead_dataplane_common::{CONFIG_PORTS, DropReason, mac};

use crate::header::Ethernet;
use crate::maps::PORTS;
use crate::wire::{OnWire, opaque};
use crate::{config, kernel};

/// Copies the header at `$offset` out of a [`Frame`]. The compiler loads only the fields in use.
///
/// If the packet is too short, the enclosing function returns [`DropReason::Malformed`], or the
/// `else` expression runs. This is a macro because a `Result` overlays the header with the error,
/// which costs instructions in every parse and exceeds the stack limit.
macro_rules! read {
    ($frame:expr, $offset:expr) => {{
        let header = $crate::frame::Frame::aligned_header($frame, $offset)?;
        // SAFETY: the pointer is fresh, in bounds and aligned, and any bytes are a valid header.
        unsafe { *header }
    }};
    ($frame:expr, $offset:expr, else $otherwise:expr) => {
        match $crate::frame::Frame::aligned_header($frame, $offset).ok() {
            // SAFETY: as above.
            Some(header) => unsafe { *header },
            None => $otherwise,
        }
    };
}
pub(crate) use read;

/// A packet that begins with its Ethernet header: an XDP buffer or an skb.
pub trait Frame: EbpfContext {
    /// Whether the program is XDP, so that the packets it passes reach the TC program.
    const IS_XDP: bool;
    /// The action that passes a packet.
    const PASS: u32;
    /// The action for a packet that the program consumed. It does not count as a drop.
    const CONSUMED: u32;

    /// Address of the first byte.
    fn start(&self) -> usize;
    /// Address just past the linear data, the part that programs can access directly.
    fn end(&self) -> usize;
    /// Length of the whole packet in bytes, including non-linear data.
    fn length(&self) -> u32;

    /// Whether the packet has at least `bytes` bytes. Cheaper than [`Self::length`].
    #[inline(always)]
    fn has(&self, bytes: u32) -> bool {
        bytes <= self.length()
    }

    /// The interface that received the packet.
    fn ifindex(&self) -> u32;

    /// Whether a client's packet came in by a [side](crate::side) interface. Other nodes may have no way to that client.
    #[inline(always)]
    fn is_from_side(&self) -> bool {
        false
    }

    /// Sends the packet out through the interface that received it.
    fn send_back(&self) -> u32;

    /// Resizes the packet to `length` linear bytes. Invalidates packet pointers.
    fn resize(&self, length: u32) -> Result<(), DropReason>;

    /// Copies the start of the packet, linear or not, to `buffer`. Returns the number of bytes
    /// copied.
    fn load<const SIZE: usize>(&self, buffer: &mut [u8; SIZE]) -> u32;

    /// A pointer to the header at `offset`, for changes in place and for word-wise access. Prefer
    /// [`read!`] and [`Self::write`]. Fails with [`DropReason::Malformed`] if the packet is
    /// too short.
    ///
    /// Adding or removing headers invalidates the pointer, and the verifier rejects a later use.
    #[inline(always)]
    fn header<T: OnWire>(&self, offset: usize) -> Result<*mut T, DropReason> {
        let start = self.start() + offset;
        if start + mem::size_of::<T>() > self.end() {
            cold_path();
            return Err(DropReason::Malformed);
        }
        Ok(start as *mut T)
    }

    /// Overwrites the header at `offset`. Fails like [`Self::header`].
    #[inline(always)]
    fn write<T: OnWire>(&self, offset: usize, value: T) -> Result<(), DropReason> {
        let header = self.aligned_header::<T>(offset)?;
        // SAFETY: the pointer is fresh, in bounds and aligned.
        unsafe { *header = value };
        Ok(())
    }

    /// Like [`Self::header`], but also rejects a misaligned offset. The compiler removes that check
    /// if it knows that the offset is even.
    #[inline(always)]
    fn aligned_header<T: OnWire>(&self, offset: usize) -> Result<*mut T, DropReason> {
        if offset & (mem::align_of::<T>() - 1) != 0 {
            return Err(DropReason::Malformed);
        }
        self.header(offset)
    }

    /// The frame's EtherType, in network order.
    #[inline(always)]
    fn ethertype(&self) -> Result<u16, DropReason> {
        let ethernet: Ethernet = read!(self, 0);
        Ok(ethernet.ethertype_be)
    }

    /// Overwrites both MAC addresses.
    #[inline(always)]
    fn set_macs(&self, destination: [u8; 6], source: [u8; 6]) -> Result<(), DropReason> {
        let ethernet = self.header(0)?;
        // SAFETY: `header` checked the bounds.
        unsafe { Ethernet::readdress(ethernet, destination, source) };
        Ok(())
    }

    /// Addresses the frame to `mac`. Its old destination becomes its source.
    #[inline(always)]
    fn address_to(&self, mac: [u8; 6]) -> Result<(), DropReason> {
        let ethernet: *mut Ethernet = self.header(0)?;
        // SAFETY: `header` checked the bounds.
        unsafe { Ethernet::readdress(ethernet, mac, (*ethernet).destination) };
        Ok(())
    }

    /// Addresses the frame back to its sender.
    #[inline(always)]
    fn swap_macs(&self) -> Result<(), DropReason> {
        let ethernet: Ethernet = read!(self, 0);
        self.address_to(ethernet.source)
    }
}

/// Loads a packet pointer from the 32-bit field at byte `$offset` of the context `$ctx`.
///
/// The kernel rewrites this load to yield a 64-bit pointer. The compiler sees a 32-bit integer and
/// may spill it as one, which the verifier (seen with 6.18) rejects: "invalid size of register
/// spill". Assembly makes the result a full register.
macro_rules! packet_pointer {
    ($ctx:expr, $offset:literal) => {{
        let pointer: usize;
        // SAFETY: reads a field of the program's own context. Not `nomem`: helpers change it.
        unsafe {
            asm!(
                concat!("{pointer} = *(u32 *)({ctx} + ", $offset, ")"),
                pointer = out(reg) pointer,
                ctx = in(reg) $ctx,
                options(pure, readonly, nostack),
            );
        }
        pointer
    }};
}

impl Frame for XdpContext {
    const IS_XDP: bool = true;
    const PASS: u32 = XDP_PASS;
    const CONSUMED: u32 = XDP_DROP;

    #[inline(always)]
    fn start(&self) -> usize {
        const _: () = assert!(mem::offset_of!(xdp_md, data) == 0);
        packet_pointer!(self.ctx, "0")
    }

    #[inline(always)]
    fn end(&self) -> usize {
        const _: () = assert!(mem::offset_of!(xdp_md, data_end) == 4);
        packet_pointer!(self.ctx, "4")
    }

    #[inline(always)]
    fn length(&self) -> u32 {
        // SAFETY: the context is the program's own.
        unsafe { bpf_xdp_get_buff_len(self.ctx) as u32 }
    }

    #[inline(always)]
    fn has(&self, bytes: u32) -> bool {
        if self.start() + bytes as usize <= self.end() {
            return true;
        }
        cold_path();
        bytes <= self.length()
    }

    #[inline(always)]
    fn ifindex(&self) -> u32 {
        // SAFETY: the context is the program's own.
        uplink_of(unsafe { (*self.ctx).ingress_ifindex })
    }

    #[inline(always)]
    fn send_back(&self) -> u32 {
        XDP_TX
    }

    #[inline(always)]
    fn resize(&self, length: u32) -> Result<(), DropReason> {
        let added = length as i32 - self.length() as i32;
        // SAFETY: the context is the program's own.
        match unsafe { bpf_xdp_adjust_tail(self.ctx, added) } {
            0 => Ok(()),
            _ => Err(DropReason::RewriteFailed),
        }
    }

    #[inline(always)]
    fn load<const SIZE: usize>(&self, buffer: &mut [u8; SIZE]) -> u32 {
        let length = bounded::<SIZE>(self.length());
        // SAFETY: the context is the program's own, and `length` does not exceed the buffer.
        let loaded = unsafe { bpf_xdp_load_bytes(self.ctx, 0, buffer.as_mut_ptr().cast(), length) };
        if loaded == 0 { length } else { 0 }
    }
}

impl Frame for TcContext {
    const IS_XDP: bool = false;
    const PASS: u32 = TC_ACT_OK as u32;
    // TCX does not know `TC_ACT_STOLEN`, and would pass such a packet on to the stack.
    const CONSUMED: u32 = TC_ACT_SHOT as u32;

    #[inline(always)]
    fn start(&self) -> usize {
        const _: () = assert!(mem::offset_of!(__sk_buff, data) == 76);
        packet_pointer!(self.skb.skb, "76")
    }

    #[inline(always)]
    fn end(&self) -> usize {
        const _: () = assert!(mem::offset_of!(__sk_buff, data_end) == 80);
        packet_pointer!(self.skb.skb, "80")
    }

    #[inline(always)]
    fn length(&self) -> u32 {
        self.len()
    }

    #[inline(always)]
    fn ifindex(&self) -> u32 {
        // SAFETY: the context is the program's own.
        unsafe { (*self.skb.skb).ifindex }
    }

    #[inline(always)]
    fn is_from_side(&self) -> bool {
        // SAFETY: the context is the program's own.
        unsafe { (*self.skb.skb).tc_index == FROM_SIDE }
    }

    #[inline(always)]
    fn send_back(&self) -> u32 {
        kernel::redirect(self.ifindex()).bits()
    }

    #[inline(always)]
    fn resize(&self, length: u32) -> Result<(), DropReason> {
        // SAFETY: the context is the program's own.
        if unsafe { bpf_skb_change_tail(self.skb.skb, length, 0) } != 0 {
            return Err(DropReason::RewriteFailed);
        }
        pull(self, length)
    }

    #[inline(always)]
    fn load<const SIZE: usize>(&self, buffer: &mut [u8; SIZE]) -> u32 {
        let length = bounded::<SIZE>(self.len());
        // SAFETY: the context is the program's own, and `length` does not exceed the buffer.
        let loaded = unsafe {
            bpf_skb_load_bytes(self.skb.skb.cast(), 0, buffer.as_mut_ptr().cast(), length)
        };
        if loaded == 0 { length } else { 0 }
    }
}

/// Whether the driver put some of the frame's first `BYTES` outside the linear data.
#[inline(always)]
pub fn is_out_of_reach<const BYTES: usize>(ctx: &XdpContext) -> bool {
    ctx.start() + bounded::<BYTES>(ctx.length()) as usize > ctx.end()
}

/// Clamps `length` between the size of an Ethernet header and `SIZE`. A minimum of 1 would not do:
/// the verifier of Linux 6.1 learns no lower bound from a comparison with zero.
#[inline(always)]
fn bounded<const SIZE: usize>(length: u32) -> u32 {
    // The verifier (seen with 6.18) loses the bound of a 32-bit subregister that is copied before
    // the comparison, so this forces a full register.
    let mut length = opaque(length.into());
    if length > SIZE as u64 {
        length = SIZE as u64;
    }
    if length < size_of::<Ethernet>() as u64 {
        length = size_of::<Ethernet>() as u64;
    }
    length as u32
}

/// Whether another node forwarded the frame by dr. Such a frame is for a local backend and must not
/// be forwarded again.
#[inline(always)]
pub fn is_dr_frame<F: Frame>(frame: &F) -> Result<bool, DropReason> {
    let ethernet: Ethernet = read!(frame, 0);
    Ok(mac::is_node(ethernet.source))
}

/// Whether the frame is a pod's unencapsulated packet from another node. See [`mac::PODS_PREFIX`].
#[inline(always)]
pub fn is_pod_frame<F: Frame>(frame: &F) -> Result<bool, DropReason> {
    let ethernet: Ethernet = read!(frame, 0);
    Ok(mac::pods_of(ethernet.source).is_some())
}

/// The `tc_index` of a packet that came in by a [side](crate::side) interface.
pub const FROM_SIDE: u32 = 0xfa10;
/// The `tc_index` of a pod's packet that must pass the host's connection tracking, and so is not masqueraded at a side.
pub const BY_STACK: u32 = FROM_SIDE + 1;
/// The `tc_index` of a service's request whose backend is the host itself.
pub const FOR_HOST: u32 = FROM_SIDE + 8;
/// The `tc_index` of such a request after [`host::enter`](crate::host::enter) has moved it to another interface.
pub const MOVED: u32 = FROM_SIDE + 9;

/// Whether the packet's `tc_index` is `index`.
#[inline(always)]
pub fn has_index(ctx: &TcContext, index: u32) -> bool {
    // SAFETY: the context is the program's own.
    unsafe { (*ctx.skb.skb).tc_index == index }
}

/// Sets the packet's `tc_index`, and returns the former one.
#[inline(always)]
pub fn replace_index(ctx: &TcContext, index: u32) -> u32 {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    unsafe {
        let former = (*skb).tc_index;
        // The compiler would merge a plain store with one to another field, and the verifier refuses a computed offset.
        (&raw mut (*skb).tc_index).write_volatile(index);
        former
    }
}

/// Marks a packet with [`BY_STACK`], if the program then passes it.
#[inline(always)]
pub fn leave_to_stack(ctx: &TcContext) {
    // SAFETY: the context is the program's own. The kernel copies this field to `tc_index`.
    unsafe { (*ctx.skb.skb).tc_classid = BY_STACK };
}

/// Whether the skb is a GSO packet. Each of its segments gets a copy of the headers.
#[inline(always)]
pub fn is_segmented_later(ctx: &TcContext) -> bool {
    // SAFETY: the context is the program's own.
    unsafe { (*ctx.skb.skb).gso_size != 0 }
}

/// Whether the device is to complete the transport checksum (`CHECKSUM_PARTIAL`), as for senders on
/// the same machine.
///
/// The kernel does not expose this, so the function tries an update. An offloaded field at
/// `checksum` holds only the pseudo header's sum and ignores changes to other data.
#[inline(always)]
pub fn is_checksum_offloaded(ctx: &TcContext, checksum: usize) -> Result<bool, DropReason> {
    let load = || ctx.load::<u16>(checksum);
    let before = load().map_err(|_| DropReason::RewriteFailed)?;
    let replace = |from, to| {
        let replaced = ctx.l4_csum_replace(checksum, from, to, 2);
        replaced.map_err(|_| DropReason::RewriteFailed)
    };
    replace(0, 1)?;
    let after = load().map_err(|_| DropReason::RewriteFailed)?;
    replace(1, 0)?;
    Ok(before == after)
}

/// Makes the first `wanted` bytes linear, or the whole packet if it is shorter. Drivers may leave
/// even headers in page fragments.
#[inline(always)]
pub fn pull(ctx: &TcContext, wanted: u32) -> Result<(), DropReason> {
    if ctx.start() + wanted as usize <= ctx.end() {
        return Ok(());
    }
    let length = ctx.len();
    // A short packet, such as an ACK, is nearly always linear.
    if (ctx.end() - ctx.start()) as u32 == length {
        return Ok(());
    }
    let wanted = if wanted < length { wanted } else { length };
    ctx.pull_data(wanted).map_err(|_| DropReason::Malformed)
}

/// Puts an Ethernet header without addresses in front of an IP packet.
#[inline(always)]
pub fn add_header(ctx: &TcContext) -> Result<(), DropReason> {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    if unsafe { bpf_skb_change_head(skb, size_of::<Ethernet>() as u32, 0) } != 0 {
        return Err(DropReason::EncapsulationFailed);
    }
    let ethernet: *mut Ethernet = ctx.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe { (*ethernet).ethertype_be = (*skb).protocol as u16 };
    Ok(())
}

/// The uplink to which `port` belongs. On a bond, XDP runs on the ports.
#[inline(always)]
fn uplink_of(port: u32) -> u32 {
    match config::get() {
        // SAFETY: the value is one word and is copied at once.
        Ok(config) if config.has(CONFIG_PORTS) => unsafe { PORTS.get(port) }.copied(),
        _ => None,
    }
    .unwrap_or(port)
}

/// Whether an outgoing packet came in by some interface, so that no process of the node sent it.
#[inline(always)]
pub fn is_forwarded(skb: *mut __sk_buff) -> bool {
    // SAFETY: the context is the program's own.
    unsafe { (*skb).ingress_ifindex != 0 }
}
