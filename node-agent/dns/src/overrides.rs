//! The administrator's exceptions for names outside the cluster: extra hosts and stub domains.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use hickory_proto::{
    op::Query,
    rr::{Name, RData, RecordType},
};

use crate::{Config, record, resolution::Reply, reverse::Reversed};

/// See the [module](self).
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Overrides {
    hosts: BTreeMap<Name, Vec<IpAddr>>,
    stub_domains: BTreeMap<Name, Vec<SocketAddr>>,
}

impl Overrides {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            hosts: by_name(&config.hosts),
            stub_domains: by_name(&config.stub_domains),
        }
    }

    /// The reply for an extra host, or for the reverse name of one of its addresses.
    pub(crate) fn resolve(&self, query: &Query) -> Option<Reply> {
        let name = query.name();
        let data: Vec<RData> = match self.hosts.get(name) {
            Some(addresses) => addresses.iter().copied().map(record::address).collect(),
            None => {
                let address = Reversed::of(name).filter(Reversed::is_whole)?.address;
                let hosts = self.hosts.iter().filter(|(_, all)| all.contains(&address));
                hosts
                    .map(|(host, _)| record::pointer(host.clone()))
                    .collect()
            }
        };
        if data.is_empty() {
            return None;
        }
        let is_asked =
            |data: &RData| [RecordType::ANY, data.record_type()].contains(&query.query_type());
        let asked = data.into_iter().filter(is_asked);
        Some(Reply {
            answers: asked.map(|data| record::record(name, data)).collect(),
            ..Reply::default()
        })
    }

    /// The servers of the longest stub domain that contains `name`.
    pub(crate) fn servers_for(&self, name: &Name) -> Option<&[SocketAddr]> {
        let containing = self
            .stub_domains
            .iter()
            .filter(|(domain, _)| domain.zone_of(name));
        let (_, servers) = containing.max_by_key(|(domain, _)| domain.num_labels())?;
        Some(servers)
    }
}

/// The agent has refused a configuration with malformed names.
fn by_name<T: Clone>(table: &BTreeMap<String, T>) -> BTreeMap<Name, T> {
    let named = table.iter().filter_map(|(name, value)| {
        Some((Name::from_ascii(format!("{name}.")).ok()?, value.clone()))
    });
    named.collect()
}
