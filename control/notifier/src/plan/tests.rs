use serde_json::{Value, from_value, json};

use super::*;
use crate::message::examples::{event, finding};

fn notifier(mut spec: Value) -> Notifier {
    spec["findings"] = json!({});
    from_value(json!({"metadata": {"name": "ops", "generation": 1}, "spec": spec})).unwrap()
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_000_000 + second).unwrap()
}

fn fresh(notifier: &Notifier) -> Plan {
    let mut plan = Plan::new(Record::new(Revision(0)));
    plan.configure(notifier, "");
    plan
}

fn shown(message: &Message) -> String {
    let mut words = Vec::new();
    for Raised {
        finding,
        previous_severity,
    } in &message.raised
    {
        let sign = if previous_severity.is_some() {
            '~'
        } else {
            '+'
        };
        words.push(format!("{sign}{}", finding.subject.name));
    }
    words.extend(
        message
            .resolved
            .iter()
            .map(|it| format!("-{}", it.subject.name)),
    );
    words.extend(
        message
            .events
            .iter()
            .map(|it| format!("@{}", it.subject.name)),
    );
    words.extend((message.left_out > 0).then(|| format!("({})", message.left_out)));
    words.extend(message.test.as_ref().map(|_| "test".to_owned()));
    words.join(" ")
}

/// Each row has a second, the world, and the message. The world's words are findings, `@` Events, and:
/// `FAIL`: the receiver refuses; `DIE`: the leader dies while it sends; `NEW`: a new leader; `TEST`: the annotation is set;
/// `SILENT`: the doctor has not spoken; `BUSY`: the receiver asks for a wait of hours.
fn check(spec: Value, rows: &[(i64, &str, &str)]) {
    let mut notifier = notifier(spec);
    let (mut plan, mut last_test) = (fresh(&notifier), String::new());
    for (second, world, expected) in rows {
        let (now, words) = (at(*second), Vec::from_iter(world.split_whitespace()));
        if words.contains(&"NEW") {
            plan = Plan::new(plan.record);
        }
        if words.contains(&"TEST") {
            fairlead_objects::annotate(&mut notifier, TEST, &second.to_string());
        }
        let events = words.iter().filter_map(|word| word.strip_prefix('@'));
        plan.take_events(events.map(event).collect(), Revision(1), now);
        plan.configure(&notifier, &last_test);
        if !words.contains(&"SILENT") {
            let names = words.iter().filter(|it| it.starts_with(char::is_lowercase));
            plan.take_findings(&Vec::from_iter(names.copied().map(finding)), now);
        }
        let message = plan.begin(now);
        assert_eq!(
            message.as_ref().map(shown).unwrap_or_default(),
            *expected,
            "at {second}"
        );
        match message {
            Some(message) if words.contains(&"FAIL") => {
                plan.end(&message, Err(Failure::default()), now)
            }
            Some(message) if words.contains(&"BUSY") => {
                let failure = Failure {
                    retry_after: SignedDuration::from_hours(9),
                    ..Failure::default()
                };
                plan.end(&message, Err(failure), now);
            }
            Some(message) if !words.contains(&"DIE") => {
                plan.end(&message, Ok(None), now);
                last_test = message.test.unwrap_or(last_test);
            }
            Some(_) | None => {}
        }
    }
}

fn at_once() -> Value {
    json!({"groupWaitSeconds": 0, "maxMessagesPerHour": 3600})
}

#[test]
#[rustfmt::skip]
fn muted_finding_is_neither_raised_nor_called_resolved() {
    check(at_once(), &[
        (0, "a b_", "+a"), (10, "a_ b_", ""), (20, "a_ b", "+b"), (30, "a b_", ""), (40, "a", "-b"),
    ]);
}

#[test]
#[rustfmt::skip]
fn changes_share_a_message_and_flickers_are_dropped() {
    check(json!({}), &[
        (0, "a", ""), (10, "a b x @e", ""), (20, "a b c?", ""), (30, "a b", "+a +b @e"),
        (100, "a b", ""), (110, "a!", ""), (140, "a!", "~a -b"), (150, "a! y", ""), (160, "a!", ""), (200, "a!", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn retries_back_off_and_carry_the_present_state() {
    check(at_once(), &[
        (0, "a @e FAIL", "+a @e"), (1, "a", ""), (2, "a FAIL", "+a @e"), (5, "b", ""), (6, "b", "+b -a @e"), (7, "b", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn retry_after_is_obeyed_up_to_a_limit() {
    check(at_once(), &[(0, "a BUSY", "+a"), (899, "a", ""), (900, "a FAIL", "+a"), (904, "a", "+a"), (905, "", "-a")]);
}

#[test]
#[rustfmt::skip]
fn new_leader_repeats_nothing_and_loses_no_resolution() {
    check(at_once(), &[
        (0, "a b", "+a +b"), (10, "NEW SILENT", ""), (20, "a", "-b"),
        (30, "a c DIE", "+c"), (40, "NEW a", "-c"),
        (50, "d DIE", "+d -a"), (60, "NEW d", "+d -a"),
    ]);
}

#[test]
#[rustfmt::skip]
fn rate_limit_delays_findings_and_counts_the_missed() {
    check(json!({"groupWaitSeconds": 0, "maxMessagesPerHour": 2}), &[
        (0, "a", "+a"), (1, "a b", "+b"), (2, "NEW b x", ""), (3, "b c", ""), (1799, "b c", ""), (1800, "b c", "+c -a (1)"),
        (1801, "b c TEST", "test"), (1802, "b c", ""), (3599, "b", ""), (3600, "b", "-c"),
    ]);
}

#[test]
#[rustfmt::skip]
fn repeated_event_is_sent_once_in_ten_minutes() {
    check(at_once(), &[(0, "@e @e", "@e"), (599, "@e @f", "@f"), (600, "@e @f", "@e")]);
}

#[test]
#[rustfmt::skip]
fn alertmanager_gets_all_open_findings_every_minute() {
    check(json!({"webhook": {"format": "Alertmanager"}}), &[
        (0, "a", ""), (1, "a", "+a"), (60, "a", ""), (61, "a FAIL", "+a"), (63, "a", "+a"),
        (70, "a b", ""), (71, "a b", "+a +b"), (80, "NEW SILENT", "+a +b"),
        (90, "", ""), (91, "", "-a -b"), (500, "", ""),
    ]);
}

#[test]
fn floods_are_bounded_and_resolve_nothing_falsely() {
    let mut plan = fresh(&notifier(at_once()));
    let mut send = |second, findings: &[Finding], events: Vec<Event>| {
        plan.take_events(events, Revision(1), at(second));
        plan.take_findings(findings, at(second));
        let message = plan.begin(at(second)).unwrap();
        plan.end(&message, Ok(None), at(second));
        message
    };
    let mut findings = Vec::from_iter((0..500).map(|index| finding(&format!("p{index}"))));
    let events = (0..80).map(|index| event(&index.to_string()));
    let first = send(0, &findings, events.collect());
    assert_eq!(
        (first.raised.len(), first.events.len(), first.left_out),
        (20, 50, 30)
    );
    let second = send(1, &findings, Vec::new());
    assert_eq!(
        second.raised[0].finding.message,
        "At least 480 more have this finding."
    );
    findings.insert(0, finding("worse!"));
    assert_eq!(shown(&send(2, &findings, Vec::new())), "~");
}

#[test]
fn flood_of_one_namespace_leaves_slots_to_the_others() {
    let mut plan = fresh(&notifier(at_once()));
    let mut findings = Vec::from_iter((0..100).map(|index| finding(&format!("p{index}!"))));
    for second in [0, 1] {
        plan.take_findings(&findings, at(second));
        let message = plan.begin(at(second)).unwrap();
        plan.end(&message, Ok(None), at(second));
    }
    let flood = (0..80).map(|index| event(&index.to_string()));
    plan.take_events(flood.collect(), Revision(1), at(2));
    for subject in [
        Subject::new("Node", "", "n1"),
        Subject::new("Pod", "bank", "db"),
    ] {
        let (mut late_finding, mut late_event) = (finding("x!"), event("x"));
        (late_finding.subject, late_event.subject) = (subject.clone(), subject);
        findings.push(late_finding);
        plan.take_events(vec![late_event], Revision(1), at(2));
    }
    plan.take_findings(&findings, at(2));
    let message = plan.begin(at(2)).unwrap();
    let words = shown(&message);
    assert!(words.starts_with("+n1 +db @0 @n1 @db @1 "), "{words}");
    assert_eq!((message.events.len(), message.left_out), (50, 32));
}

/// Offers each second's message to a receiver that refuses what `refuses` says of the second and the body. The findings
/// begin at 0, and the Event `late` comes at 100. Returns the accepted messages, and the count of refusals.
fn offer(
    format: &str,
    findings: &[Finding],
    events: Vec<Event>,
    refuses: impl FnMut(i64, &str) -> bool,
) -> (Vec<Message>, usize) {
    offer_with(Blame::Message, format, findings, events, refuses)
}

fn offer_with(
    blame: Blame,
    format: &str,
    findings: &[Finding],
    events: Vec<Event>,
    mut refuses: impl FnMut(i64, &str) -> bool,
) -> (Vec<Message>, usize) {
    let notifier = notifier(json!({"groupWaitSeconds": 0, "webhook": {"format": format}}));
    let format = crate::format::Format::of(notifier.spec.webhook.as_ref().unwrap());
    let (mut plan, mut accepted, mut refusals) = (fresh(&notifier), Vec::new(), 0);
    plan.take_events(events, Revision(1), at(0));
    for second in 0..400 {
        let late = Vec::from_iter((second == 100).then(|| event("late")));
        plan.take_events(late, Revision(2), at(second));
        plan.take_findings(findings, at(second));
        while let Some(message) = plan.begin(at(second)) {
            if refuses(second, &format.body(&message).to_string()) {
                let failure = Failure {
                    blame,
                    ..Failure::default()
                };
                plan.end(&message, Err(failure), at(second));
                refusals += 1;
            } else {
                plan.end(&message, Ok(None), at(second));
                accepted.push(message);
            }
            if !plan.has_notice() {
                break;
            }
        }
    }
    (accepted, refusals)
}

fn all_shown(messages: &[Message]) -> String {
    Vec::from_iter(messages.iter().map(shown)).join("|")
}

#[test]
fn long_message_is_shortened_and_loses_no_item() {
    let text = "<ü> ".repeat(125);
    let findings = Vec::from_iter((0..10).map(|index| Finding {
        message: text.clone(),
        ..finding(&format!("p{index}"))
    }));
    let events = Vec::from_iter((0..15).map(|index| Event {
        message: text.clone(),
        ..event(&index.to_string())
    }));
    // Discord takes Slack's format too, and only its refusals tell of its limit.
    for (format, bytes_max, is_known) in [
        ("Slack", 2000, false),
        ("JSON", 10_000, false),
        ("Discord", 2000, true),
        ("GoogleChat", 4096, true),
        ("Teams", 21_000, true),
    ] {
        let (accepted, refusals) = offer(format, &findings, events.clone(), |_, body| {
            body.len() > bytes_max
        });
        let items: usize = accepted.iter().map(Message::items).sum();
        assert_eq!(
            (items, refusals == 0),
            (26, is_known),
            "{format}: {}",
            all_shown(&accepted)
        );
        assert!(
            accepted[0].shortened && !accepted[0].raised[0].finding.message.is_empty(),
            "{format}"
        );
        assert!(!accepted.last().unwrap().shortened);
    }
}

#[test]
fn refused_text_costs_one_message_without_texts() {
    let events = Vec::from_iter(["a", "b", "c"].map(event));
    let (accepted, _) = offer("Slack", &[], events, |_, body| body.contains("It waits"));
    assert_eq!(all_shown(&accepted), "@a @b @c|@late");
}

#[test]
fn item_that_never_passes_is_counted_and_dropped() {
    let refuses = |_: i64, body: &str| body.contains("shop/bad");
    let (accepted, _) = offer(
        "Slack",
        &[finding("bad"), finding("a")],
        vec![event("b")],
        refuses,
    );
    assert_eq!(all_shown(&accepted), "+a @b|(1)|@late");
    let (accepted, _) = offer("Slack", &[], vec![event("bad")], refuses);
    assert_eq!(all_shown(&accepted), "|(1)|@late");
    assert_eq!(accepted[0].refused, 1);
}

#[test]
fn receiver_that_refuses_everything_for_a_while_loses_nothing() {
    for end in 1..100 {
        let (findings, events) = ([finding("a"), finding("b")], vec![event("c")]);
        let (accepted, refusals) = offer("Slack", &findings, events, |second, _| second < end);
        let shown = all_shown(&accepted).replace('|', " ");
        let mut words = Vec::from_iter(shown.split_whitespace());
        words.sort_unstable();
        assert_eq!(words, ["+a", "+b", "@c", "@late"], "{end}");
        assert!(refusals < 20, "{end}: {refusals}");
    }
}

/// Offers the findings `bad` and `a`, and the Event `b`. Returns all that was accepted.
fn offer_with_errors(fails: impl FnMut(i64, &str) -> bool) -> Vec<Message> {
    let findings = [finding("bad"), finding("a")];
    offer_with(Blame::Unclear, "Slack", &findings, vec![event("b")], fails).0
}

#[test]
fn message_that_always_causes_an_error_holds_up_no_other() {
    for (words, expected) in [
        ("shop/bad", "|+a @b|(1)|@late"),
        ("It ends", "|+bad +a @b|@late"),
    ] {
        let accepted = offer_with_errors(|_, body| body.contains(words));
        assert_eq!(all_shown(&accepted), expected, "{words}");
        assert_eq!(accepted[0].refused, 3);
    }
}

#[test]
fn outage_costs_no_item_no_text_and_no_notice() {
    for end in (1..300).step_by(5) {
        let accepted = offer_with_errors(|second, _| second < end);
        assert_eq!(all_shown(&accepted).replace('|', " "), "+bad +a @b @late");
        assert!(accepted.iter().all(|it| !it.shortened), "{end}");
    }
}

#[test]
fn receiver_that_fails_by_turns_loses_no_item() {
    for servers in 2..=7 {
        for dead in 0..(1_u32 << servers) - 1 {
            let mut turns = (0..servers).cycle();
            let fails =
                |second: i64, _: &str| second < 150 && (dead >> turns.next().unwrap()) & 1 == 1;
            let items: usize = offer_with_errors(fails).iter().map(Message::items).sum();
            assert_eq!(items, 4, "{dead:b} of {servers}");
        }
    }
}

fn offer_with_limit(fails: impl FnMut(i64, &str) -> bool) -> Vec<Message> {
    let findings = [finding("bad"), finding("a")];
    offer_with(Blame::Limit, "Slack", &findings, vec![event("b")], fails).0
}

#[test]
fn message_that_always_gets_429_holds_up_no_other() {
    for (words, expected) in [
        ("shop/bad", "+a @b (1) @late"),
        ("It ends", "+bad +a @b @late"),
    ] {
        let shown = all_shown(&offer_with_limit(|_, body| body.contains(words))).replace('|', " ");
        let shown = Vec::from_iter(shown.split_whitespace()).join(" ");
        assert_eq!(shown, expected, "{words}");
    }
}

#[test]
fn rate_limit_costs_no_item_no_text_and_no_notice() {
    for period in (1..130).step_by(3) {
        let mut free_at = period;
        let accepted = offer_with_limit(|second, _| {
            let is_limited = second < free_at;
            if !is_limited {
                free_at = second + period;
            }
            is_limited
        });
        assert_eq!(all_shown(&accepted).replace('|', " "), "+bad +a @b @late");
        assert!(accepted.iter().all(|it| !it.shortened), "{period}");
    }
}

#[test]
fn new_receiver_is_told_of_the_open_findings() {
    let mut notifier = notifier(at_once());
    let mut plan = fresh(&notifier);
    for (generation, url, is_sent) in [(2, "one", true), (3, "one", false), (4, "two", true)] {
        notifier.metadata.generation = Some(generation);
        notifier.spec.webhook = from_value(json!({"url": url})).unwrap();
        plan.configure(&notifier, "");
        plan.take_findings(&[finding("a")], at(generation));
        let message = plan.begin(at(generation));
        assert_eq!(message.is_some(), is_sent, "{generation}");
        if let Some(message) = message {
            plan.end(&message, Ok(None), at(generation));
        }
    }
}

#[test]
fn finding_is_sent_once_with_any_extreme_value() {
    for odd in control_fixtures::extremes(&notifier(at_once())) {
        let (mut plan, mut status, mut sent) = (fresh(&odd), odd.status.clone(), Vec::new());
        for now in [0, 1, i32::MAX.into(), u32::MAX.into()].map(at) {
            plan.take_findings(&[finding("a")], now);
            if let Some(message) = plan.begin(now) {
                crate::status::count(&mut status, &message, &Ok(None), now);
                plan.end(&message, Ok(None), now);
                sent.push(shown(&message));
            }
        }
        assert_eq!(sent, ["+a"], "{odd:?}");
    }
}
