//! VLAN tags (IEEE 802.1Q, 802.1ad), off the fast path. The programs remove tags before parsing and
//! restore them afterwards, so other modules see untagged frames.
//!
//! In XDP, tags are part of the frame. Before TC, the kernel moves the outer tag to the skb's
//! metadata, where it stays if the packet is forwarded. An inner tag remains in the frame.

use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::helpers::{bpf_skb_vlan_pop, bpf_skb_vlan_push, bpf_xdp_adjust_head};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::mem;
use fairlead_dataplane_common::{ClientPath, DropReason};

use crate::frame::{Frame, read};
use crate::header::{ETHERTYPE_SERVICE_VLAN_BE, ETHERTYPE_VLAN_BE, NETWORK};
use crate::stage::Next;
use crate::wire::OnWire;

/// Offset of a frame's EtherType, and of its first tag if it has one.
const ETHERTYPE: usize = NETWORK - 2;
/// The id's bits in a VLAN tag.
pub const VLAN_ID: u32 = 0xfff;

/// Both addresses of a frame.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Macs([u16; 6]);

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for Macs {}

/// A tag, with the EtherType that announces it.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Tag(u32);

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for Tag {}

const TAG: usize = mem::size_of::<Tag>();

/// The EtherType behind the tags.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct EtherType(u16);

// SAFETY: an integer of alignment 2.
unsafe impl OnWire for EtherType {}

/// The tags that were removed from a frame: the outer in the low half, the inner or zero in the
/// high half. They fit one register, so an untagged frame costs only a zero.
#[repr(transparent)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tags(u64);

impl Tags {
    /// The frame has no tags.
    pub const NONE: Self = Self(0);

    /// The tags of an skb from which `outer` was popped.
    #[inline(always)]
    pub fn of_skb(ctx: &TcContext, outer: Outer) -> Self {
        // SAFETY: the context is the program's own.
        let skb = unsafe { &*ctx.skb.skb };
        let beside = if skb.vlan_present != 0 {
            u64::from(word(skb.vlan_proto as u16, skb.vlan_tci as u16))
        } else {
            0
        };
        if outer == Outer::NONE {
            return Self(beside);
        }
        Self(beside << 32 | u64::from(word((outer.0 >> 16) as u16, outer.0 as u16)))
    }

    /// The tags of a client's recorded location.
    #[inline(always)]
    pub fn of_client_path(client_path: &ClientPath) -> Self {
        let inner = match client_path.inner_tag {
            0 => 0,
            tag => u64::from(word(ETHERTYPE_VLAN_BE, u16::from_be(tag))),
        };
        Self(inner << 32 | u64::from(client_path.tag))
    }

    /// The values for [`ClientPath::tag`] and [`ClientPath::inner_tag`].
    #[inline(always)]
    pub fn to_client_path(self) -> (u32, u16) {
        (self.0 as u32, (self.0 >> 48) as u16)
    }

    /// Pushes the tags onto an untagged skb.
    #[inline(always)]
    pub fn put_on(self, ctx: &TcContext) -> bool {
        let (outer, inner) = (self.0 as u32, (self.0 >> 32) as u32);
        (inner == 0 || put_one(ctx, inner)) && (outer == 0 || put_one(ctx, outer))
    }
}

/// Encodes a tag as on the wire, from its EtherType and its control information in host order.
#[inline(always)]
const fn word(ethertype_be: u16, tag: u16) -> u32 {
    ethertype_be as u32 | (tag.to_be() as u32) << 16
}

#[inline(always)]
fn put_one(ctx: &TcContext, tag: u32) -> bool {
    let control = u16::from_be((tag >> 16) as u16);
    // SAFETY: the context is the program's own.
    unsafe { bpf_skb_vlan_push(ctx.skb.skb, tag as u16, control) == 0 }
}

/// Whether an EtherType announces a tag.
#[inline(always)]
pub fn is_tag(ethertype_be: u16) -> bool {
    ethertype_be == ETHERTYPE_VLAN_BE || ethertype_be == ETHERTYPE_SERVICE_VLAN_BE
}

/// Removes up to two tags from a tagged frame. Invalidates packet pointers. A third tag counts as
/// an unknown EtherType, so the frame passes. A frame that ends within its tags stays unchanged.
#[inline(never)]
pub fn strip(ctx: *mut xdp_md) -> Tags {
    try_strip(&XdpContext::new(ctx)).unwrap_or(Tags::NONE)
}

#[inline(always)]
fn try_strip(ctx: &XdpContext) -> Result<Tags, DropReason> {
    let macs: Macs = read!(ctx, 0);
    let outer: Tag = read!(ctx, ETHERTYPE);
    let next: EtherType = read!(ctx, ETHERTYPE + TAG);
    let Some(inner) = inner(ctx, next) else {
        ctx.write(TAG, macs)?;
        return removed(ctx, TAG, u64::from(outer.0));
    };
    ctx.write(2 * TAG, macs)?;
    removed(ctx, 2 * TAG, u64::from(inner.0) << 32 | u64::from(outer.0))
}

/// The second tag, if the frame has a complete one.
#[inline(always)]
fn inner(ctx: &XdpContext, next: EtherType) -> Option<Tag> {
    if !is_tag(next.0) {
        return None;
    }
    let _behind: *mut EtherType = ctx.header(ETHERTYPE + 2 * TAG).ok()?;
    let inner: Tag = read!(ctx, ETHERTYPE + TAG, else return None);
    Some(inner)
}

#[inline(always)]
fn removed(ctx: &XdpContext, bytes: usize, tags: u64) -> Result<Tags, DropReason> {
    // SAFETY: the context is the program's own. The caller checked that 14 bytes remain.
    if unsafe { bpf_xdp_adjust_head(ctx.ctx, bytes as i32) } != 0 {
        return Err(DropReason::RewriteFailed);
    }
    Ok(Tags(tags))
}

/// Puts tags back between a frame's addresses and its EtherType.
#[inline(never)]
pub fn restore(ctx: *mut xdp_md, tags: Tags) -> bool {
    try_restore(&XdpContext::new(ctx), tags).is_ok()
}

#[inline(always)]
fn try_restore(ctx: &XdpContext, tags: Tags) -> Result<(), DropReason> {
    let (outer, inner) = (tags.0 as u32, (tags.0 >> 32) as u32);
    let macs: Macs = read!(ctx, 0);
    let bytes = if inner == 0 { TAG } else { 2 * TAG };
    // SAFETY: the context is the program's own.
    if unsafe { bpf_xdp_adjust_head(ctx.ctx, -(bytes as i32)) } != 0 {
        return Err(DropReason::RewriteFailed);
    }
    ctx.write(0, macs)?;
    ctx.write(ETHERTYPE, Tag(outer))?;
    if inner != 0 {
        ctx.write(ETHERTYPE + TAG, Tag(inner))?;
    }
    Ok(())
}

/// The outer tag of a packet that had two, as [`push`] takes it.
#[repr(transparent)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Outer(u64);

impl Outer {
    /// The packet has no tag in its bytes.
    pub const NONE: Self = Self(0);
    /// Marks a present tag. It lies above the tag and its EtherType.
    const IS_SOME: u64 = 1 << 32;

    /// The form in which a global function takes the value.
    #[inline(always)]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// The inverse of [`Self::number`].
    #[inline(always)]
    pub const fn of_number(number: u64) -> Self {
        Self(number)
    }
}

/// Pops and returns the outer tag. The inner tag moves from the frame to the skb's metadata.
/// Invalidates packet pointers.
#[inline(never)]
pub fn pop(skb: *mut __sk_buff) -> Outer {
    let ctx = TcContext::new(skb);
    // SAFETY: the context is the program's own.
    let (is_beside, ethertype_be, tag) =
        unsafe { ((*skb).vlan_present, (*skb).vlan_proto, (*skb).vlan_tci) };
    let (ethertype_be, tag) = if is_beside != 0 {
        (ethertype_be as u16, tag as u16)
    } else {
        let Tag(first) = read!(&ctx, ETHERTYPE, else return Outer::NONE);
        (first as u16, u16::from_be((first >> 16) as u16))
    };
    // SAFETY: the context is the program's own.
    if unsafe { bpf_skb_vlan_pop(skb) } != 0 {
        return Outer::NONE;
    }
    Outer(Outer::IS_SOME | u64::from(ethertype_be) << 16 | u64::from(tag))
}

/// Fails if the tag in the skb's metadata has the id 0, and the frame has a further one. The stack would remove such tags
/// without running a program again, and take a packet that none has checked.
#[inline(always)]
pub fn refuse_hidden(ctx: &TcContext) -> Result<(), DropReason> {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    let is_ignored = unsafe { (*skb).vlan_present != 0 && (*skb).vlan_tci & VLAN_ID == 0 };
    if is_ignored && is_tag(ctx.ethertype()?) {
        return Err(DropReason::Malformed);
    }
    Ok(())
}

/// Restores the outer tag, unless delivery has removed the inner tag too.
#[inline(never)]
pub fn push(skb: *mut __sk_buff, outer: Outer, next: Next) -> bool {
    // SAFETY: the context is the program's own.
    let keeps_tags = next == Next::PASS || unsafe { (*skb).vlan_present } != 0;
    let (ethertype_be, tag) = ((outer.0 >> 16) as u16, outer.0 as u16);
    // SAFETY: as above.
    !keeps_tags || unsafe { bpf_skb_vlan_push(skb, ethertype_be, tag) } == 0
}

/// Removes the tag from a packet whose receiver is not on the VLAN.
#[inline(always)]
pub fn discard(ctx: &TcContext) -> Result<(), DropReason> {
    let skb = ctx.skb.skb;
    // SAFETY: the context is the program's own.
    if unsafe { (*skb).vlan_present != 0 && bpf_skb_vlan_pop(skb) != 0 } {
        return Err(DropReason::RewriteFailed);
    }
    Ok(())
}
