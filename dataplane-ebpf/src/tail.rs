//! Tail calls: `tc_uplink_in` and `tc_from_pod` leave their rarer stages to four other programs.
//!
//! The kernel limits the maps that one program may use, and each [`Tail`] has a limit of its own. A
//! tail call never returns. So each of these programs ends in [`leave`], which completes the packet
//! or hands it on.

#[cfg(target_arch = "bpf")]
use core::arch::asm;

use aya_ebpf::bindings::TC_ACT_SHOT;
use aya_ebpf::macros::map;
use aya_ebpf::maps::ProgramArray;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::{DropReason, Tail};

use crate::packed::{Pack, Packed, Refusal, Unpack};
use crate::scratch::handover::{Handover, Origin};
use crate::stage::{Next, Stage, UNEXPECTED_STAGE};
use crate::vlan::{self, Outer};
use crate::{
    hold, hop, nat, observe, pod, policy, replication, reset, scratch, shortcut, snat, too_big,
    uplink, verdict,
};

/// The helper `bpf_tail_call`, in `enum bpf_func_id` of linux/bpf.h.
#[cfg(target_arch = "bpf")]
const TAIL_CALL: u32 = 12;

/// The programs, by [`Tail`]. The loader fills it.
#[map(name = "tails")]
static TAILS: ProgramArray =
    ProgramArray::with_max_entries((Tail::ALL.len() + Tail::OF_SIDES.len()) as u32, 0);

/// `tc_uplink_in`.
#[inline(always)]
pub fn start_at_uplink(ctx: &TcContext) -> i32 {
    let mut origin = Origin {
        outer: Outer::NONE,
        is_pod: false,
    };
    let result = uplink::receive(ctx, &mut origin.outer);
    leave(ctx, origin, result)
}

/// `tc_from_pod`.
#[inline(always)]
pub fn start_at_pod(ctx: &TcContext) -> i32 {
    let origin = Origin {
        outer: Outer::NONE,
        is_pod: true,
    };
    observe::leaving(ctx);
    leave(ctx, origin, pod::send(ctx).map_err(Into::into))
}

/// [`Tail::Balance`].
#[inline(always)]
pub fn balance(ctx: &TcContext) -> i32 {
    let Some(Handover { result, origin }) = handover() else {
        return TC_ACT_SHOT;
    };
    let result = if origin.is_pod {
        pod::send_to_service(ctx, stage(*result))
    } else {
        uplink::track(ctx, stage(*result))
    };
    leave(ctx, *origin, result)
}

/// [`Tail::Nat`].
#[inline(always)]
pub fn translate(ctx: &TcContext) -> i32 {
    let Some(Handover { result, origin }) = handover() else {
        return TC_ACT_SHOT;
    };
    let result = try_translate(ctx, stage(*result), &mut origin.outer);
    leave(ctx, *origin, result.map_err(Into::into))
}

/// Clears `outer` if nat has set the packet's VLAN tags. A pod's packet comes here only for
/// [`Stage::NatRequest`], which never passes it to the host's stack.
#[inline(always)]
fn try_translate(ctx: &TcContext, next: Next, outer: &mut Outer) -> Result<Next, DropReason> {
    let skb = ctx.skb.skb;
    let next = match next.stage()? {
        Stage::NextHop => hop::forward(skb, true)?,
        Stage::NatRequest => match nat::send_skb(skb, *outer)? {
            next if next.is(Stage::TooBig) => next,
            next => {
                *outer = Outer::NONE;
                next
            }
        },
        Stage::NatReply => match nat::reply_skb(skb)? {
            next if next.is(Stage::SnatReply) => snat::translate_reply(skb).unpack_skb()?,
            Next::PASS => Next::PASS,
            next => {
                *outer = Outer::NONE;
                next
            }
        },
        _ => return Err(UNEXPECTED_STAGE),
    };
    policy::admit_or_defer_from_uplink(ctx, next)
}

/// [`Tail::Admit`].
#[inline(always)]
pub fn admit(ctx: &TcContext) -> i32 {
    let Some(Handover { result, origin }) = handover() else {
        return TC_ACT_SHOT;
    };
    let result = if stage(*result).is(Stage::AdmitNode) {
        policy::admit_to_node(ctx)
    } else if stage(*result).is(Stage::AdmitNodePort) {
        policy::admit_to_node_port(ctx)
    } else if stage(*result).is(Stage::AdmitBackend) {
        policy::admit_backend(ctx)
    } else {
        policy::admit(ctx, true).inspect(|_| {
            // `tc_from_pod` runs `AdmitFlow` itself, so this packet came from another node.
            if stage(*result).is(Stage::AdmitFlow) {
                shortcut::record_node_to_pod(ctx.skb.skb);
            }
        })
    };
    leave(ctx, *origin, result.map_err(Into::into))
}

/// [`Tail::Refuse`].
#[inline(always)]
pub fn refuse(ctx: &TcContext) -> i32 {
    let Some(Handover { result, origin }) = handover() else {
        return TC_ACT_SHOT;
    };
    let skb = ctx.skb.skb;
    let answered = result.unpack_skb_refusal().and_then(|next| {
        let answered = match next.stage()? {
            Stage::TooBig => too_big::send_skb(skb, next.argument()),
            Stage::Reset => match hold::keep(skb, origin.outer.number()).unpack_skb_refusal()? {
                next if next.is(Stage::Reset) => reset::send_skb(skb, false),
                held => return Ok(held),
            },
            Stage::ResetByRoute => reset::send_skb(skb, true),
            _ => return Err(UNEXPECTED_STAGE.into()),
        };
        complete(ctx, *origin, answered.unpack_skb_refusal()?)
    });
    verdict::of_skb(ctx, answered)
}

/// Ends a program. Returns the action if no stage is left. Otherwise continues in the program that
/// runs the next stage or drops the packet.
#[inline(always)]
fn leave(ctx: &TcContext, origin: Origin, result: Result<Next, Refusal>) -> i32 {
    let result = match result {
        Ok(next) if next.is(Stage::Done) => match complete(ctx, origin, next) {
            Ok(action) => return action.bits() as i32,
            refused => refused,
        },
        pending => pending,
    };
    let Some(handover) = handover() else {
        return TC_ACT_SHOT;
    };
    *handover = Handover {
        result: result.pack(),
        origin,
    };
    match result.and_then(|next| Ok(next.stage()?)) {
        Ok(stage) => call_for(ctx, stage),
        Err(_) => call::<{ Tail::Refuse as u32 }>(ctx),
    }
    // A tail call returns only if the loader has not filled `tails`.
    TC_ACT_SHOT
}

/// Guards the ports of volumes, restores the VLAN tag of a packet whose action is known, and reports it to observers.
#[inline(always)]
fn complete(ctx: &TcContext, origin: Origin, action: Next) -> Result<Next, Refusal> {
    let action = match action {
        Next::PASS => replication::accept(ctx, origin.is_pod)?,
        other => other,
    };
    if origin.outer != Outer::NONE && !vlan::push(ctx.skb.skb, origin.outer, action) {
        return Err(DropReason::RewriteFailed.into());
    }
    if origin.is_pod {
        observe::left();
    } else {
        observe::arrived(ctx, action);
    }
    Ok(action)
}

/// Continues in the program that runs `stage`.
#[inline(always)]
fn call_for(ctx: &TcContext, stage: Stage) {
    match stage {
        Stage::Resolve
        | Stage::PodService
        | Stage::NodeService
        | Stage::Hairpin
        | Stage::PickForPolicy
        | Stage::PodForward
        | Stage::UnknownConnection
        | Stage::BackendGone
        | Stage::Offered
        | Stage::BackendUnknown
        | Stage::Declined
        | Stage::Undeliverable
        | Stage::ResumeSearch => call::<{ Tail::Balance as u32 }>(ctx),
        Stage::NatRequest | Stage::NatReply | Stage::NextHop => call::<{ Tail::Nat as u32 }>(ctx),
        Stage::Admit
        | Stage::AdmitFlow
        | Stage::AdmitNode
        | Stage::AdmitNodePort
        | Stage::AdmitBackend => call::<{ Tail::Admit as u32 }>(ctx),
        Stage::TooBig | Stage::Reset | Stage::ResetByRoute => call::<{ Tail::Refuse as u32 }>(ctx),
        // These run in the program that names them. If one remains, it is an `UNEXPECTED_STAGE`.
        Stage::Done
        | Stage::StripForeign
        | Stage::FindFlow
        | Stage::PodToNode
        | Stage::StripOptions
        | Stage::Balance
        | Stage::NoService
        | Stage::Forward
        | Stage::Deliver
        | Stage::DeliverFinal
        | Stage::DeliverError
        | Stage::SnatReply
        | Stage::GatewayReply
        | Stage::Echo
        | Stage::Discovery
        | Stage::Gateway
        | Stage::ReplyFragment
        | Stage::ReplyError
        | Stage::Reroute
        | Stage::NodePortReply
        | Stage::TurnRound
        | Stage::HairpinReply
        | Stage::LeaveVpc
        | Stage::ToHost
        | Stage::ToStack
        | Stage::Masquerade
        | Stage::ToUplink => call::<{ Tail::Refuse as u32 }>(ctx),
    }
}

/// Continues in the program at `INDEX` of `tails`.
///
/// The kernel compiles a tail call to a direct jump only if its index is a constant. The compiler
/// would merge plain calls with different indexes into one, so the instructions are written out.
#[inline(always)]
pub(crate) fn call<const INDEX: u32>(ctx: &TcContext) {
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: no caller holds a value that must be dropped.
    unsafe {
        TAILS.tail_call(ctx, INDEX);
    }
    #[cfg(target_arch = "bpf")]
    // SAFETY: as above. The helper takes the context, the map and the index, and clobbers r0 to r5.
    unsafe {
        asm!(
            "r3 = {index}",
            "call {helper}",
            index = const INDEX,
            helper = const TAIL_CALL,
            out("r0") _,
            inout("r1") ctx.skb.skb => _,
            inout("r2") &raw const TAILS => _,
            out("r3") _,
            out("r4") _,
            out("r5") _,
        );
    }
}

/// The stage in a [`Handover::result`] that holds no drop reason.
#[inline(always)]
fn stage(result: Packed) -> Next {
    Next::from_bits(result as u32)
}

/// This CPU's handover.
#[inline(always)]
fn handover() -> Option<&'static mut Handover> {
    let scratch = scratch::get()?;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    Some(unsafe { &mut (*scratch).handover })
}
