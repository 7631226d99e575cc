//! Reports pods that reach only their node, because their policies are not in force.

use std::{collections::BTreeMap, time::Duration};

use fairlead_plan::policies::CutOff;
use fairlead_proto_node::Event;
use tokio::{sync::watch, time::sleep};

use crate::health_port::Notifier;

/// A pod that starts or ends may be cut off for a moment.
const GRACE: Duration = Duration::from_secs(3);

/// By namespace and name.
type Pods = BTreeMap<(String, String), CutOff>;

/// Reports each pod once, if it stays cut off. Ends with the sender.
pub(crate) async fn follow(mut cut_off: watch::Receiver<Pods>, tell: Notifier) {
    let mut told = Pods::new();
    loop {
        let mut new = cut_off.borrow_and_update().clone();
        told.retain(|pod, _| new.contains_key(pod));
        new.retain(|pod, _| !told.contains_key(pod));
        if new.is_empty() {
            if cut_off.changed().await.is_err() {
                return;
            }
            continue;
        }
        sleep(GRACE).await;
        let now = cut_off.borrow().clone();
        for (pod, why) in now.into_iter().filter(|(pod, _)| new.contains_key(pod)) {
            let (namespace, name) = pod.clone();
            tracing::warn!(pod = format!("{namespace}/{name}"), %why, "pod reaches only the DNS");
            tell(Event {
                kind: "Pod".to_owned(),
                container: String::new(),
                namespace,
                name,
                // The control plane looks it up.
                uid: String::new(),
                r#type: "Warning".to_owned(),
                reason: "PolicyNotInForce".to_owned(),
                message: format!("The pod reaches only the DNS: {why}"),
            });
            told.insert(pod, why);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_pod_that_stays_cut_off_is_reported_and_only_once() {
        let (sender, receiver) = watch::channel(Pods::new());
        let told = Arc::new(Mutex::new(Vec::new()));
        let names = Arc::clone(&told);
        tokio::spawn(follow(
            receiver,
            Arc::new(move |event| names.lock().unwrap().push(event.name)),
        ));
        for (names, seconds) in [
            (&["brief", "lasting"][..], 1),
            (&["lasting"], 10),
            (&["lasting", "later"], 10),
        ] {
            let pod = |name: &&str| ((String::new(), (*name).to_owned()), CutOff::Unknown);
            sender.send_replace(names.iter().map(pod).collect());
            tokio::time::advance(Duration::ZERO).await;
            for _ in 0..seconds {
                tokio::time::advance(Duration::from_secs(1)).await;
            }
        }
        assert_eq!(*told.lock().unwrap(), ["lasting", "later"]);
    }
}
