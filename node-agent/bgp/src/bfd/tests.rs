use super::*;

const TIMERS: Timers = Timers {
    interval: Duration::from_millis(300),
    multiplier: 3,
};
const STEP: Duration = Duration::from_millis(10);

/// Two ends of a link, with a clock.
struct Link {
    ends: [Bfd; 2],
    now: Instant,
}

impl Link {
    fn up() -> Self {
        let mut link = Self {
            ends: [1, 2].map(|id| Bfd::new(TIMERS, id)),
            now: Instant::now(),
        };
        link.assert_steady();
        link
    }

    /// Runs for 10 s, and loses the packets of the `muted` ends. Returns each end's first failure, and its time in ms.
    fn run(&mut self, muted: &[usize]) -> [Option<(Failure, u32)>; 2] {
        let mut failures = [None; 2];
        for step in 1..=1_000 {
            self.now += STEP;
            let mut note = |end: usize, outcome: Result<(), Failure>| {
                failures[end] = failures[end].or(outcome.err().map(|failure| (failure, step * 10)));
            };
            for (from, to) in [(0, 1), (1, 0)] {
                note(from, self.ends[from].tick(self.now));
                while let Some(packet) = self.ends[from].transmit(self.now, step) {
                    if !muted.contains(&from) {
                        let packet = Packet::decode(&packet.encode()).unwrap();
                        note(to, self.ends[to].receive(&packet, self.now));
                    }
                }
            }
        }
        failures
    }

    fn blocks_bgp(&self) -> bool {
        self.ends[0].blocks_bgp(self.now)
    }

    fn assert_steady(&mut self) {
        assert_eq!(self.run(&[]), [None, None]);
        for end in &self.ends {
            assert_eq!((end.state(), end.polling_from), (State::Up, None));
        }
    }
}

#[test]
fn silence_is_noticed_within_the_detection_time_and_reported() {
    let mut link = Link::up();
    let [
        Some((Failure::Silence, at_ms)),
        Some((Failure::Reported, _)),
    ] = link.run(&[1])
    else {
        panic!("both ends must notice");
    };
    assert!((600..=900).contains(&at_ms), "{at_ms}");
    link.assert_steady();
}

#[test]
fn failure_blocks_bgp_until_the_session_is_up_again() {
    let mut link = Link::up();
    for _ in 0..3 {
        link.run(&[0]);
        assert!(link.blocks_bgp());
    }
    link.ends[0] = Bfd::new(TIMERS, 3);
    link.ends[0].resume_failure(link.now);
    assert!(link.blocks_bgp());
    link.run(&[0]);
    assert!(link.blocks_bgp());
    link.assert_steady();
    assert!(!link.blocks_bgp());
}

#[test]
fn router_that_shuts_bfd_down_is_not_blocked() {
    let mut link = Link::up();
    link.run(&[0]);
    let farewell = link.ends[1].farewell();
    assert_eq!(link.ends[0].receive(&farewell, link.now), Ok(()));
    assert!(!link.blocks_bgp());
}

#[test]
fn silent_router_is_blocked_briefly_and_a_new_one_never() {
    let mut link = Link::up();
    link.now += Duration::from_secs(1);
    assert_eq!(link.ends[0].tick(link.now), Err(Failure::Silence));
    assert!(link.blocks_bgp());
    link.now += SILENCE_WAIT;
    assert!(!link.blocks_bgp());

    for muted in [1, 0] {
        link.ends = [1, 2].map(|id| Bfd::new(TIMERS, id));
        link.run(&[muted]);
        assert!(!link.blocks_bgp());
    }
}

#[test]
fn change_of_pace_keeps_the_session_up() {
    let mut link = Link::up();
    for interval_ms in [3_000, 50] {
        for end in 0..2 {
            let interval = Duration::from_millis(interval_ms);
            link.ends[end].set_timers(Timers { interval, ..TIMERS });
            link.assert_steady();
        }
    }
    assert!(link.run(&[1])[0].unwrap().1 <= 150);
}

#[test]
fn router_does_not_notice_a_resumed_session() {
    let mut link = Link::up();
    link.ends[0] = Bfd::resume(TIMERS, link.ends[0].discriminators().unwrap(), link.now);
    link.assert_steady();
    assert_eq!(link.run(&[1])[0].unwrap().0, Failure::Silence);
}

#[test]
fn session_that_is_resumed_too_late_begins_anew_quietly() {
    let mut link = Link::up();
    let discriminators = link.ends[0].discriminators().unwrap();
    link.run(&[0, 1]);
    link.ends[0] = Bfd::resume(TIMERS, discriminators, link.now);
    link.assert_steady();
}

#[test]
fn farewell_is_no_failure() {
    let mut link = Link::up();
    let farewell = link.ends[1].farewell();
    assert_eq!(link.ends[0].receive(&farewell, link.now), Ok(()));
    assert_eq!(link.run(&[1])[0], None);
    assert_eq!(link.ends[0].state(), State::Down);
}

#[test]
fn packet_of_another_session_is_ignored() {
    let mut link = Link::up();
    let stray = Packet {
        state: State::Down,
        yours: 99,
        ..link.ends[1].packet()
    };
    assert_eq!(link.ends[0].receive(&stray, link.now), Ok(()));
    assert_eq!(link.ends[0].state(), State::Up);
}

#[test]
fn packets_follow_the_layout_of_the_rfc() {
    let first = Bfd::new(TIMERS, 7).packet().encode();
    let words = [0x2040_0318_u32, 7, 0, 1_000_000, 300_000, 0];
    assert_eq!(first, words.map(u32::to_be_bytes).concat());
    // Another version; authentication; up without our discriminator; no multiplier; too long; no discriminator.
    for (at, byte) in [(0, 0x40), (1, 0x44), (1, 0xc0), (2, 0), (3, 25), (7, 0)] {
        let mut spoiled = first.clone();
        spoiled[at] = byte;
        assert_eq!(Packet::decode(&spoiled), None, "byte {at}");
    }
}
