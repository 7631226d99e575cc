//! Connects pods: keeps their links and their map entries in step.

use std::path::Path;
use std::sync::{Arc, Mutex};

use fairlead_plan::desired::Scope;
use fairlead_plan::entries::PodEntries;

use super::State;
use super::bandwidth::follow_limits;
use super::shared::{lock, settle_soon};
use crate::Error;
use crate::pod_network::ipam::Subnet;
use crate::pod_network::{PodLink, PodNetwork};

/// Reconciles the maps with the pods that exist on the host.
pub(crate) async fn recover_pods(pods: &PodNetwork, state: &mut State) -> Result<(), Error> {
    let found = pods.recover().await?;
    let entries: Vec<PodEntries> = found.iter().map(PodEntries::from).collect();
    let tables = &mut state.loaded.tables;
    tables.change(|tables| tables.retain_pods(&entries))?;
    for (uid, namespace) in pods.namespaces() {
        state.acceptors.add_pod(&uid, &namespace);
    }
    for pod in &found {
        state.loaded.attach_pod_veth(pod.host.index)?;
        state.connect_pod(pod)?;
        pods.raise(pod).await?;
    }
    Ok(())
}

/// Connects a pod, or repairs the missing parts of its network.
pub(crate) async fn connect(
    pods: &PodNetwork,
    state: &Arc<Mutex<State>>,
    uid: &str,
    netns: &Path,
    subnet: &Subnet,
) -> Result<PodLink, Error> {
    let pod = pods.prepare(uid, netns, subnet).await?;
    forget_inherited_flows(state, &pod).await?;
    {
        // Attach the programs before the link is up, so that they check the pod's first packet.
        let mut state = lock(state);
        let redirected = state.forget_former_links(&pod)?;
        state.loaded.attach_pod_veth(pod.host.index)?;
        state.connect_pod(&pod)?;
        state.acceptors.add_pod(uid, netns);
        // A pod whose network is made again may be a backend already.
        if let Some(desired) = state.desired.clone() {
            state.follow_cookies(&desired, &Scope::Everything);
        }
        if redirected {
            state.follow_redirects(|one| one.uid == uid)?;
        }
    }
    settle_soon(state);
    follow_limits(pods, state).await;
    pods.raise(&pod).await?;
    Ok(pod)
}

/// Removes the flows of earlier pods with the same addresses. A pod that is connected already keeps its own.
async fn forget_inherited_flows(state: &Mutex<State>, pod: &PodLink) -> Result<(), Error> {
    let maps = {
        let state = lock(state);
        let connected = &state.observed.policies.pods;
        if connected.values().any(|known| known.uid == pod.uid) {
            return Ok(());
        }
        state.loaded.tables.swept.clone()
    };
    let locations = Vec::from_iter(PodEntries::from(pod).locations());
    let forgetting = tokio::task::spawn_blocking(move || maps.forget_flows_of(&locations));
    let forgotten = forgetting.await.map_err(|_| Error::Panicked)?;
    forgotten.map_err(Error::Sweep)
}
