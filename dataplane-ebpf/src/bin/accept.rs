//! The program on a pod's own interface. It opens the connections whose SYN a node has answered with a cookie.
//!
//! It is an object of its own, because it needs Linux 6.9 and the loader patches it. It does not link the library,
//! which would bring all the node's maps.

#![no_std]
#![no_main]

use aya_ebpf::Global;
use aya_ebpf::bindings::{
    __sk_buff, BPF_F_CURRENT_NETNS, BPF_F_INGRESS, BPF_TCP_LISTEN, BPF_TCP_TIME_WAIT, TC_ACT_SHOT,
    TC_ACT_UNSPEC, bpf_sock, tcp_sock,
};
use aya_ebpf::helpers::{
    bpf_ktime_get_tai_ns, bpf_sk_release, bpf_skc_lookup_tcp, bpf_skc_to_tcp_sock,
};
use aya_ebpf::macros::{classifier, map};
use aya_ebpf::maps::PerCpuArray;
use aya_ebpf::programs::TcContext;
use core::mem;
use fairlead_dataplane_common::cookie::{self, ASSIGN_PLACEHOLDER, Options, Syn, WINDOW_SCALE};
use fairlead_dataplane_common::maps::COUNTERS_MAX;
use fairlead_dataplane_common::{Address, Counter, protocol};

/// The loader sets it.
#[unsafe(no_mangle)]
static COOKIE_KEY: Global<[u64; 2]> = Global::new([0; 2]);

/// The node's own map of that name.
#[map(name = "counters")]
static COUNTERS: PerCpuArray<u64> = PerCpuArray::with_max_entries(COUNTERS_MAX, 0);

/// The offset of the IP header.
const NETWORK: usize = 14;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// The mark of a copy that [`end_time_wait`] has made.
const COPY_MARK: u32 = 0xfa1e_0000;

/// The start of a TCP header, in network order.
#[repr(C)]
#[derive(Clone, Copy)]
struct Tcp {
    ports: [u16; 2],
    sequence: u32,
    acknowledgement: u32,
    data_offset: u8,
    flags: u8,
    window: u16,
}

/// `struct bpf_sock_tuple` of linux/bpf.h, for addresses of `WORDS` words.
#[repr(C)]
struct Tuple<const WORDS: usize> {
    addresses: [[u32; WORDS]; 2],
    ports: [u16; 2],
}

/// `struct bpf_tcp_req_attrs` of include/net/tcp.h.
#[repr(C)]
#[derive(Default)]
struct Attributes {
    timestamps: [u32; 2],
    segment_size: u16,
    own_scale: u8,
    client_scale: u8,
    has_ecn: u8,
    has_scale: u8,
    has_sack: u8,
    has_timestamps: u8,
    reserved: u32,
}

const _: () = assert!(size_of::<Attributes>() == 20);

/// Runs on every packet that the pod receives. The pod's own filters run after it.
#[classifier]
pub fn tc_accept(ctx: TcContext) -> i32 {
    // SAFETY: the context is the program's own.
    let action = match u16::from_be(unsafe { (*ctx.skb.skb).protocol } as u16) {
        0x0800 => receive_v4(&ctx),
        0x86dd => receive_v6(&ctx),
        _ => None,
    };
    action.unwrap_or(TC_ACT_UNSPEC)
}

#[inline(always)]
fn receive_v4(ctx: &TcContext) -> Option<i32> {
    let [first, second, third, source, destination]: [u32; 5] = ctx.load(NETWORK).ok()?;
    let is_plain = first.to_ne_bytes()[0] == 0x45 && u32::from_be(second) & 0x3fff == 0;
    if !is_plain || third.to_ne_bytes()[1] != protocol::TCP {
        return None;
    }
    let client = Address::from_v4_word(source);
    receive(ctx, NETWORK + 20, client, [[source], [destination]])
}

#[inline(always)]
fn receive_v6(ctx: &TcContext) -> Option<i32> {
    if ctx.load::<u8>(NETWORK + 6).ok()? != protocol::TCP {
        return None;
    }
    let addresses: [[u32; 4]; 2] = ctx.load(NETWORK + 8).ok()?;
    receive(
        ctx,
        NETWORK + 40,
        Address {
            words: addresses[0],
        },
        addresses,
    )
}

/// Handles the segment at `transport`. `None` leaves it to the pod's stack.
#[inline(always)]
fn receive<const WORDS: usize>(
    ctx: &TcContext,
    transport: usize,
    client: Address,
    addresses: [[u32; WORDS]; 2],
) -> Option<i32> {
    let tcp: Tcp = ctx.load(transport).ok()?;
    if tcp.flags & (SYN | RST | ACK) != ACK {
        return None;
    }
    let syn = Syn {
        address: client,
        port_be: tcp.ports[0],
        sequence: u32::from_be(tcp.sequence).wrapping_sub(1),
    };
    let cookie = u32::from_be(tcp.acknowledgement).wrapping_sub(1);
    // SAFETY: the helper has no arguments.
    let now = cookie::period(unsafe { bpf_ktime_get_tai_ns() });
    let options = syn.verify(&COOKIE_KEY.load(), now, cookie)?;
    let skb = ctx.skb.skb;
    let mut tuple = Tuple {
        addresses,
        ports: tcp.ports,
    };
    // SAFETY: the context is the program's own, and the tuple has the given size. The socket is used until its release.
    let (state, is_copy) = unsafe {
        let is_copy = (*skb).mark == COPY_MARK;
        if is_copy {
            (*skb).mark = 0;
        }
        let (size, here) = (size_of_val(&tuple) as u32, BPF_F_CURRENT_NETNS as u64);
        let socket = bpf_skc_lookup_tcp(skb.cast(), (&raw mut tuple).cast(), size, here, 0);
        if socket.is_null() {
            return None;
        }
        let state = (*socket).state;
        if state == BPF_TCP_LISTEN {
            // Linux refuses less than 1,220 bytes over IPv6, where every path carries that much.
            let size_min = if WORDS == 1 { 0 } else { 1_220 };
            count(assign(skb, socket, options, size_min));
        }
        bpf_sk_release(socket.cast());
        (state, is_copy)
    };
    (state == BPF_TCP_TIME_WAIT && !is_copy).then(|| end_time_wait(ctx, transport, &tcp))
}

/// Gives the skb a request for `listener`, which the stack then turns into a connection.
///
/// # Safety
/// `skb` is the program's context, and `listener` has not been released.
#[inline(always)]
unsafe fn assign(
    skb: *mut __sk_buff,
    listener: *mut bpf_sock,
    options: Options,
    size_min: u16,
) -> Counter {
    type Assign = unsafe extern "C" fn(*mut __sk_buff, *mut tcp_sock, *mut Attributes, i32) -> i32;
    let scale = options.scale();
    let mut attributes = Attributes {
        segment_size: options.segment_size().max(size_min),
        own_scale: scale.map_or(0, |_| WINDOW_SCALE),
        client_scale: scale.unwrap_or(0),
        has_scale: scale.is_some().into(),
        has_sack: options.has_sack().into(),
        ..Attributes::default()
    };
    // SAFETY: the caller guarantees both pointers. The loader makes the placeholder a function of this type.
    let is_assigned = unsafe {
        let assign = mem::transmute::<usize, Assign>(ASSIGN_PLACEHOLDER as usize);
        let listener = bpf_skc_to_tcp_sock(listener.cast());
        !listener.is_null()
            && assign(
                skb,
                listener,
                &raw mut attributes,
                size_of::<Attributes>() as i32,
            ) == 0
    };
    if is_assigned {
        Counter::CookieAccepted
    } else {
        Counter::CookieRefused
    }
}

/// Removes the TIME-WAIT socket of an earlier connection with the same ports, as the client's SYN would have done.
///
/// A copy of the segment is queued behind it, and the segment itself becomes a SYN with FIN. That ends TIME-WAIT
/// (`tcp_timewait_state_process`), and the listener discards it (`tcp_rcv_state_process`).
#[inline(always)]
fn end_time_wait(ctx: &TcContext, transport: usize, tcp: &Tcp) -> i32 {
    // SAFETY: the context is the program's own.
    let ifindex = unsafe { (*ctx.skb.skb).ifindex };
    let [old, new] =
        [tcp.flags, SYN | FIN].map(|flags| u16::from_ne_bytes([tcp.data_offset, flags]));
    ctx.set_mark(COPY_MARK);
    let done = ctx
        .clone_redirect(ifindex, BPF_F_INGRESS.into())
        .and_then(|()| ctx.l4_csum_replace(transport + 16, old.into(), new.into(), 2))
        .and_then(|()| ctx.store(transport + 12, &new, 0));
    ctx.set_mark(0);
    done.map_or(TC_ACT_SHOT, |()| TC_ACT_UNSPEC)
}

#[inline(always)]
fn count(counter: Counter) {
    if let Some(count) = COUNTERS.get_ptr_mut(counter as u32) {
        // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
        unsafe { *count += 1 }
    }
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// Only a program with a GPL-compatible licence may call a kernel function.
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
