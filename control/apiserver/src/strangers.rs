//! Bounds the connections on which nobody has shown valid credentials yet. Each can hold a megabyte or more, in a
//! request's head or in the heads of unread answers.

use std::{future::pending, net::IpAddr};

use fairlead_api::shares::Places;
use http::Extensions;
use tokio_util::sync::CancellationToken;

pub(crate) const CONNECTIONS_MAX: usize = 2048;

/// Whether a connection has shown valid credentials. Clones share that.
#[derive(Clone, Default)]
pub(crate) struct Standing(CancellationToken);

impl Standing {
    /// Lets a request vouch for its connection, if none has yet.
    pub(crate) fn attach(&self, request: &mut Extensions) {
        if !self.0.is_cancelled() {
            request.insert(self.clone());
        }
    }

    pub(crate) fn prove(&self) {
        self.0.cancel();
    }

    /// Holds one of `places` until the proof. Completes if the connection loses that place.
    pub(crate) async fn displaced(&self, places: &Places<IpAddr>, source: IpAddr) {
        if !self.0.is_cancelled() {
            let Some(place) = places.take_anyway(source) else {
                return;
            };
            place.hold(self.0.cancelled()).await;
            // The proof may have come before the loss, while this task waited for its turn.
            if !self.0.is_cancelled() {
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
        request.get::<Standing>().unwrap().prove();

        let mut of_first = Box::pin(first.displaced(&places, source));
        let mut of_second = Box::pin(second.displaced(&places, source));
        assert!(of_first.as_mut().now_or_never().is_none());
        assert!(of_second.as_mut().now_or_never().is_none());
        assert!(of_first.now_or_never().is_some());
        assert!(of_user.now_or_never().is_none());
    }
}
