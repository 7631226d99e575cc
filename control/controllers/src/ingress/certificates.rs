//! Runs the ACME client for the namespaces that want certificates.

use fairlead_acme::Certifier;
use fairlead_objects::{ObjectName, panic::contain_async};
use futures::future::join_all;
use tracing::info;

use super::Shared;

/// Each mostly waits for the issuer.
const WORKERS: usize = 8;

pub(super) async fn run(shared: &Shared) {
    let context = &shared.context;
    let admitted = context
        .writer
        .admitted_as(&context.admission, "acme-controller")
        .as_client(context.config.service_cidr);
    let certifier = Certifier::new(
        context.writer.clone(),
        admitted,
        context.recorder.clone(),
        context.outbound.clone(),
    );
    if let Err(cause) = certifier.begin().await {
        info!(%cause, "earlier ACME challenges stay until their namespaces' next orders");
    }
    let workers = Vec::from_iter((0..WORKERS).map(|_| work(shared, &certifier)));
    join_all(workers).await;
}

async fn work(shared: &Shared, certifier: &Certifier) {
    let queue = &shared.certificates;
    loop {
        let namespace = queue.next().await;
        let (compiled, name) = (shared.newest(), ObjectName::cluster(&namespace));
        let pass = certifier.reconcile(&namespace, &compiled.plan, &compiled.cache);
        match contain_async("acme", &name, pass).await {
            Some(Ok(again)) => {
                queue.forget(&namespace);
                if let Some(delay) = again {
                    queue.add_after(namespace.clone(), delay);
                }
            }
            Some(Err(cause)) => {
                info!(namespace, %cause, "an ACME account is not written; trying again");
                queue.add_failed(namespace.clone());
            }
            None => queue.add_failed(namespace.clone()),
        }
        queue.done(&namespace);
        tokio::task::coop::consume_budget().await;
    }
}
