//! `restartPolicyRules`.

use super::*;

/// A pod that never restarts, but for the rules of `a`: 42 restarts all, and any other failure but 1 restarts `a`.
fn ruled() -> Case {
    let rules = json!([
        {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}},
        {"action": "Restart", "exitCodes": {"operator": "NotIn", "values": [0, 1]}},
    ]);
    case(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "i"}],
        "containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": rules}, {"name": "b"}],
    }))
    .exited("i", 0, 0, 0, 0)
}

/// After `a` has exited with 42 in this attempt.
fn restarting(attempt: u32) -> Case {
    let mut case = ruled().exited("a", attempt, 0, 42, 0);
    let attempts = [("i", 0), ("a", attempt), ("b", 0)];
    case.superseded = attempts
        .map(|(name, attempt)| (name.to_owned(), attempt))
        .into();
    case
}

#[test]
fn first_matching_rule_decides_and_else_the_policy() {
    for (code, expected) in [
        (42, vec![Action::RestartAll]),
        (2, vec![start("a", 1, 0)]),
        (1, vec![]),
    ] {
        ruled()
            .exited("a", 0, 0, code, 0)
            .running("b")
            .expect(&expected);
    }
}

#[test]
fn all_containers_are_killed_and_start_again_in_order() {
    restarting(0)
        .running("b")
        .expect(&[stop("b", 0, StopReason::RestartAll)]);
    restarting(0).running("b").stopping("b-0", 0).expect(&[]);
    let killed = |attempt| restarting(attempt).exited("b", 0, 0, 137, 0);
    killed(0).expect(&[start("i", 1, 0)]);
    killed(0)
        .exited("i", 1, 0, 0, 0)
        .expect(&[start("a", 1, 0), start("b", 1, 0)]);
    // In a loop, the culprit backs off.
    killed(1)
        .exited("i", 1, 0, 0, 0)
        .expect(&[start("b", 1, 0)]);
}
