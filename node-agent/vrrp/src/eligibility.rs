//! Decides how a router's tracked interfaces, scripts and processes affect its priority.

use crate::settings::{RouterSettings, Tracked};

/// RFC 5798's priority of the addresses' owner. No weight changes it, and no weight reaches it.
const OWNER: u8 = 255;

/// Whether this machine can be a router's master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Eligibility {
    /// A check has no result yet.
    Unknown,
    /// It cannot, for this reason.
    Fault(String),
    /// It can, with this priority.
    Priority(u8),
}

impl Eligibility {
    /// `passes` gives the result for a tracked thing, if there is one yet.
    pub(crate) fn of(settings: &RouterSettings, passes: impl Fn(&Tracked) -> Option<bool>) -> Self {
        let (mut sum, mut is_complete) = (i32::from(settings.priority), true);
        for track in &settings.track {
            let Some(passes) = passes(&track.subject) else {
                is_complete = false;
                continue;
            };
            match (track.weight, passes != track.invert) {
                (0, false) => {
                    let state = if passes { "up" } else { "down" };
                    return Self::Fault(format!("{} is {state}", track.subject));
                }
                (1.., true) | (..0, false) => sum += i32::from(track.weight),
                _ => {}
            }
        }
        match settings.priority {
            _ if !is_complete => Self::Unknown,
            OWNER => Self::Priority(OWNER),
            _ => Self::Priority(sum.clamp(1, i32::from(OWNER - 1)) as u8),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Eligibility::{Fault, Priority, Unknown};
    use super::*;
    use crate::settings::Track;

    /// Each word is a weight and a result: `up`, `down` or `?`. A leading `!` inverts the result.
    fn eligibility(priority: u8, tracks: &str) -> Eligibility {
        let track = |word: &str| {
            let (weight, result) = word.split_once(':').unwrap();
            Track {
                subject: Tracked::Interface(result.to_owned()),
                weight: weight.trim_start_matches('!').parse().unwrap(),
                invert: weight.starts_with('!'),
            }
        };
        let settings = RouterSettings {
            priority,
            track: tracks.split_whitespace().map(track).collect(),
            ..RouterSettings::example()
        };
        Eligibility::of(&settings, |subject| match subject {
            Tracked::Interface(result) if result != "?" => Some(result == "up"),
            _ => None,
        })
    }

    #[test]
    fn weights_add_up_and_weight_zero_is_a_fault() {
        let fault = |state: &str| Fault(format!("the interface {state} is {state}"));
        for (priority, tracks, expected) in [
            (100, "", Priority(100)),
            (100, "0:up 20:up -30:up", Priority(120)),
            (100, "0:up 20:down -30:down", Priority(70)),
            (100, "!20:down !-30:up", Priority(90)),
            (100, "200:up", Priority(254)),
            (100, "-200:down", Priority(1)),
            (100, "200:up -200:down", Priority(100)),
            (255, "-30:down", Priority(255)),
            (255, "0:down", fault("down")),
            (100, "!0:up", fault("up")),
            (100, "20:? 0:up", Unknown),
            (100, "20:? 0:down", fault("down")),
        ] {
            assert_eq!(
                eligibility(priority, tracks),
                expected,
                "{priority} {tracks}"
            );
        }
    }
}
