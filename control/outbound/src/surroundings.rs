//! Finds the cluster's own addresses.

use std::{
    io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use fairlead_api::json::list;
use fairlead_store::{Key, Store};
use http::Uri;
use ipnetwork::IpNetwork;
use serde_json::Value;
use tokio::{sync::Mutex, task::spawn_blocking};

use crate::reach::Own;

/// Reading all Nodes of a large cluster takes too long to do it for each connection.
const LIFE: Duration = Duration::from_secs(30);

/// The last look at the addresses. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Surroundings(Arc<Mutex<Option<Look>>>);

struct Look {
    at: Instant,
    own: Arc<Own>,
}

impl Surroundings {
    /// `ranges` are those that the member was configured with.
    pub(crate) async fn own(&self, store: &Store, ranges: &[IpNetwork]) -> io::Result<Arc<Own>> {
        let mut last = self.0.lock().await;
        if let Some(look) = last.as_ref().filter(|look| look.at.elapsed() < LIFE) {
            return Ok(Arc::clone(&look.own));
        }
        let (store, ranges) = (store.clone(), ranges.to_vec());
        let own = Arc::new(spawn_blocking(move || find(&store, ranges)).await??);
        *last = Some(Look {
            at: Instant::now(),
            own: Arc::clone(&own),
        });
        Ok(own)
    }
}

fn find(store: &Store, ranges: Vec<IpNetwork>) -> io::Result<Own> {
    let mut own = Own {
        ranges,
        ..Own::default()
    };
    let interfaces = nix::ifaddrs::getifaddrs().map_err(|error| {
        io::Error::other(format!("cannot list this member's own addresses: {error}"))
    })?;
    for address in interfaces.filter_map(|interface| interface.address) {
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let v6 = address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip()));
        own.members.extend(v4.or(v6));
    }
    let members = store.members();
    own.members.extend(members.iter().filter_map(|member| {
        let url = member.endpoint.parse::<Uri>().ok()?;
        url.host()?.trim_matches(['[', ']']).parse::<IpAddr>().ok()
    }));
    let snapshot = store.snapshot();
    let each = |group: &str, plural: &str, visit: &mut dyn FnMut(&Value)| {
        for entry in snapshot.range(&Key::prefix(group, plural, None), None) {
            visit(&serde_json::from_slice::<Value>(&entry.value).unwrap_or_default());
        }
    };
    each("", "nodes", &mut |node| {
        let addresses = list(node, "/status/addresses").iter();
        let addresses = addresses.filter_map(|it| it["address"].as_str()?.parse::<IpAddr>().ok());
        own.nodes.extend(addresses);
    });
    each("networking.k8s.io", "servicecidrs", &mut |object| {
        let ranges = list(object, "/spec/cidrs").iter();
        let ranges = ranges.filter_map(|it| it.as_str()?.parse::<IpNetwork>().ok());
        own.ranges.extend(ranges);
    });
    Ok(own)
}
