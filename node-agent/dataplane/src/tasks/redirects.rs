//! Finds the pods that redirect their own connections, by the rules in their nftables.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_plan::policies::LocalPod;

use crate::kernel::netns;
use crate::kernel::nftables::{self, NewRedirects};
use crate::pod_network::PodNetwork;
use crate::state::State;
use crate::state::shared::with_state;

/// The pause after lost notifications. A firewall that loads many rules causes such losses.
const PAUSE: Duration = Duration::from_secs(1);

/// Marks each pod that has or gets a rule to redirect. Returns if the kernel reports no rules.
pub(crate) async fn follow_redirects(pods: Arc<PodNetwork>, state: Arc<Mutex<State>>) {
    let Err(error) = follow(&pods, &state).await;
    tracing::info!(
        %error,
        "nftables is not available: only its annotations tell that a pod redirects its traffic"
    );
}

async fn follow(pods: &PodNetwork, state: &Arc<Mutex<State>>) -> io::Result<Infallible> {
    // Subscribe first, so that no rule falls between the search and the notifications.
    let mut redirects = NewRedirects::subscribe()?;
    loop {
        search(pods, state).await;
        while let Some(namespace) = redirects.next().await? {
            mark(state, move |pod| pod.entries.namespace == Some(namespace)).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Reads the rules of all pods.
async fn search(pods: &PodNetwork, state: &Arc<Mutex<State>>) {
    for (uid, namespace) in pods.namespaces() {
        let found = netns::enter(&namespace, || async { nftables::has_redirect() }).await;
        match found.map_err(io::Error::other).and_then(|found| found) {
            Ok(true) => mark(state, move |pod| pod.uid == uid).await,
            Ok(false) => {}
            // The pod may have been removed meanwhile.
            Err(error) => tracing::debug!(pod = uid, %error, "pod's nftables could not be read"),
        }
    }
}

async fn mark(state: &Arc<Mutex<State>>, has_rule: impl Fn(&LocalPod) -> bool + Send + 'static) {
    let marked = with_state(Arc::clone(state), |state| state.follow_redirects(has_rule));
    if let Err(error) = marked.await {
        let error = &error as &dyn std::error::Error;
        tracing::error!(
            error,
            "a pod that redirects its traffic could not be marked"
        );
    }
}
