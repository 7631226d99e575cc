//! Connects to a server that a namespaced object names.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use fairlead_api::json::list;
use fairlead_http::{Detour, Origin};
use fairlead_store::{Key, Snapshot};
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::time::timeout;

use super::{CONNECT_WAIT, Outbound, look_up};
use crate::{Cause, Destination, Endpoint, Socket, reach::Reach};

impl Outbound {
    /// As [`dial`](Self::dial), for a server that an object of `namespace` names, or that such a server names in turn.
    /// It looks a name up once, and connects only to those of its addresses that are open to the namespace. The ClusterIP
    /// of one of the namespace's own Services stands for that Service. A server on the Internet is reached through
    /// the member's proxy for HTTPS, if it has one.
    ///
    /// The caller must have checked that the namespace may use a [`Destination::Service`].
    ///
    /// # Errors
    /// [`Cause::Closed`] if no address is open, and otherwise as `dial`.
    pub fn dial_for<'a>(
        &'a self,
        namespace: &'a str,
        destination: &'a Destination,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, Cause>> {
        Box::pin(async move {
            let snapshot = self.store.snapshot();
            let reach = Reach::of(&snapshot, namespace);
            let service = service_at(&snapshot, namespace, destination);
            drop(snapshot);
            let destination = service.as_ref().unwrap_or(destination);
            let home = match destination {
                Destination::Service { namespace, .. } => namespace.as_str(),
                Destination::Endpoint(_) => namespace,
            };
            let (endpoints, mut failure) = self.endpoints(destination)?;
            for endpoint in endpoints {
                let failed = |error| Cause::Connect {
                    endpoint: endpoint.to_string(),
                    error,
                };
                let connecting = async {
                    match &endpoint {
                        Endpoint::Direct { host, port } => {
                            let origin = Origin {
                                is_secure: true,
                                host,
                                port: *port,
                            };
                            let detour = self.config.proxies.detour(origin).await;
                            if let Some(detour) = detour.map_err(failed)? {
                                let tunnel = self.tunnel_for(&reach, &endpoint, detour).await;
                                return tunnel.map_err(failed)?.map_err(Cause::Closed);
                            }
                            let open = self.open_addresses(&reach, host, *port).await;
                            let open = open.map_err(failed)?.map_err(Cause::Closed)?;
                            connect(open).await.map_err(failed)
                        }
                        Endpoint::Pod(pod) if reach.is_separated && pod.namespace != home => {
                            Err(Cause::Closed(format!(
                                "the endpoint {endpoint} is not a pod of the namespace {home}: name a Service of the pod's own namespace"
                            )))
                        }
                        Endpoint::Pod(_) => self.socket(&endpoint).await.map_err(failed),
                    }
                };
                let connected = timeout(CONNECT_WAIT, connecting).await;
                match connected.unwrap_or_else(|_| Err(failed(io::ErrorKind::TimedOut.into()))) {
                    Ok(socket) => return Ok(socket),
                    Err(cause) => failure = cause,
                }
            }
            Err(failure)
        })
    }

    /// The inner error says why the server is closed.
    async fn tunnel_for(
        &self,
        reach: &Reach,
        endpoint: &Endpoint,
        Detour { proxy, addresses }: Detour,
    ) -> io::Result<Result<Box<dyn Socket>, String>> {
        let Origin { host, port, .. } = proxy.origin();
        let listening = look_up(host, port).await;
        let listening =
            listening.map_err(|error| io::Error::other(format!("the proxy {proxy}: {error}")))?;
        let own = self.surroundings.own(&self.store, &self.config.ranges);
        let (own, name) = (own.await?, endpoint.to_string());
        let authority = match reach.admit_through(&listening, &name, &addresses, &own) {
            Ok(authority) => authority,
            Err(why) => return Ok(Err(why)),
        };
        match proxy.tunnel(&authority).await {
            Ok(tunnel) => Ok(Ok(Box::new(tunnel))),
            Err(error) if authority == name => Err(error),
            Err(error) => Err(io::Error::other(format!(
                "{error}. If the proxy admits servers only by name, {}",
                reach.advice_on(&listening)
            ))),
        }
    }

    /// The inner error says why the first address is closed, if all are.
    async fn open_addresses(
        &self,
        reach: &Reach,
        host: &str,
        port: u16,
    ) -> io::Result<Result<Vec<SocketAddr>, String>> {
        let found = look_up(host, port).await?;
        let own = self.surroundings.own(&self.store, &self.config.ranges);
        let own = own.await?;
        let (mut open, mut refusal) = (Vec::new(), None);
        for address in found {
            match reach.admit(address, &own) {
                Ok(address) => open.push(address),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        Ok(refusal.filter(|_| open.is_empty()).map_or(Ok(open), Err))
    }
}

async fn connect(addresses: Vec<SocketAddr>) -> io::Result<Box<dyn Socket>> {
    Ok(Box::new(fairlead_http::race(addresses).await?))
}

/// The namespace's Service whose ClusterIP `destination` is.
fn service_at(
    snapshot: &Snapshot,
    namespace: &str,
    destination: &Destination,
) -> Option<Destination> {
    let Destination::Endpoint(Endpoint::Direct { host, port }) = destination else {
        return None;
    };
    let address = host.parse::<IpAddr>().ok()?.to_string();
    let prefix = Key::prefix("", "services", Some(namespace));
    let found = snapshot.range(&prefix, None).find(|entry| {
        // Only the Services that mention the address are decoded.
        std::str::from_utf8(&entry.value).is_ok_and(|text| text.contains(&address))
            && serde_json::from_slice::<Value>(&entry.value).is_ok_and(|service| {
                let mut own = list(&service, "/spec/clusterIPs").iter();
                own.any(|it| it.as_str() == Some(address.as_str()))
            })
    })?;
    Some(Destination::Service {
        namespace: namespace.to_owned(),
        name: found.key.name().to_owned(),
        port: *port,
    })
}
