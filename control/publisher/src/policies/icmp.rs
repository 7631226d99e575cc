//! ICMP in the rules that nodes get.
//!
//! An older agent would compare a type with a ping's identifier. So a rule with types travels as the `exact` rule of a
//! stricter one, which is all that such an agent reads.

use fairlead_api::traffic_policy::Icmp;
use fairlead_proto_node::{PolicyRule, PortRange, RuleAction};

const ICMP: i32 = 1;
const ICMPV6: i32 = 58;

/// Messages as ports: 256 * type + code.
pub(super) fn range(icmp: Icmp) -> PortRange {
    let port = |code: u8| {
        let code = u32::from(icmp.code.unwrap_or(code));
        icmp.kind.map_or(0, |kind| 256 * u32::from(kind) + code)
    };
    PortRange {
        protocol: if icmp.is_v6 { ICMPV6 } else { ICMP },
        first: port(0),
        last: port(u8::MAX),
    }
}

/// The protocol and the port of a ping, if flow history has this name for ICMP.
pub(crate) fn ping(protocol_name: &str) -> Option<(i32, u16)> {
    match protocol_name {
        "ICMP" => Some((ICMP, 256 * 8)),
        "ICMPv6" => Some((ICMPV6, 256 * 128)),
        _ => None,
    }
}

/// Makes `rules` safe for agents of every release.
pub(super) fn wrap_types(rules: &mut Vec<PolicyRule>) {
    let is_typed = |range: &PortRange| matches!(range.protocol, ICMP | ICMPV6) && range.first != 0;
    for mut rule in std::mem::take(rules) {
        if rule.ports.iter().any(is_typed) {
            let (typed, others): (Vec<_>, Vec<_>) = rule.ports.drain(..).partition(is_typed);
            if !others.is_empty() {
                rules.push(PolicyRule {
                    ports: others,
                    ..rule.clone()
                });
            }
            rule.ports = typed;
            rule = wrapped(rule);
        }
        rules.push(rule);
    }
}

/// To an older agent, the rule accepts nothing or denies all types. Any `Pass` might skip a `Deny`, so it denies too.
fn wrapped(exact: PolicyRule) -> PolicyRule {
    let mut outer = PolicyRule {
        policy: exact.policy.clone(),
        ..PolicyRule::default()
    };
    if exact.action() != RuleAction::Accept {
        outer.clone_from(&exact);
        outer.set_action(RuleAction::Deny);
        for range in &mut outer.ports {
            (range.first, range.last) = (0, 0);
        }
    }
    outer.exact = Some(Box::new(exact));
    outer
}
