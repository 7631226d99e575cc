//! Executing a plan's actions on the maps, one at a time.

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    Address, BackendEntry, EndpointKey, FrontendKey, Meta, RouteKey, ServiceEntry, SourceRangeKey,
    maps as names,
};
use fairlead_plan::action::Action;
use fairlead_plan::entries::{Prefix, SourceRange};

use super::Tables;
use super::access::{absent_is_fine, insert, remove, write};
use super::error::Error;

impl Tables {
    /// Runs `change` and then starts a new epoch, which invalidates the programs' shortcuts. Use it
    /// for every change that affects pods' packets.
    pub fn change(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let changed = change(self);
        let epoch = self.epochs.get(&0, 0);
        let epoch = epoch.map_err(Error::of("read", names::EPOCHS))?;
        let written = self.epochs.set(0, &epoch.wrapping_add(1), 0);
        written.map_err(Error::of("write", names::EPOCHS))?;
        changed
    }

    /// Executes a run of actions that [can be merged](Action::may_be_one) into one write.
    pub fn execute(&mut self, together: &[Action]) -> Result<(), Error> {
        let [Action::WriteBackend { slot, .. }, _, ..] = together else {
            return together
                .iter()
                .try_for_each(|action| self.execute_one(action));
        };
        let entries = together.iter().filter_map(|action| match action {
            Action::WriteBackend { entry, .. } => Some(*entry),
            _ => None,
        });
        let entries: Vec<BackendEntry> = entries.collect();
        write(&mut self.backends, names::BACKENDS, *slot, &entries)
    }

    fn execute_one(&mut self, action: &Action) -> Result<(), Error> {
        match action {
            Action::WriteNode { slot, entry } => {
                write(&mut self.nodes, names::NODES, *slot, &[*entry])
            }
            Action::SetNodeAddress { address, slot } => insert(
                &mut self.node_addresses,
                names::NODE_ADDRESSES,
                *address,
                *slot,
            ),
            Action::RemoveNodeAddress { address } => {
                remove(&mut self.node_addresses, names::NODE_ADDRESSES, address)
            }
            Action::SetNodeId { id, slot } => {
                insert(&mut self.node_ids, names::NODE_IDS, *id, *slot)
            }
            Action::RemoveNodeId { id } => remove(&mut self.node_ids, names::NODE_IDS, id),
            Action::WriteBackend { slot, entry } => {
                write(&mut self.backends, names::BACKENDS, *slot, &[*entry])
            }
            Action::SetBackendId { id, slot } => {
                insert(&mut self.backend_ids, names::BACKEND_IDS, id.0, *slot)
            }
            Action::RemoveBackendId { id } => {
                remove(&mut self.backend_ids, names::BACKEND_IDS, &id.0)
            }
            Action::WriteTable {
                range, elements, ..
            } => self
                .lut
                .write(range.offset, elements)
                .map_err(Error::of("write", names::LUT)),
            Action::WriteGuards { image } => self
                .guards
                .write(image)
                .map_err(Error::of("write", names::GUARDS)),
            Action::KeepTable { .. } | Action::FreeTable { .. } | Action::FreeGuards => Ok(()),
            Action::ResetStats { slot } => self.reset_stats(*slot),
            Action::ForgetDrops { slot } => self.forget_drops(*slot),
            Action::FoldStats { slot, service } => self.fold_stats(*slot, *service),
            Action::WriteLoad { slot, load } => self.write_load(*slot, *load),
            Action::AddSourceRange { range } => self
                .source_ranges
                .insert(&source_key(range), &0, 0)
                .map_err(Error::of("write", names::SOURCE_RANGES)),
            Action::RemoveSourceRange { range } => absent_is_fine(
                self.source_ranges.remove(&source_key(range)),
                names::SOURCE_RANGES,
            ),
            Action::SetQuicServer { key, entry } => {
                insert(&mut self.quic_servers, names::QUIC_SERVERS, *key, *entry)
            }
            Action::RemoveQuicServer { key } => {
                remove(&mut self.quic_servers, names::QUIC_SERVERS, key)
            }
            Action::WriteService { bank, slot, entry } => {
                let index = ServiceEntry::index(*bank as u32, *slot);
                write(&mut self.services, names::SERVICES, index, &[*entry])
            }
            Action::WriteBucket { bank, write } => {
                let index = FrontendKey::index(*bank as u32, write.bucket);
                self::write(
                    &mut self.frontends,
                    names::FRONTENDS,
                    index,
                    &[write.content],
                )
            }
            Action::SetRoute { prefix, entry } => self
                .routes
                .insert(&trie_key(prefix), entry, 0)
                .map_err(Error::of("write", names::ROUTES)),
            Action::RemoveRoute { prefix } => {
                absent_is_fine(self.routes.remove(&trie_key(prefix)), names::ROUTES)
            }
            Action::AddVipPrefix { prefix } => self
                .vip_prefixes
                .insert(&trie_key(prefix), &prefix.vip(), 0)
                .map_err(Error::of("write", names::VIP_PREFIXES)),
            Action::RemoveVipPrefix { prefix } => absent_is_fine(
                self.vip_prefixes.remove(&trie_key(prefix)),
                names::VIP_PREFIXES,
            ),
            Action::WriteNextHops { first, hops } => {
                write(&mut self.next_hops, names::NEXT_HOPS, *first, hops)
            }
            Action::AddRouter { vpc, address } => {
                let key = endpoint_key((*vpc, *address));
                insert(&mut self.routers, names::ROUTERS, key, 0)
            }
            Action::RemoveRouter { vpc, address } => {
                let key = endpoint_key((*vpc, *address));
                remove(&mut self.routers, names::ROUTERS, &key)
            }
            Action::SetFloating { from, to } => {
                let (from, to) = (endpoint_key(*from), endpoint_key(*to));
                insert(&mut self.floating, names::FLOATING, from, to)
            }
            Action::RemoveFloating { from } => {
                remove(&mut self.floating, names::FLOATING, &endpoint_key(*from))
            }
            Action::SetVpc { vpc, flags } => insert(&mut self.vpcs, names::VPCS, *vpc, *flags),
            Action::RemoveVpc { vpc } => remove(&mut self.vpcs, names::VPCS, vpc),
            Action::Policy(action) => self.execute_policy(action),
            Action::WriteConfig { config } => self
                .config
                .set(0, config, 0)
                .map_err(Error::of("write", names::CONFIG)),
            Action::SetGeneration { generation } => {
                let meta = Meta {
                    generation: generation.0,
                    schema_version: names::SCHEMA_VERSION,
                    padding: 0,
                };
                self.meta
                    .set(0, &meta, 0)
                    .map_err(Error::of("write", names::META))
            }
        }
    }
}

fn endpoint_key((vpc, address): (u32, Address)) -> EndpointKey {
    EndpointKey { address, vpc }
}

fn trie_key(prefix: &Prefix) -> Key<RouteKey> {
    Key::new(
        prefix.bits,
        RouteKey {
            vpc_be: prefix.vpc.to_be(),
            address: prefix.address,
        },
    )
}

fn source_key(range: &SourceRange) -> Key<SourceRangeKey> {
    Key::new(
        range.bits,
        SourceRangeKey {
            service_be: range.service.0.to_be(),
            client: range.address,
        },
    )
}
