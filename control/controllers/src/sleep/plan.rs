//! The next step of a group, and the meaning of the nodes' responses. Both are pure.

use std::{collections::BTreeMap, time::Duration};

use fairlead_api::balancing::sleep::Phase;
use fairlead_views::sleep::Uses;

use super::group::Obstacle;

/// When a node is asked again whose pods have a connection. If that lasts, it is traffic by then.
const CONNECTION_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Observed {
    /// The furthest phase of the Services. `None` if all are awake.
    pub(super) phase: Option<Phase>,
    /// Each workload's replicas, and whether it has replicas to wake to.
    pub(super) workloads: Vec<(i32, bool)>,
    pub(super) obstacle: Option<Obstacle>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// Gives the workloads their replicas back.
    Restore,
    /// The workloads sleep until a packet comes.
    Rest,
    /// Scales the workloads to zero if the nodes, which hold new connections by now, still find no traffic.
    Confirm,
    /// Lets connections pass once pods take them.
    Open,
    /// Lets connections pass, and begins to fall asleep after a time without any.
    Watch,
    /// Lets connections pass, and changes no replicas.
    StandBy(Obstacle),
}

pub(super) fn step(observed: Observed) -> Step {
    let Observed {
        phase,
        workloads,
        obstacle,
    } = observed;
    let has_replicas = workloads.iter().any(|(replicas, _)| *replicas > 0);
    let is_marked = workloads.iter().any(|(_, is_marked)| *is_marked);
    let was_scaled_up = workloads
        .iter()
        .any(|(replicas, is_marked)| *replicas > 0 && *is_marked);
    // While the group falls asleep, one workload may be at zero before the others.
    let must_wake = obstacle.is_some()
        || phase == Some(Phase::Waking)
        || was_scaled_up
        || has_replicas && phase != Some(Phase::FallingAsleep);
    match (phase, obstacle) {
        _ if is_marked && must_wake => Step::Restore,
        _ if is_marked && !has_replicas => Step::Rest,
        (Some(Phase::FallingAsleep), None) if has_replicas => Step::Confirm,
        (Some(_), _) if has_replicas => Step::Open,
        (_, Some(obstacle)) => Step::StandBy(obstacle),
        (_, None) if has_replicas => Step::Watch,
        (_, None) => {
            let message = "the workload was scaled to zero by somebody else, so traffic does not wake it; \
                 scale it up, and it falls asleep by itself";
            Step::StandBy(("ScaledToZero", message.to_owned()))
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    Idle,
    /// The group cannot be idle for so long, by the response of this node.
    Busy(Duration, String),
    /// This node has not answered for every Service.
    Unknown(String),
}

/// `services` have their times without traffic. With `must_hold`, a node that still passes connections is not done.
pub(super) fn judge(
    services: &BTreeMap<String, Duration>,
    nodes: &[String],
    responses: &BTreeMap<String, Uses>,
    must_hold: bool,
) -> Verdict {
    let (mut longest, mut unknown) = (None, None);
    for node in nodes {
        for (service, after) in services {
            let response = responses.get(node).and_then(|uses| uses.get(service));
            let Some(response) = response.filter(|it| it.holds || !must_hold) else {
                unknown = Some(node);
                continue;
            };
            let mut left = after.saturating_sub(Duration::from_millis(response.idle_ms));
            if response.is_connected {
                left = left.max(CONNECTION_WAIT);
            }
            if !left.is_zero() {
                longest = longest.max(Some((left, node)));
            }
        }
    }
    match (longest, unknown) {
        (Some((left, node)), _) => Verdict::Busy(left, node.clone()),
        (None, Some(node)) => Verdict::Unknown(node.clone()),
        (None, None) => Verdict::Idle,
    }
}

#[cfg(test)]
mod tests {
    use fairlead_views::sleep::Use;

    use super::*;

    #[test]
    fn step_follows_from_phase_and_replicas() {
        let (asleep, falling, waking) = (
            Some(Phase::Asleep),
            Some(Phase::FallingAsleep),
            Some(Phase::Waking),
        );
        let (running, sleeping, stopped, raised) = ((3, false), (0, true), (0, false), (2, true));
        for (case, phase, workloads, obstacle, expected) in [
            ("awake", None, vec![running], None, "Watch"),
            ("the nodes hold", falling, vec![running], None, "Confirm"),
            (
                "one of two is at zero",
                falling,
                vec![sleeping, running],
                None,
                "Confirm",
            ),
            ("all are at zero", falling, vec![sleeping], None, "Rest"),
            ("asleep", asleep, vec![sleeping, stopped], None, "Rest"),
            ("a packet came", waking, vec![sleeping], None, "Restore"),
            ("a packet came in time", waking, vec![running], None, "Open"),
            ("scaled up by hand", asleep, vec![raised], None, "Restore"),
            ("replaced by hand", asleep, vec![running], None, "Open"),
            (
                "a new workload",
                asleep,
                vec![sleeping, running],
                None,
                "Restore",
            ),
            ("a new Service", None, vec![sleeping], None, "Rest"),
            (
                "stopped by its owner",
                None,
                vec![stopped],
                None,
                "ScaledToZero",
            ),
            (
                "stopped while it wakes",
                waking,
                vec![stopped],
                None,
                "ScaledToZero",
            ),
            (
                "annotation removed",
                asleep,
                vec![sleeping],
                Some("Other"),
                "Restore",
            ),
            (
                "held until it is back",
                waking,
                vec![running],
                Some("Other"),
                "Open",
            ),
            (
                "prevented in time",
                falling,
                vec![running],
                Some("Other"),
                "Open",
            ),
            ("prevented", None, vec![running], Some("Other"), "Other"),
            ("workload deleted", asleep, vec![], Some("None"), "None"),
        ] {
            let obstacle = obstacle.map(|reason| (reason, String::new()));
            let name = match step(Observed {
                phase,
                workloads,
                obstacle,
            }) {
                Step::StandBy((reason, _)) => reason.to_owned(),
                other => format!("{other:?}"),
            };
            assert_eq!(name, expected, "{case}");
        }
    }

    #[test]
    fn group_is_idle_only_if_every_node_says_so() {
        let seconds = Duration::from_secs;
        let idle = |seconds: u64| Use {
            idle_ms: seconds * 1000,
            holds: true,
            ..Use::default()
        };
        let connected = Use {
            is_connected: true,
            ..idle(70)
        };
        let passing = Use {
            holds: false,
            ..idle(70)
        };
        let busy = |left| Verdict::Busy(seconds(left), "b".to_owned());
        let unknown = || Verdict::Unknown("b".to_owned());
        for (response, must_hold, expected) in [
            (Some(idle(60)), true, Verdict::Idle),
            (Some(idle(45)), false, busy(15)),
            (Some(connected), false, busy(1)),
            (Some(passing), false, Verdict::Idle),
            (Some(passing), true, unknown()),
            (None, false, unknown()),
        ] {
            let uses = |response: Use| Uses::from([("shop/web".to_owned(), response)]);
            let mut responses = BTreeMap::from([("a".to_owned(), uses(idle(90)))]);
            responses.extend(response.map(|it| ("b".to_owned(), uses(it))));
            let services = [("shop/web".to_owned(), seconds(60))].into();
            let nodes = ["a", "b"].map(str::to_owned);
            assert_eq!(
                judge(&services, &nodes, &responses, must_hold),
                expected,
                "{response:?}"
            );
        }
    }
}
