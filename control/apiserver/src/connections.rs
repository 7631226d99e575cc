//! Bounds the connections of each user and tenant, and those on which nobody has shown valid credentials yet. Each can
//! hold a megabyte or more, in its buffers and in a request's head.

use std::{
    future::pending,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use fairlead_access::User;
use fairlead_api::{
    shares::Permits,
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
    response::{Response, too_many_requests},
};

/// The usual value of [`Config::connections_max`](crate::Config::connections_max).
pub const CONNECTIONS_MAX: usize = 2048;
/// A tenant's limit grows with its pods, which its quota bounds.
const CONNECTIONS_PER_POD: usize = 2;

/// The connections of one member.
pub(crate) struct Connections {
    of_strangers: Permits<IpAddr>,
    /// The requests on those connections that have no response yet.
    strangers_requests: Permits<IpAddr>,
    of_senders: Budget,
    store: Store,
}

/// Whether a connection has been admitted with valid credentials. Clones share that.
#[derive(Clone, Default)]
pub(crate) struct ConnectionState {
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
            of_strangers: Permits::new(connections_max),
            strangers_requests: Permits::new(connections_max * 2),
            of_senders: Budget::new(limits),
            store,
        }
    }

    /// Charges a connection to its first user, or answers 429. A refused connection still counts as a stranger's, and
    /// its next request tries again.
    pub(crate) fn admit(&self, state: &ConnectionState, user: &User) -> Result<(), Status> {
        if user.name == ANONYMOUS || state.proof.is_cancelled() {
            return Ok(());
        }
        if let Some(charge) = self.charge(user)? {
            let _another_request_was_first = state.charge.set(charge);
        }
        state.proof.cancel();
        Ok(())
    }

    /// Completes if a connection has to give way before it is admitted.
    pub(crate) async fn displaced(&self, state: &ConnectionState, source: IpAddr) {
        state.displaced(&self.of_strangers, source).await;
    }

    /// Awaits a request's response. Until its connection is admitted, the request may have to give way, with 429.
    pub(crate) async fn await_response(
        &self,
        state: Option<ConnectionState>,
        source: IpAddr,
        answering: impl Future<Output = Result<Response, Status>>,
    ) -> Result<Response, Status> {
        let Some(state) = state else {
            return answering.await;
        };
        // The box keeps this out of the futures of all other requests.
        let holding = Box::pin(state.hold(&self.strangers_requests, source, answering));
        holding.await.unwrap_or_else(|| Err(too_many_requests()))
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
            self.of_senders.charge_with_extra(payer.clone(), 1, extra)
        });
        charged.map(Some)
    }
}

impl ConnectionState {
    /// Lets a request vouch for its connection, if none has yet.
    pub(crate) fn attach(&self, request: &mut Extensions) {
        if !self.proof.is_cancelled() {
            request.insert(self.clone());
        }
    }

    /// Runs `work`, which takes one of `permits` if it has to wait before the proof. `None` if it loses that permit.
    async fn hold<T>(
        &self,
        permits: &Permits<IpAddr>,
        source: IpAddr,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.displaced(permits, source) => None,
        }
    }

    /// Holds one of `permits` until the proof. Completes if the connection loses that permit.
    async fn displaced(&self, permits: &Permits<IpAddr>, source: IpAddr) {
        if !self.proof.is_cancelled() {
            let Some(permit) = permits.take_anyway(source) else {
                return;
            };
            permit.hold(self.proof.cancelled()).await;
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
    fn waiting_requests_without_credentials_give_way_even_on_one_connection() {
        let (permits, source) = (Permits::new(1), IpAddr::from([192, 0, 2, 1]));
        let state = ConnectionState::default();
        let [mut first, mut second] =
            [(); 2].map(|()| Box::pin(state.hold(&permits, source, pending::<()>())));
        assert_eq!(first.as_mut().now_or_never(), None);
        let at_once = state.hold(&permits, source, std::future::ready(()));
        assert_eq!(at_once.now_or_never(), Some(Some(())));
        assert_eq!(first.as_mut().now_or_never(), None);

        assert_eq!(second.as_mut().now_or_never(), None);
        assert_eq!(first.now_or_never(), Some(None));
    }

    #[test]
    fn only_connections_without_credentials_give_way() {
        let (permits, source) = (Permits::new(1), IpAddr::from([192, 0, 2, 1]));
        let [user, first, second] = [(); 3].map(|()| ConnectionState::default());
        let mut of_user = Box::pin(user.displaced(&permits, source));
        assert!(of_user.as_mut().now_or_never().is_none());
        let mut request = Extensions::new();
        user.attach(&mut request);
        request.get::<ConnectionState>().unwrap().proof.cancel();

        let mut of_first = Box::pin(first.displaced(&permits, source));
        let mut of_second = Box::pin(second.displaced(&permits, source));
        assert!(of_first.as_mut().now_or_never().is_none());
        assert!(of_second.as_mut().now_or_never().is_none());
        assert!(of_first.now_or_never().is_some());
        assert!(of_user.now_or_never().is_none());
    }
}
