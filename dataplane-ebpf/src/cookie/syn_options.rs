//! Reads the TCP options of a SYN, and chooses those of its SYN-ACK.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::programs::XdpContext;
use core::mem::offset_of;
use fairlead_dataplane_common::cookie::{Options, WINDOW_SCALE};

use crate::frame::Frame;
use crate::header::{TRANSPORT_V6, Tcp};
use crate::mss::{END, PADDING, SEGMENT_SIZE};
use crate::wire::{OnWire, opaque, word};

const SCALE: u8 = 3;
const SACK_PERMITTED: u8 = 4;
const TIMESTAMPS: u8 = 8;
/// The most options, including padding, that are read. No common stack sends more than nine.
const OPTIONS_MAX: u32 = 10;

/// The first words of options.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Words<const COUNT: usize>([u32; COUNT]);

// SAFETY: the type has alignment 2 and holds only integers.
unsafe impl<const COUNT: usize> OnWire for Words<COUNT> {}

/// The options of the TCP header at `transport`, which has `length` bytes.
#[inline(always)]
pub fn read(ctx: &XdpContext, transport: usize, length: u32) -> Options {
    let usual = read_usual(
        ctx,
        transport + size_of::<Tcp>(),
        length - size_of::<Tcp>() as u32,
    );
    usual.unwrap_or_else(|| Options(read_any(ctx.ctx, transport as u32)))
}

/// The options of a SYN-ACK: the MSS, the window scale and SACK. Padding replaces those that the client did not offer.
#[inline(always)]
pub fn offer(options: Options, segment_size: u16) -> [u32; 3] {
    let if_offered =
        |is_offered, option| u32::from_ne_bytes(if is_offered { option } else { [PADDING; 4] });
    [
        (u32::from_be_bytes([SEGMENT_SIZE, 4, 0, 0]) | u32::from(segment_size)).to_be(),
        if_offered(options.scale().is_some(), [PADDING, SCALE, 3, WINDOW_SCALE]),
        if_offered(options.has_sack(), [PADDING, PADDING, SACK_PERMITTED, 2]),
    ]
}

/// Reads `length` bytes of options without a loop, if they have the layout of Linux, of Windows or of most floods.
#[inline(always)]
fn read_usual(ctx: &XdpContext, offset: usize, length: u32) -> Option<Options> {
    const WINDOWS: u32 = u32::from_ne_bytes([PADDING, PADDING, SACK_PERMITTED, 2]);
    const LINUX: u32 = u32::from_ne_bytes([SACK_PERMITTED, 2, TIMESTAMPS, 10]);
    // SAFETY: `header` checks the bounds.
    let (size, scale) = unsafe {
        match length {
            12 => {
                let words: *mut Words<3> = ctx.header(offset).ok()?;
                (word::<8, _>(words) == WINDOWS)
                    .then_some((word::<0, _>(words), word::<4, _>(words)))?
            }
            20 => {
                let words: *mut Words<5> = ctx.header(offset).ok()?;
                (word::<4, _>(words) == LINUX)
                    .then_some((word::<0, _>(words), word::<16, _>(words)))?
            }
            4 => return with_segment_size(word::<0, _>(ctx.header::<Words<1>>(offset).ok()?)),
            0 => return Some(Options::default()),
            _ => return None,
        }
    };
    let (options, scale) = (with_segment_size(size)?, u32::from_be(scale));
    (scale >> 8 == u32::from_be_bytes([0, PADDING, SCALE, 3]))
        .then_some(options.with_scale(scale as u8).with_sack())
}

/// The options that consist of this word, if it is an MSS.
#[inline(always)]
fn with_segment_size(word_be: u32) -> Option<Options> {
    let word = u32::from_be(word_be);
    (word >> 16 == u32::from_be_bytes([0, 0, SEGMENT_SIZE, 4]))
        .then_some(Options::default().with_segment_size(word as u16))
}

/// The [`Options`] of the TCP header at `transport`. A malformed option ends the list.
#[inline(never)]
#[unsafe(export_name = "cookie_read_options")]
extern "C" fn read_any(ctx: *mut xdp_md, transport: u32) -> u32 {
    let ctx = &XdpContext::new(ctx);
    let mut options = Options::default();
    let [data_offset, _] =
        bytes_at(ctx, transport + offset_of!(Tcp, data_offset) as u32).unwrap_or_default();
    let end = transport + u32::from(data_offset >> 4) * 4;
    let mut offset = transport + size_of::<Tcp>() as u32;
    for _ in 0..OPTIONS_MAX {
        let Some([kind, length]) = bytes_at(ctx, offset) else {
            break;
        };
        let length = if kind == PADDING {
            1
        } else {
            u32::from(length)
        };
        if kind == END || length == 0 || offset + length > end {
            break;
        }
        match (kind, length) {
            (SEGMENT_SIZE, 4) => {
                if let Some(value) = bytes_at(ctx, offset + 2) {
                    options = options.with_segment_size(u16::from_be_bytes(value));
                }
            }
            (SCALE, 3) => {
                if let Some([_, scale]) = bytes_at(ctx, offset + 1) {
                    options = options.with_scale(scale);
                }
            }
            (SACK_PERMITTED, 2) => options = options.with_sack(),
            // Timestamps, Fast Open and all others are declined by leaving them out of the SYN-ACK.
            _ => {}
        }
        offset += length;
    }
    options.0
}

/// Two bytes of a TCP header.
#[inline(always)]
fn bytes_at(ctx: &XdpContext, offset: u32) -> Option<[u8; 2]> {
    const OFFSET_MASK: usize = 0x7f;
    const { assert!(TRANSPORT_V6 + 60 <= OFFSET_MASK) };
    // The verifier checks bounds only for this very sum, so the compiler must not form it again in another order.
    let pointer = opaque((ctx.start() + (offset as usize & OFFSET_MASK)) as u64) as usize;
    // SAFETY: the bounds were just checked.
    (pointer + 2 <= ctx.end()).then(|| unsafe { *(pointer as *const [u8; 2]) })
}
