//! The ids of services, backends and nodes, on the wire and in the maps.
//!
//! An id is written to the store before it is published, and stays with its owner, so all leaders and nodes agree on
//! it. A freed id is reused only after all others. A flow or a packet that still names it therefore matches nothing,
//! instead of another owner.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::{Index, Revision, RevisionedBytes};
use fairlead_objects::ObjectName;
use fairlead_store::{CommitError, Expect, Key, Op, Snapshot, Store, Transaction};
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{rejected::Problem, shares::sort_for_removal};

const SERVICES: &str = "/registry/net.fairlead.io/dataplaneids/";
const NODES: &str = "/registry/net.fairlead.io/dataplanenodes/";
const CURSORS: &str = "/registry/net.fairlead.io/dataplanecursors/cluster";

/// The largest id of each kind, which the nodes' tables limit.
const SERVICE_MAX: u32 = (1 << 16) - 1;
const BACKEND_MAX: u32 = (1 << 18) - 1;
const NODE_MAX: u32 = (1 << 14) - 1;

/// How many records one transaction writes at most.
const BATCH_MAX: usize = 256;

/// One port of a Service in one family: its name and protocol. A client gets a backend of its own family, so each
/// family has its own table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PortKey {
    pub(crate) name: String,
    pub(crate) protocol: String,
    pub(crate) is_ipv6: bool,
}

impl PortKey {
    fn text(&self) -> String {
        let family = if self.is_ipv6 { "/IPv6" } else { "" };
        format!("{}/{}{family}", self.name, self.protocol)
    }

    fn backend(&self, address: IpAddr, port: u16) -> String {
        format!(
            "{} {}",
            self.text(),
            std::net::SocketAddr::new(address, port)
        )
    }
}

/// The things that need an id: each Service's ports, each port's backends, and the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) services: BTreeMap<ObjectName, BTreeMap<PortKey, BTreeSet<(IpAddr, u16)>>>,
    pub(crate) nodes: BTreeSet<String>,
    /// Set for a partial list: the Services that were removed. Services that are in neither list keep their ids.
    pub(crate) gone: Option<BTreeSet<ObjectName>>,
}

impl Wanted {
    /// The Services that must go without ids, so that there are enough for all the others.
    fn excess(&self) -> OrdSet<ObjectName> {
        let mut kept = Vec::from_iter(self.services.iter().map(|(name, ports)| {
            let backends: usize = ports.values().map(BTreeSet::len).sum();
            (name, [ports.len(), backends])
        }));
        let mut excess = OrdSet::new();
        for (kind, max) in [SERVICE_MAX, BACKEND_MAX].into_iter().enumerate() {
            let mut total: usize = kept.iter().map(|(_, counts)| counts[kind]).sum();
            if total > max as usize {
                sort_for_removal(&mut kept, |counts| counts[kind]);
            }
            while total > max as usize
                && let Some((name, counts)) = kept.pop()
            {
                excess.insert(name.clone());
                total -= counts[kind];
            }
        }
        excess
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ServiceRecord {
    ports: BTreeMap<String, u32>,
    backends: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct NodeRecord {
    id: u32,
}

/// The number each kind gave out last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Cursors {
    service: u32,
    backend: u32,
    node: u32,
}

/// All numbers given out. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identities {
    services: OrdMap<ObjectName, Arc<ServiceRecord>>,
    nodes: OrdMap<String, NodeRecord>,
    cursors: Cursors,
    /// Whether something found no free id.
    is_short: bool,
    /// Whether the last assignment found no free id for a port or a backend.
    is_crowded: bool,
    /// The Services that have given way to the others.
    excess: OrdSet<ObjectName>,
    /// The revision of the cursors' last write. Every write requires that it is unchanged.
    written: Option<Revision>,
}

/// Why numbers could not be given out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// They could not be written, and so must not be used.
    #[error("ids of services and backends not written")]
    Commit(#[source] CommitError),
}

impl Identities {
    /// As the store has them. A record that cannot be read counts as absent: its owner gets new
    /// numbers.
    pub(crate) fn load(snapshot: &Snapshot) -> Self {
        let services = snapshot.range(SERVICES, None).filter_map(|entry| {
            let (namespace, name) = entry.key.as_str().strip_prefix(SERVICES)?.split_once('/')?;
            let record = Arc::new(decode(&entry.value)?);
            Some((ObjectName::new(namespace, name), record))
        });
        let nodes = snapshot
            .range(NODES, None)
            .filter_map(|entry| Some((entry.key.name().to_owned(), decode(&entry.value)?)));
        let entry = snapshot.get(&Key::raw(CURSORS));
        let cursors = entry.and_then(|entry| decode(&entry.value));
        Self {
            written: entry.map(|entry| entry.revision),
            services: services.collect(),
            nodes: nodes.collect(),
            cursors: cursors.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Whether something still needs an id, so that all objects must be examined.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short || self.is_crowded || !self.excess.is_empty()
    }

    /// Whether a port or a backend lacks an id that it should have. One assignment for all objects takes the ids from
    /// the Services that give way, and the next hands them on. So no crash leaves an id in two records.
    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded
    }

    /// Why a Service has no ids, if it has given way.
    pub(crate) fn problem(&self, name: &ObjectName) -> Option<Problem> {
        self.excess.contains(name).then(|| Problem {
            reason: "TooLarge",
            message: format!(
                "the Service is not served, because all Services together may have {SERVICE_MAX} ports and \
                 {BACKEND_MAX} backends, and its namespace takes the most: give fewer Services, ports or endpoints"
            ),
        })
    }

    /// The number of a port of a Service.
    pub(crate) fn service(&self, name: &ObjectName, port: &PortKey) -> Option<u32> {
        self.services.get(name)?.ports.get(&port.text()).copied()
    }

    /// The number of a backend of such a port.
    pub(crate) fn backend(
        &self,
        name: &ObjectName,
        port: &PortKey,
        address: IpAddr,
        number: u16,
    ) -> Option<u32> {
        self.services
            .get(name)?
            .backends
            .get(&port.backend(address, number))
            .copied()
    }

    /// How many numbers a Service has, those of its ports and of their backends.
    pub(crate) fn count(&self, name: &ObjectName) -> usize {
        let record = self.services.get(name);
        record.map_or(0, |record| record.ports.len() + record.backends.len())
    }

    /// The Services that have other numbers than `before`.
    pub(crate) fn since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a ObjectName> {
        let differences = before.services.diff(&self.services);
        differences.map(|difference| match difference {
            DiffItem::Add(name, _)
            | DiffItem::Update { new: (name, _), .. }
            | DiffItem::Remove(name, _) => name,
        })
    }

    /// The number of a node.
    pub(crate) fn node(&self, name: &str) -> Option<u32> {
        self.nodes.get(name).map(|record| record.id)
    }

    /// Returns the ids after giving one to everything in `wanted`, and freeing all others. If ids run out, some
    /// things get none. Only a complete list can tell which Services must give way.
    pub(crate) fn assign(&self, wanted: &Wanted) -> Self {
        let mut next = Self {
            cursors: self.cursors,
            written: self.written,
            ..Self::default()
        };
        if let Some(gone) = &wanted.gone {
            next.services = self.services.clone();
            next.is_short = self.is_short();
            for name in gone {
                next.services.remove(name);
            }
        } else {
            next.excess = wanted.excess();
        }
        let (mut services, mut backends) = (None, None);
        let ports_taken = || self.records().flat_map(|one| one.ports.values());
        let backends_taken = || self.records().flat_map(|one| one.backends.values());
        let cursors = &mut next.cursors;
        let nothing = ServiceRecord::default();
        for (name, ports) in &wanted.services {
            if next.excess.contains(name) {
                continue;
            }
            let old = self.services.get(name).map_or(&nothing, |record| record);
            let mut record = ServiceRecord::default();
            for (port, endpoints) in ports {
                let text = port.text();
                let known = old.ports.get(&text).copied();
                let id = known.or_else(|| {
                    draw(
                        &mut cursors.service,
                        taken(&mut services, ports_taken),
                        SERVICE_MAX,
                    )
                });
                next.is_crowded |= id.is_none();
                record.ports.extend(id.map(|id| (text, id)));
                for (address, number) in endpoints {
                    let text = port.backend(*address, *number);
                    let known = old.backends.get(&text).copied();
                    let id = known.or_else(|| {
                        draw(
                            &mut cursors.backend,
                            taken(&mut backends, backends_taken),
                            BACKEND_MAX,
                        )
                    });
                    next.is_crowded |= id.is_none();
                    record.backends.extend(id.map(|id| (text, id)));
                }
            }
            next.services.insert(name.clone(), Arc::new(record));
        }
        if self.nodes.keys().eq(&wanted.nodes) {
            next.nodes = self.nodes.clone();
            return next;
        }
        let mut nodes: HashSet<u32> = self.nodes.values().map(|record| record.id).collect();
        for name in &wanted.nodes {
            let known = self.nodes.get(name).map(|record| record.id);
            let id = known.or_else(|| draw(&mut cursors.node, &mut nodes, NODE_MAX));
            next.is_short |= id.is_none();
            next.nodes
                .extend(id.map(|id| (name.clone(), NodeRecord { id })));
        }
        next
    }

    fn records(&self) -> impl Iterator<Item = &ServiceRecord> {
        self.services.values().map(|record| &**record)
    }

    /// The records that differ from `previous`.
    fn changes(&self, previous: &Self) -> Vec<Op> {
        let mut ops = Vec::new();
        for difference in previous.services.diff(&self.services) {
            let key = |name: &ObjectName| Key::raw(format!("{SERVICES}{name}"));
            ops.push(match difference {
                DiffItem::Add(name, record)
                | DiffItem::Update {
                    new: (name, record),
                    ..
                } => put(key(name), Expect::Any, &**record),
                DiffItem::Remove(name, _) => delete(key(name)),
            });
        }
        for difference in previous.nodes.diff(&self.nodes) {
            let key = |name: &String| Key::raw(format!("{NODES}{name}"));
            ops.push(match difference {
                DiffItem::Add(name, record)
                | DiffItem::Update {
                    new: (name, record),
                    ..
                } => put(key(name), Expect::Any, record),
                DiffItem::Remove(name, _) => delete(key(name)),
            });
        }
        ops
    }

    /// Assigns the wanted ids and writes them. No id is used before it is written.
    ///
    /// # Errors
    /// The write failed, for example because another member assigned ids meanwhile. So a former leader cannot assign
    /// an id twice. After an error, load the ids again.
    pub(crate) async fn ensure(&mut self, wanted: &Wanted, store: &Store) -> Result<(), Error> {
        let mut next = self.assign(wanted);
        let changes = next.changes(self);
        for batch in changes.chunks(BATCH_MAX) {
            // The cursor first: a number is skipped rather than given out twice.
            let unmoved = next.written.map_or(Expect::Absent, Expect::Revision);
            let mut ops = vec![put(Key::raw(CURSORS), unmoved, &next.cursors)];
            ops.extend(batch.iter().cloned());
            let transaction = Transaction {
                checks: Vec::new(),
                ops,
            };
            let committed = store.commit(transaction).await.map_err(Error::Commit)?;
            let cursors = committed.entries.into_iter().next().flatten();
            next.written = cursors.map(|entry| entry.revision);
        }
        *self = next;
        Ok(())
    }
}

/// The ids in use. They are collected only when a new id is needed.
fn taken<'a, I: Iterator<Item = &'a u32>>(
    known: &mut Option<HashSet<u32>>,
    all: impl FnOnce() -> I,
) -> &mut HashSet<u32> {
    known.get_or_insert_with(|| all().copied().collect())
}

/// The first free id after the cursor, wrapping around. It is never 0.
fn draw(cursor: &mut u32, taken: &mut HashSet<u32>, max: u32) -> Option<u32> {
    if taken.len() >= max as usize {
        return None;
    }
    loop {
        *cursor = if *cursor >= max { 1 } else { *cursor + 1 };
        if taken.insert(*cursor) {
            return Some(*cursor);
        }
    }
}

fn delete(key: Key) -> Op {
    Op::Delete {
        key,
        expect: Expect::Any,
    }
}

fn put(key: Key, expect: Expect, record: &impl Serialize) -> Op {
    let json = serde_json::to_string(record).expect("maps of numbers always serialise");
    let value = RevisionedBytes {
        head: b"{\"resourceVersion\":\"".to_vec().into(),
        tail: format!("\",{}", &json[1..]).into_bytes().into(),
    };
    Op::Put {
        key,
        expect,
        value,
        index: Index::default().into(),
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port() -> PortKey {
        PortKey {
            name: "http".to_owned(),
            protocol: "TCP".to_owned(),
            is_ipv6: false,
        }
    }

    fn wanted(services: &[(&str, &[u8])]) -> Wanted {
        let services = services.iter().map(|(name, hosts)| {
            let endpoints = hosts
                .iter()
                .map(|host| (IpAddr::from([10, 244, 0, *host]), 8080));
            let ports = BTreeMap::from([(port(), endpoints.collect())]);
            (ObjectName::new("shop", *name), ports)
        });
        Wanted {
            services: services.collect(),
            nodes: BTreeSet::from(["n1".to_owned()]),
            gone: None,
        }
    }

    fn backend(identities: &Identities, service: &str, host: u8) -> Option<u32> {
        identities.backend(
            &ObjectName::new("shop", service),
            &port(),
            [10, 244, 0, host].into(),
            8080,
        )
    }

    #[test]
    fn each_of_5000_nodes_gets_a_number() {
        let wanted = Wanted {
            nodes: (0..5_000).map(|number| format!("n{number}")).collect(),
            ..Wanted::default()
        };
        let identities = Identities::default().assign(&wanted);
        let ids = wanted.nodes.iter().filter_map(|name| identities.node(name));
        assert_eq!(ids.collect::<BTreeSet<_>>().len(), 5_000);
        const { assert!(NODE_MAX < fairlead_dataplane_common::maps::NODES_MAX) };
    }

    #[test]
    fn numbers_stay_while_their_owner_lives_and_are_not_reused_at_once() {
        let first = Identities::default().assign(&wanted(&[("a", &[1, 2]), ("b", &[1])]));
        assert_eq!(backend(&first, "a", 1), Some(1));
        assert_eq!(backend(&first, "b", 1), Some(3));
        assert_eq!(first.node("n1"), Some(1));

        let second = first.assign(&wanted(&[("a", &[2, 3])]));
        assert_eq!(backend(&second, "a", 2), backend(&first, "a", 2));
        assert_eq!(backend(&second, "a", 1), None);
        assert_eq!(backend(&second, "a", 3), Some(4));
        let third = second.assign(&wanted(&[("a", &[1, 2, 3])]));
        assert_eq!(backend(&third, "a", 1), Some(5));
    }

    #[test]
    fn services_that_nothing_is_said_of_keep_their_numbers() {
        let first = Identities::default().assign(&wanted(&[("a", &[1]), ("b", &[1]), ("c", &[1])]));
        let partly = Wanted {
            gone: Some([ObjectName::new("shop", "c")].into()),
            ..wanted(&[("b", &[1, 2])])
        };
        let second = first.assign(&partly);
        let all = wanted(&[("a", &[1]), ("b", &[1, 2])]);
        assert_eq!(second, first.assign(&all));
        assert_eq!(backend(&second, "b", 2), Some(4));
    }

    #[test]
    fn only_changed_records_are_written() {
        let first = Identities::default().assign(&wanted(&[("a", &[1]), ("b", &[1])]));
        assert_eq!(first.changes(&Identities::default()).len(), 3);
        assert_eq!(
            first
                .assign(&wanted(&[("a", &[1]), ("b", &[1])]))
                .changes(&first),
            []
        );
        let second = first.assign(&wanted(&[("a", &[1, 2])]));
        let keys: Vec<_> = second
            .changes(&first)
            .into_iter()
            .map(|op| match op {
                Op::Put { key, .. } => format!("put {key}"),
                Op::Delete { key, .. } => format!("delete {key}"),
            })
            .collect();
        assert_eq!(
            keys,
            [
                format!("put {SERVICES}shop/a"),
                format!("delete {SERVICES}shop/b")
            ]
        );
    }

    #[test]
    fn namespace_with_all_ids_gives_way_until_there_is_capacity() {
        let mut all = wanted(&[]);
        for service in 0..255 {
            let ports = (0..257).map(|number| PortKey {
                name: number.to_string(),
                ..port()
            });
            let ports = ports.map(|key| (key, BTreeSet::new())).collect();
            all.services
                .insert(ObjectName::new("greedy", format!("s{service:03}")), ports);
        }
        let full = Identities::default().assign(&all);
        assert!(!full.is_short());

        let (web, last) = (
            ObjectName::new("shop", "web"),
            ObjectName::new("greedy", "s254"),
        );
        let added = Wanted {
            gone: Some(BTreeSet::new()),
            ..wanted(&[("web", &[1])])
        };
        let crowded = full.assign(&added);
        assert!(crowded.is_crowded() && crowded.service(&web, &port()).is_none());
        all.services.extend(added.services);
        let shared = crowded.assign(&all).assign(&all);
        assert!(shared.is_short() && !shared.is_crowded());
        assert!(shared.service(&web, &port()).is_some() && shared.problem(&web).is_none());
        assert!(shared.count(&last) == 0 && shared.problem(&last).is_some());

        all.services.remove(&web);
        let again = shared.assign(&all).assign(&all);
        assert!(!again.is_short() && again.count(&last) == 257);
    }

    #[test]
    fn numbers_go_round_and_run_out() {
        let (mut cursor, mut taken) = (2, HashSet::from([1]));
        assert_eq!(draw(&mut cursor, &mut taken, 3), Some(3));
        assert_eq!(draw(&mut cursor, &mut taken, 3), Some(2));
        assert_eq!(draw(&mut cursor, &mut taken, 3), None);
    }

    #[tokio::test]
    async fn member_that_missed_anothers_numbers_gives_out_none_until_it_has_loaded_them() {
        let directory = tempfile::tempdir().unwrap();
        let config = fairlead_store::Config {
            data_dir: directory.path().to_owned(),
            member: fairlead_store::MemberId(1),
            cluster_id: "test".to_owned(),
            endpoint: "https://198.18.0.11:6445".to_owned(),
            tls: None,
            timing: fairlead_store::Timing::default(),
            limits: fairlead_store::Limits::default(),
        };
        let store = Store::open(config).await.unwrap();
        store.initialize().await.unwrap();
        let mut led = store.leadership();
        led.wait_for(|now| now.is_leader).await.unwrap();

        let mut deposed = Identities::load(&store.snapshot());
        let mut leading = deposed.clone();
        leading
            .ensure(&wanted(&[("a", &[1])]), &store)
            .await
            .unwrap();
        leading
            .ensure(&wanted(&[("a", &[1, 2])]), &store)
            .await
            .unwrap();
        let late = wanted(&[("b", &[1])]);
        assert!(deposed.ensure(&late, &store).await.is_err());
        assert_eq!(Identities::load(&store.snapshot()), leading);

        let mut deposed = Identities::load(&store.snapshot());
        deposed.ensure(&late, &store).await.unwrap();
        assert_eq!(backend(&deposed, "b", 1), Some(3));
        store.shutdown().await;
    }
}
