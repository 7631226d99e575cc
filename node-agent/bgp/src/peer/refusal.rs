//! Why a session does not come up. After a failed handshake, BIRD closes every connection for a minute or more, and
//! that must not hide the cause.

use fairlead_proto_bgp::State;

/// The reason for which the last handshake failed.
#[derive(Default)]
pub(super) struct Refusal(Option<String>);

impl Refusal {
    /// The error to report for a session that was never established, and that `reason` has left in `state`.
    pub(super) fn explain(&mut self, state: State, reason: String) -> String {
        // A fault makes a session idle, so in this state the connection ended before the router's OPEN.
        if state != State::OpenSent {
            self.0 = Some(reason.clone());
            return reason;
        }
        match &self.0 {
            Some(cause) => format!("{cause}; since then, the router closes each connection"),
            None => "the router closed the connection: check that it has this node as a neighbour, and does not pause after an earlier error".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_connections_do_not_hide_a_failed_handshake() {
        let mut refusal = Refusal::default();
        for (state, reason, expected) in [
            (State::OpenSent, "reset", "the router closed the connection"),
            (State::Idle, "wrong AS", "wrong AS"),
            (State::OpenSent, "reset", "wrong AS; since then"),
            (State::OpenSent, "closed", "wrong AS; since then"),
            (State::Idle, "wrong hold time", "wrong hold time"),
        ] {
            let told = refusal.explain(state, reason.to_owned());
            assert!(told.starts_with(expected), "{told}");
        }
    }
}
