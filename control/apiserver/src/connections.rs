//! Bounds the connections of each user and tenant, and those on which nobody has shown valid credentials yet. Each can
//! hold a megabyte or more, in its buffers and in a request's head.

use std::{
    future::pending,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use fairlead_access::User;
use fairlead_api::{
    shares::Places,
    status::Status,
    tenancy::{TENANT, is_tenant},
};
use fairlead_store::{Key, Store};
use http::Extensions;
use tokio_util::sync::CancellationToken;

use crate::{
    FRONT_PROXY_USER,
    budget::{Budget, Charge, Limits, Payer},
    open_requests::ANONYMOUS,
};

/// The usual value of [`Config::connections_max`](crate::Config::connections_max).
pub const CONNECTIONS_MAX: usize = 2048;
/// A tenant's limit grows with its pods, which its quota bounds.
const CONNECTIONS_PER_POD: usize = 2;

/// The connections of one member.
pub(crate) struct Connections {
    of_strangers: Places<IpAddr>,
    of_senders: Budget,
    store: Store,
}

/// Whether a connection has been admitted with valid credentials. Clones share that.
#[derive(Clone, Default)]
pub(crate) struct Standing {
    proof: CancellationToken,
    charge: Arc<OnceLock<Charge>>,
}

impl Connections {
    pub(crate) fn new(connections_max: usize, store: Store) -> Self {
        let limits = Limits {
            of_one: connections_max,
            of_all: connections_max * 8,
            assured: connections_max / 4,
            describe: |count| format!("{count} connections to a member"),
        };
        Self {
            of_strangers: Places::new(connections_max),
            of_senders: Budget::new(limits),
            store,
        }
    }

    /// Charges a connection to its first user, or answers 429. A refused connection still counts as a stranger's, and
    /// its next request tries again.
    pub(crate) fn admit(&self, standing: &Standing, user: &User) -> Result<(), Status> {
        if user.name == ANONYMOUS || standing.proof.is_cancelled() {
            return Ok(());
        }
        if let Some(charge) = self.charge(user)? {
            let _another_request_was_first = standing.charge.set(charge);
        }
        standing.proof.cancel();
        Ok(())
    }

    /// Completes if a connection has to give way before it is admitted.
    pub(crate) async fn displaced(&self, standing: &Standing, source: IpAddr) {
        standing.displaced(&self.of_strangers, source).await;
    }

    /// `None` for a user without a limit.
    fn charge(&self, user: &User) -> Result<Option<Charge>, Status> {
        // The member that forwards a request has counted it.
        let Some(payer) = Payer::of(user).filter(|_| user.name != FRONT_PROXY_USER) else {
            return Ok(None);
        };
        let Payer::Namespace(namespace) = &payer else {
            return self.of_senders.charge(payer, 1).map(Some);
        };
        let snapshot = self.store.snapshot();
        let key = Key::object("", "namespaces", None, namespace);
        let home = snapshot.get(&key);
        if home.is_some_and(|home| !is_tenant(home.index.labels.get(TENANT))) {
            return Ok(None);
        }
        let charged = self.of_senders.charge(payer.clone(), 1).or_else(|_| {
            let pods = snapshot.count(&Key::prefix("", "pods", Some(namespace.as_str())), None);
            let extra = pods * CONNECTIONS_PER_POD;
            self.of_senders.charge_with_room(payer.clone(), 1, extra)
        });
        charged.map(Some)
    }
}

impl Standing {
    /// Lets a request vouch for its connection, if none has yet.
    pub(crate) fn attach(&self, request: &mut Extensions) {
        if !self.proof.is_cancelled() {
            request.insert(self.clone());
        }
    }

    /// Holds one of `places` until the proof. Completes if the connection loses that place.
    async fn displaced(&self, places: &Places<IpAddr>, source: IpAddr) {
        if !self.proof.is_cancelled() {
            let Some(place) = places.take_anyway(source) else {
                return;
            };
            place.hold(self.proof.cancelled()).await;
            // The proof may have come before the loss, while this task waited for its turn.
            if !self.proof.is_cancelled() {
                return;
            }
        }
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_connections_without_credentials_give_way() {
        let (places, source) = (Places::new(1), IpAddr::from([192, 0, 2, 1]));
        let [user, first, second] = [(); 3].map(|()| Standing::default());
        let mut of_user = Box::pin(user.displaced(&places, source));
        assert!(of_user.as_mut().now_or_never().is_none());
        let mut request = Extensions::new();
        user.attach(&mut request);
        request.get::<Standing>().unwrap().proof.cancel();

        let mut of_first = Box::pin(first.displaced(&places, source));
        let mut of_second = Box::pin(second.displaced(&places, source));
        assert!(of_first.as_mut().now_or_never().is_none());
        assert!(of_second.as_mut().now_or_never().is_none());
        assert!(of_first.now_or_never().is_some());
        assert!(of_user.now_or_never().is_none());
    }
}
