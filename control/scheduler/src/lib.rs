//! The scheduler: filter the nodes a pod may run on, score them, bind it to the best. If no node fits, pods of
//! lower priority make room.
//!
//! It decides on its own state, in which a pod it has placed counts at once. All writes happen beside the next
//! decisions, never before them.
//!
//! Refuses to know: the controllers, the HTTP server, the nodes' protocol.

#![forbid(unsafe_code)]

mod allocation;
mod assignments;
mod choice;
mod cluster;
mod context;
mod devices;
mod filter;
mod host_ports;
mod image_locality;
mod metrics;
mod node_info;
mod nodes;
mod peer;
mod peers;
mod pending;
mod pod_affinity;
mod pod_queue;
mod pools;
mod precedence;
mod preemption;
mod profile;
mod requests;
mod scaling;
mod scheduler;
mod score;
mod spread;
mod state;
mod supply;
mod tally;
#[cfg(test)]
mod tests;
mod topology;
mod victims;
mod volume_binding;
mod volumes;

use fairlead_access::User;
use fairlead_admission::Chain;
use fairlead_objects::{Informer, while_leading};
use fairlead_outbound::Outbound;
use fairlead_store::Store;
use fairlead_writer::{Recorder, Writer};
use futures::future::BoxFuture;

pub use self::{context::Config, metrics::SchedulerMetrics, profile::Profiles};
use self::{context::Context, scheduler::Scheduler};

/// Schedules pods whenever this member leads, until `shutdown`.
pub fn run(
    store: Store,
    informer: Informer,
    outbound: Outbound,
    config: Config,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    let writer = Writer::new(store.clone(), informer.registry().rules());
    let following = informer.clone();
    let term = move || -> BoxFuture<'static, ()> {
        let chain = Chain::new(store.clone(), informer.registry().clone(), outbound.clone());
        let user = User::new("system:kube-scheduler".to_owned(), Vec::new());
        Box::pin(Scheduler::lead(Context {
            config: config.clone(),
            informer: informer.clone(),
            writer: writer.clone(),
            creator: writer.admitted_as_user(&chain, user),
            recorder: Recorder::new(writer.clone(), "fairlead-control"),
        }))
    };
    while_leading(following, "scheduler", Box::new(term), shutdown)
}
