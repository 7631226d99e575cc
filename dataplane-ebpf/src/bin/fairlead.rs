//! A node's programs: one per hook, and those that they reach by tail calls. Each is a thin entry point into the library.

#![no_std]
#![no_main]

use aya_ebpf::macros::{cgroup_sock_addr, classifier, xdp};
use aya_ebpf::programs::{SockAddrContext, TcContext, XdpContext};
use fairlead_dataplane_ebpf::{
    Family, alias, bandwidth, hold, host, ingress, pod_behind, policy, receiver, side, socket,
    tail, uplink, verdict, wireguard,
};

/// Runs on every packet that an uplink receives, before the kernel allocates an skb. `frags` lets
/// drivers split large packets across buffers, so jumbo frames need no slower path.
#[xdp(frags)]
#[inline]
pub fn xdp_ingress(ctx: XdpContext) -> u32 {
    ingress::balance(&ctx)
}

/// Runs on the packets that XDP passed: local delivery, decapsulation and masqueraded replies.
#[classifier]
pub fn tc_uplink_in(ctx: TcContext) -> i32 {
    tail::start_at_uplink(&ctx)
}

/// Runs at an uplink's egress: routes the node's packets to remote pods, and masquerades.
#[classifier]
pub fn tc_uplink_out(ctx: TcContext) -> i32 {
    let next = uplink::send(&ctx).map(|next| side::finish(&ctx, next));
    verdict::of_skb(&ctx, next.map_err(Into::into))
}

/// Runs on the packets that a side interface receives, and continues in `tc_uplink_in`.
#[classifier]
pub fn tc_side_in(ctx: TcContext) -> i32 {
    verdict::of_skb(&ctx, side::receive(&ctx).map_err(Into::into))
}

/// Runs at a side interface's egress, and continues in `tc_uplink_out`.
#[classifier]
pub fn tc_side_out(ctx: TcContext) -> i32 {
    verdict::of_skb(&ctx, side::send(&ctx).map_err(Into::into))
}

/// Runs on every packet that a pod sends, on the host end of its veth.
#[classifier]
pub fn tc_from_pod(ctx: TcContext) -> i32 {
    tail::start_at_pod(&ctx)
}

/// A tail of `tc_uplink_in` and `tc_from_pod`: tracked flows, pods' services and second chances.
#[classifier]
pub fn tc_balance(ctx: TcContext) -> i32 {
    tail::balance(&ctx)
}

/// A tail: nat, and other nodes' packets for a next hop.
#[classifier]
pub fn tc_nat(ctx: TcContext) -> i32 {
    tail::translate(&ctx)
}

/// A tail: the policies of a packet's receiver.
#[classifier]
pub fn tc_admit(ctx: TcContext) -> i32 {
    tail::admit(&ctx)
}

/// A tail: drops, resets and errors about the MTU.
#[classifier]
pub fn tc_refuse(ctx: TcContext) -> i32 {
    tail::refuse(&ctx)
}

/// Has no hook. The agent runs it on each frame that was held for a sleeping service.
#[classifier]
pub fn tc_release(ctx: TcContext) -> i32 {
    hold::release(&ctx)
}

/// Runs on the packets that the host's stack sends to a pod, on the host end of its veth.
#[classifier]
pub fn tc_to_pod(ctx: TcContext) -> i32 {
    receiver::set_to_attached_pod(&ctx);
    let pod = pod_behind(receiver::ifindex(&ctx));
    host::note_foreign_source(&ctx, pod);
    let next = alias::receive(&ctx, pod)
        .and_then(|_| host::send_to_pod(&ctx))
        .and_then(|next| policy::from_host(&ctx, pod, next))
        .map(|next| bandwidth::deliver_from_host(&ctx, pod, next));
    verdict::of_skb(&ctx, next.map_err(Into::into))
}

/// Runs on the packets that leave the queues of a pod with limited bandwidth.
#[classifier]
pub fn tc_from_queue(ctx: TcContext) -> i32 {
    verdict::of_skb(&ctx, Ok(bandwidth::release(&ctx)))
}

/// Runs on the packets that a WireGuard device has decrypted. They have no Ethernet header.
#[classifier]
pub fn tc_decrypted(ctx: TcContext) -> i32 {
    verdict::of_skb(&ctx, wireguard::receive(&ctx).map_err(Into::into))
}

/// `connect(2)` of IPv4 sockets: replaces a service's address by a backend's.
#[cgroup_sock_addr(connect4)]
pub fn sock_connect4(ctx: SockAddrContext) -> i32 {
    verdict::of_socket(socket::connect(&ctx, Family::V4))
}

/// `connect(2)` of IPv6 sockets.
#[cgroup_sock_addr(connect6)]
pub fn sock_connect6(ctx: SockAddrContext) -> i32 {
    verdict::of_socket(socket::connect(&ctx, Family::V6))
}

/// `sendto(2)` and `sendmsg(2)` of unconnected UDP sockets over IPv4.
#[cgroup_sock_addr(sendmsg4)]
pub fn sock_sendmsg4(ctx: SockAddrContext) -> i32 {
    verdict::of_socket(socket::send(&ctx, Family::V4))
}

/// `sendto(2)` and `sendmsg(2)` of unconnected UDP sockets over IPv6.
#[cgroup_sock_addr(sendmsg6)]
pub fn sock_sendmsg6(ctx: SockAddrContext) -> i32 {
    verdict::of_socket(socket::send(&ctx, Family::V6))
}

/// `recvfrom(2)` and `recvmsg(2)` of IPv4 sockets: reports the service as the sender.
#[cgroup_sock_addr(recvmsg4)]
pub fn sock_recvmsg4(ctx: SockAddrContext) -> i32 {
    socket::show_origin(&ctx, Family::V4)
}

/// `recvfrom(2)` and `recvmsg(2)` of IPv6 sockets.
#[cgroup_sock_addr(recvmsg6)]
pub fn sock_recvmsg6(ctx: SockAddrContext) -> i32 {
    socket::show_origin(&ctx, Family::V6)
}

/// `getpeername(2)` of IPv4 sockets: reports the service as the peer.
#[cgroup_sock_addr(getpeername4)]
pub fn sock_getpeername4(ctx: SockAddrContext) -> i32 {
    socket::show_origin(&ctx, Family::V4)
}

/// `getpeername(2)` of IPv6 sockets.
#[cgroup_sock_addr(getpeername6)]
pub fn sock_getpeername6(ctx: SockAddrContext) -> i32 {
    socket::show_origin(&ctx, Family::V6)
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    // The programs never panic. If one could, the verifier would reject this loop.
    loop {}
}

/// Some helpers require a GPL-compatible licence string, and the kernel's list lacks Apache-2.0.
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
