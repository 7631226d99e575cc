//! Balances the packets for VIPs and node ports that XDP left to TC.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::programs::TcContext;

use crate::frame::Frame;
use crate::packed::{Pack, Packed, Refusal};
use crate::parse::{self, Packet};
use crate::pick::{self, Choice, Decision};
use crate::stage::{Next, Stage};
use crate::{config, cookie, forward, guard, lookup, quic, reset, scratch};

/// Picks a backend for the saved flow of an unencapsulated packet, and saves the pick. If the table
/// does not decide, leaves a query for [`Stage::Resolve`].
#[inline(never)]
#[unsafe(export_name = "uplink_pick_backend")]
pub extern "C" fn pick_backend(skb: *mut __sk_buff) -> Packed {
    let ctx = &TcContext::new(skb);
    parse::with_sctp(ctx, 0)
        .map_err(Refusal::from)
        .and_then(|packet| try_pick_backend(ctx, &packet))
        .pack()
}

#[inline(always)]
fn try_pick_backend(ctx: &TcContext, packet: &Packet) -> Result<Next, Refusal> {
    let config = config::get()?;
    let flow = *scratch::current_flow()?;
    let Some(frontend) = lookup::external(config, &flow) else {
        // The host may forward for containers and for a VPN's clients.
        if !ctx.is_from_side() || lookup::is_here(config, &scratch::current_flow()?.destination) {
            guard::check_node::<TcContext>(config, packet)?;
        }
        return Ok(Stage::NoService.into());
    };
    let table = pick::read_table(config, frontend, &flow)?;
    let decision = match table.decide(ctx, config, frontend, packet, &flow)? {
        Decision::Found(_) if ctx.is_from_side() => Decision::Query,
        decision => decision,
    };
    let Decision::Found(found) = decision else {
        pick::prepare_query(ctx, config, frontend, packet, &flow, &table)?;
        if table.has_cookies() {
            cookie::mark_query(ctx);
        }
        if !matches!(decision, Decision::Query) {
            quic::mark_query(ctx, table.service, packet)?;
        }
        return Ok(match decision {
            Decision::Policies => Stage::AdmitNodePort.into(),
            Decision::Query | Decision::Quic | Decision::Found(_) => Stage::Resolve.into(),
        });
    };
    match pick::choose(frontend, &table, found) {
        Choice::Send(pick) => {
            pick::save(config, frontend, &pick)?;
            Ok(Stage::Forward.into())
        }
        Choice::Refuse => {
            reset::prepare(frontend.service())?;
            Ok(Stage::Reset.into())
        }
    }
}

/// Sends the packet to the saved pick. It is separate from [`pick_backend`], because each needs a
/// large stack frame.
#[inline(never)]
#[unsafe(export_name = "uplink_send_to_backend")]
pub extern "C" fn send_to_backend(skb: *mut __sk_buff) -> Packed {
    try_send_to_backend(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_send_to_backend(ctx: &TcContext) -> Result<Next, Refusal> {
    let config = config::get()?;
    let (service_slot, pick) = pick::saved()?;
    parse::of(ctx, 0)
        .and_then(|packet| forward::send_skb(ctx, config, &packet, scratch::current_flow()?, &pick))
        .map_err(|reason| Refusal::of_service(reason, service_slot))
}
