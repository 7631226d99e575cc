//! Derives the forwarding mode that the programs use for a backend.

use std::borrow::Cow;

use fairlead_dataplane_common::{NODE_SERVER, NodeEntry, SERVICE_ALL_TRACKED, SERVICE_DATAGRAMS};
use fairlead_plan::probing::Reach;
use fairlead_types::balancing::Forwarding;
use fairlead_views::services::Mode;

/// Returns the mode for a backend on `node` (`None` is this node), and a sentence with the reason.
/// `flags` are the service's `SERVICE_*`.
pub(super) fn choose_mode(
    asked: Forwarding,
    flags: u32,
    node: Option<(&NodeEntry, Reach)>,
) -> (Mode, Cow<'static, str>) {
    let Some((node, reach)) = node else {
        return (Mode::Local, "the backend is on this node".into());
    };
    let is_outside = node.flags & NODE_SERVER != 0;
    let (mode, reason) = match asked {
        Forwarding::Tun => (Mode::Tun, "the service asks for tun"),
        Forwarding::Nat => (Mode::Nat, "the service asks for nat"),
        Forwarding::Auto | Forwarding::Dr if !node.takes_frames() && is_outside => (
            Mode::Tun,
            "the server is not known to be on the same segment",
        ),
        Forwarding::Auto | Forwarding::Dr if !node.takes_frames() => {
            return (Mode::Tun, reach.to_string().into());
        }
        Forwarding::Auto if is_outside => (Mode::Dr, "the server is on the same segment"),
        Forwarding::Auto | Forwarding::Dr if flags & SERVICE_ALL_TRACKED != 0 && !is_outside => (
            Mode::Tun,
            "every flow is tracked, so packets have to name their backend",
        ),
        Forwarding::Auto | Forwarding::Dr if flags & SERVICE_DATAGRAMS != 0 && !is_outside => {
            (Mode::Tun, "datagrams have to name their backend")
        }
        Forwarding::Auto => return (Mode::Dr, reach.to_string().into()),
        Forwarding::Dr if is_outside => (Mode::Dr, "the service asks for dr"),
        Forwarding::Dr => {
            return (Mode::Dr, format!("the service asks for dr; {reach}").into());
        }
    };
    (mode, reason.into())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_a_node_on_the_segment_gets_frames_as_they_are() {
        let address = |last| Ipv4Addr::new(198, 18, 0, last).into();
        let node = |mac| NodeEntry::new(2, address(102), address(101), 1, 1500, mac);
        let resolved = node(Some([2, 0, 0, 0, 0, 2]));
        let adjacent = resolved.with_adjacent(true);
        let mut server = resolved;
        server.flags |= NODE_SERVER;
        let cases = [
            (Forwarding::Auto, Some(adjacent), Mode::Dr),
            (Forwarding::Auto, Some(resolved), Mode::Tun),
            (
                Forwarding::Auto,
                Some(node(None).with_adjacent(true)),
                Mode::Tun,
            ),
            (Forwarding::Auto, Some(server), Mode::Tun),
            (Forwarding::Auto, Some(server.with_adjacent(true)), Mode::Dr),
            (Forwarding::Auto, None, Mode::Local),
            (Forwarding::Dr, Some(adjacent), Mode::Dr),
            (Forwarding::Dr, Some(resolved), Mode::Tun),
            (Forwarding::Tun, Some(adjacent), Mode::Tun),
            (Forwarding::Nat, Some(adjacent), Mode::Nat),
            (Forwarding::Nat, None, Mode::Local),
        ];
        for (asked, node, mode) in cases {
            let node = node.as_ref().map(|node| (node, Reach::Unasked));
            let chosen = choose_mode(asked, 0, node);
            assert_eq!(chosen.0, mode, "{asked}, {node:?}: {}", chosen.1);
        }
        // Another node cannot repeat these picks. A real server does not pick at all.
        for flags in [SERVICE_ALL_TRACKED, SERVICE_DATAGRAMS] {
            let mode = |node: NodeEntry| {
                choose_mode(Forwarding::Dr, flags, Some((&node, Reach::Answered(None)))).0
            };
            assert_eq!(mode(adjacent), Mode::Tun);
            assert_eq!(mode(server.with_adjacent(true)), Mode::Dr);
        }
    }

    #[test]
    fn reason_says_what_probes_have_shown() {
        let address = |last| Ipv4Addr::new(198, 18, 0, last).into();
        let node = NodeEntry::new(2, address(102), address(101), 1, 1500, Some([2; 6]));
        let cases = [
            (
                Reach::Answered(Some(3)),
                true,
                "a probe was answered 3 s ago",
            ),
            (
                Reach::Answered(None),
                true,
                "a probe was answered before the agent restarted",
            ),
            (Reach::Routed, false, "the node is behind a router"),
            (Reach::Unasked, false, "no probe has been answered yet"),
            (
                Reach::Unanswered,
                false,
                "no probe has been answered: the network drops frames that are forwarded by dr",
            ),
        ];
        for (reach, takes_frames, reason) in cases {
            let node = node.with_adjacent(takes_frames);
            let mode = if takes_frames { Mode::Dr } else { Mode::Tun };
            let chosen = choose_mode(Forwarding::Auto, 0, Some((&node, reach)));
            assert_eq!(chosen, (mode, reason.into()));
            let chosen = choose_mode(Forwarding::Dr, 0, Some((&node, reach)));
            assert_eq!(chosen.0, mode, "dr cannot be had by asking for it");
            assert!(chosen.1.ends_with(reason), "{}", chosen.1);
        }
    }
}
