//! The `apiserver_flowcontrol_` metrics.

use std::sync::atomic::Ordering::Relaxed;

use fairlead_metrics::{
    Page,
    Type::{self, Counter, Gauge},
};

use crate::{
    configuration::Configuration,
    counters::{Counters, REASONS},
    dispatcher::Limits,
};

pub(crate) fn write(configuration: &Configuration, page: &mut Page) {
    let flows = configuration.schemas.iter().map(|schema| {
        let names = [
            ("flow_schema", &*schema.name),
            ("priority_level", &*schema.level),
        ];
        (names, &*schema.counters)
    });
    let flows: Vec<_> = flows.collect();
    let mut per_flow = |name, kind, help: &'static str, read: fn(&Counters) -> u64| {
        let mut family = page.family(name, kind, help);
        for (labels, counters) in &flows {
            family.sample(labels, read(counters));
        }
    };
    let name = "apiserver_flowcontrol_dispatched_requests_total";
    per_flow(name, Counter, "Requests that ran.", |it| it.waits.count());
    let name = "apiserver_flowcontrol_current_inqueue_requests";
    per_flow(name, Gauge, "Requests that wait.", |it| {
        it.waiting.load(Relaxed)
    });
    let name = "apiserver_flowcontrol_current_executing_requests";
    per_flow(name, Gauge, "Requests that run.", |it| {
        it.running.load(Relaxed)
    });
    let name = "apiserver_flowcontrol_current_executing_seats";
    per_flow(name, Gauge, "Seats in use.", |it| it.seats.load(Relaxed));

    let name = "apiserver_flowcontrol_rejected_requests_total";
    let mut family = page.family(name, Counter, "Requests that did not run.");
    for (labels, counters) in &flows {
        for (rejection, reason) in REASONS {
            let count = counters.rejected[rejection as usize].load(Relaxed);
            if count > 0 {
                family.sample_with(labels, &[("reason", reason)], count);
            }
        }
    }
    let name = "apiserver_flowcontrol_request_wait_duration_seconds";
    let mut family = page.family(name, Type::Histogram, "How long requests waited to run.");
    for ([schema, level], counters) in flows.iter().filter(|(_, it)| it.waits.count() > 0) {
        family.histogram(&[("execute", "true"), *schema, *level], &counters.waits);
    }

    let mut per_level = |name, help: &'static str, read: fn(&Limits) -> u32| {
        let mut family = page.family(name, Gauge, help);
        for (level, limits) in &configuration.levels {
            family.sample(&[("priority_level", level)], read(limits));
        }
    };
    let name = "apiserver_flowcontrol_nominal_limit_seats";
    per_level(name, "A level's own seats.", |it| it.nominal);
    let name = "apiserver_flowcontrol_lower_limit_seats";
    per_level(name, "The seats that a level does not lend.", |it| {
        it.nominal - it.lendable
    });
    let name = "apiserver_flowcontrol_upper_limit_seats";
    per_level(name, "A level's seats with all it may borrow.", |it| {
        it.nominal + it.borrowable
    });
}
