//! Allocates addresses to this node's pods, one per available family, from the node's ranges or its
//! blocks of a VPC's subnet. Pods in different VPCs may have the same address.
//!
//! The record is a file in the state directory. It is replaced atomically before an address is
//! returned, so a crash never causes a double allocation. This module does not touch interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use fairlead_dataplane_common::ALIASES_MAX;
use fairlead_files::{Survives, write_atomically};
use ipnetwork::IpNetwork;
use serde::{Deserialize, Serialize};

/// An address could not be allocated or released.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The control plane has not given this node a range yet.
    #[error("node has no pod range yet")]
    NoRange,
    /// The control plane has not given this node a block of the subnet yet.
    #[error("node has no block of subnet {subnet} yet")]
    NoBlock {
        /// The subnet.
        subnet: String,
    },
    /// Tenants' pods on this node have used up all [aliases](fairlead_dataplane_common::alias).
    #[error("node has no alias left for a pod of a VPC")]
    NoAlias,
    /// Every address of the range is held by a pod.
    #[error("pod range {range} has no free address")]
    Exhausted {
        /// The node's range.
        range: IpNetwork,
    },
    /// A node has one range of each family at most.
    #[error("pod ranges {first} and {second} are of one family")]
    SameFamily {
        /// The first range.
        first: IpNetwork,
        /// The second range of the same family.
        second: IpNetwork,
    },
    /// The record cannot be read.
    #[error("read address record {}", path.display())]
    Read {
        /// The record's file.
        path: PathBuf,
        /// The filesystem's or the parser's error.
        #[source]
        source: io::Error,
    },
    /// The record cannot be written; nothing has changed.
    #[error("write address record {}", path.display())]
    Write {
        /// The record's file.
        path: PathBuf,
        /// The filesystem's error.
        #[source]
        source: io::Error,
    },
}

/// The file's contents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "stored::Record")]
struct Record {
    /// The node's own ranges, primary family first.
    pools: Vec<Pool>,
    /// The VPC subnets in which the node has blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    subnets: Vec<Blocks>,
    /// By the pod's uid.
    leases: BTreeMap<String, Lease>,
}

/// The VPC subnet that a pod's addresses come from. The default value means the node's own ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subnet {
    /// The VPC's id.
    pub vpc: u32,
    /// The subnet's name; empty in the default VPC.
    pub name: String,
}

/// This node's part of a subnet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Blocks {
    subnet: Subnet,
    /// One or more per family.
    pools: Vec<Pool>,
}

/// One address range and its allocation cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pool {
    range: IpNetwork,
    /// The most recently allocated address. The next search starts after it, which delays reuse as
    /// long as possible: peers may still hold state for a released address.
    last: Option<IpAddr>,
}

/// The resources allocated to a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Its addresses, the primary family's first.
    pub addresses: Vec<IpAddr>,
    /// Where its network namespace is pinned.
    pub namespace: PathBuf,
    /// The subnet of its addresses.
    #[serde(default)]
    pub subnet: Subnet,
    /// The number of its [alias](fairlead_dataplane_common::alias); 0 in the default VPC.
    #[serde(default)]
    pub alias: u16,
}

/// The on-disk formats, including the one written by IPv4-only agents.
mod stored {
    use super::{BTreeMap, Blocks, Deserialize, IpAddr, IpNetwork, Lease, PathBuf, Pool, Subnet};

    #[derive(Deserialize)]
    #[serde(untagged)]
    pub(super) enum Record {
        Pools {
            pools: Vec<Pool>,
            #[serde(default)]
            subnets: Vec<Blocks>,
            leases: BTreeMap<String, Lease>,
        },
        OneRange {
            range: Option<IpNetwork>,
            last: Option<IpAddr>,
            leases: BTreeMap<String, OneAddress>,
        },
    }

    #[derive(Deserialize)]
    pub(super) struct OneAddress {
        address: IpAddr,
        namespace: PathBuf,
    }

    impl From<Record> for super::Record {
        fn from(record: Record) -> Self {
            match record {
                Record::Pools {
                    pools,
                    subnets,
                    leases,
                } => Self {
                    pools,
                    subnets,
                    leases,
                },
                Record::OneRange {
                    range,
                    last,
                    leases,
                } => Self {
                    pools: range
                        .map(|range| Pool { range, last })
                        .into_iter()
                        .collect(),
                    subnets: Vec::new(),
                    leases: leases
                        .into_iter()
                        .map(|(uid, OneAddress { address, namespace })| {
                            let addresses = vec![address];
                            (
                                uid,
                                Lease {
                                    addresses,
                                    namespace,
                                    subnet: Subnet::default(),
                                    alias: 0,
                                },
                            )
                        })
                        .collect(),
                },
            }
        }
    }
}

/// The addresses of one node. See the [module](self).
#[derive(Debug)]
pub struct Ipam {
    path: PathBuf,
    record: Record,
}

impl Ipam {
    /// Reads the record in `state_dir`, or starts an empty one.
    pub fn open(state_dir: &Path) -> Result<Self, Error> {
        let path = state_dir.join("addresses.json");
        let record = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|e| Error::Read {
                path: path.clone(),
                source: e.into(),
            })?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => Record::default(),
            Err(source) => return Err(Error::Read { path, source }),
        };
        Ok(Self { path, record })
    }

    /// The ranges for new addresses, one per family.
    pub fn ranges(&self) -> Vec<IpNetwork> {
        self.record.pools.iter().map(|pool| pool.range).collect()
    }

    /// Every pod that holds addresses.
    pub fn leases(&self) -> impl Iterator<Item = (&str, &Lease)> {
        self.record
            .leases
            .iter()
            .map(|(uid, lease)| (uid.as_str(), lease))
    }

    /// The addresses that `uid` holds.
    pub fn addresses(&self, uid: &str) -> Option<&[IpAddr]> {
        let lease = self.record.leases.get(uid)?;
        Some(&lease.addresses)
    }

    /// Sets the ranges that new pods get one address each from. Existing leases stay.
    pub fn set_ranges(&mut self, ranges: &[IpNetwork]) -> Result<(), Error> {
        for (index, second) in ranges.iter().enumerate() {
            let is_same = |first: &&IpNetwork| first.is_ipv4() == second.is_ipv4();
            if let Some(first) = ranges[..index].iter().find(is_same) {
                let (first, second) = (*first, *second);
                return Err(Error::SameFamily { first, second });
            }
        }
        self.change(|record| record.pools = pools(ranges, &record.pools))
    }

    /// Sets the node's blocks of a VPC subnet. An empty list stops allocation from the subnet.
    /// Existing leases stay.
    pub fn set_blocks(&mut self, subnet: &Subnet, blocks: &[IpNetwork]) -> Result<(), Error> {
        self.change(|record| {
            let known = |held: &Blocks| held.subnet == *subnet;
            let before = record.subnets.iter().position(known);
            let before = before.map(|index| record.subnets.remove(index).pools);
            if !blocks.is_empty() {
                record.subnets.push(Blocks {
                    subnet: subnet.clone(),
                    pools: pools(blocks, &before.unwrap_or_default()),
                });
                record
                    .subnets
                    .sort_by(|one, other| one.subnet.cmp(&other.subnet));
            }
        })
    }

    /// The VPC subnets in which this node has blocks.
    pub fn subnets(&self) -> impl Iterator<Item = &Subnet> {
        self.record.subnets.iter().map(|held| &held.subnet)
    }

    /// Returns the lease of `uid`, and records `namespace` as its namespace pin. A new lease gets
    /// the next free address of each family in `subnet`.
    pub fn allocate(
        &mut self,
        uid: &str,
        namespace: &Path,
        subnet: &Subnet,
    ) -> Result<Lease, Error> {
        let lease = match self.record.leases.get(uid) {
            Some(held) => Lease {
                namespace: namespace.to_owned(),
                ..held.clone()
            },
            None => Lease {
                addresses: self.next_free(subnet)?,
                namespace: namespace.to_owned(),
                subnet: subnet.clone(),
                alias: self.next_alias(subnet)?,
            },
        };
        self.change(|record| {
            let is_new = !record.leases.contains_key(uid);
            for address in lease.addresses.iter().filter(|_| is_new) {
                let pools = record.pools_mut(subnet).iter_mut();
                for pool in pools.filter(|pool| pool.range.contains(*address)) {
                    pool.last = Some(*address);
                }
            }
            record.leases.insert(uid.to_owned(), lease.clone());
        })?;
        Ok(lease)
    }

    /// Gives `uid` a lease for these addresses of `vpc`, unless it has a lease. [`Self::allocate`] must be unable to
    /// pick them: each lies outside the node's ranges and blocks, or is the first of one.
    pub fn reserve(
        &mut self,
        uid: &str,
        namespace: &Path,
        vpc: u32,
        addresses: &[IpAddr],
    ) -> Result<(), Error> {
        if self.record.leases.contains_key(uid) {
            return Ok(());
        }
        let subnet = Subnet {
            vpc,
            name: String::new(),
        };
        let lease = Lease {
            addresses: addresses.to_vec(),
            namespace: namespace.to_owned(),
            alias: self.next_alias(&subnet)?,
            subnet,
        };
        self.change(|record| {
            record.leases.insert(uid.to_owned(), lease);
        })
    }

    /// The lease of `uid`.
    pub fn lease(&self, uid: &str) -> Option<&Lease> {
        self.record.leases.get(uid)
    }

    /// Releases the addresses of `uid`, if it holds any.
    pub fn release(&mut self, uid: &str) -> Result<(), Error> {
        if !self.record.leases.contains_key(uid) {
            return Ok(());
        }
        self.change(|record| {
            record.leases.remove(uid);
        })
    }

    /// Deletes the record: no pod holds an address any more.
    pub fn delete(self) -> Result<(), Error> {
        match fs::remove_file(&self.path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::Write {
                path: self.path,
                source,
            }),
            _ => Ok(()),
        }
    }

    /// A free address of each family that `subnet` has.
    fn next_free(&self, subnet: &Subnet) -> Result<Vec<IpAddr>, Error> {
        let pools = self.record.pools(subnet);
        if pools.is_empty() {
            return Err(if *subnet == Subnet::default() {
                Error::NoRange
            } else {
                let subnet = subnet.name.clone();
                Error::NoBlock { subnet }
            });
        }
        let leases = self.record.leases.values();
        let of_vpc = leases.filter(|lease| lease.subnet.vpc == subnet.vpc);
        let held: BTreeSet<IpAddr> = of_vpc.flat_map(|lease| &lease.addresses).copied().collect();
        let is_v4 = |pool: &Pool| pool.range.is_ipv4();
        let is_first = |(index, pool): &(usize, &Pool)| {
            !pools[..*index]
                .iter()
                .any(|other| is_v4(other) == is_v4(pool))
        };
        // Visit each family once, at its first pool.
        let families = pools.iter().enumerate().filter(is_first);
        families
            .map(|(_, first)| {
                let mut of_family = pools.iter().filter(|pool| is_v4(pool) == is_v4(first));
                of_family
                    .find_map(|pool| pool.next_free(&held))
                    .ok_or(Error::Exhausted { range: first.range })
            })
            .collect()
    }

    /// The lowest free alias, or 0 in the default VPC.
    fn next_alias(&self, subnet: &Subnet) -> Result<u16, Error> {
        if subnet.vpc == 0 {
            return Ok(0);
        }
        let leases = self.record.leases.values();
        let held: BTreeSet<u16> = leases.map(|lease| lease.alias).collect();
        let mut aliases = 1..=ALIASES_MAX;
        aliases
            .find(|alias| !held.contains(alias))
            .ok_or(Error::NoAlias)
    }

    /// Applies `edit` to the file first, and to memory only if the write succeeds.
    fn change(&mut self, edit: impl FnOnce(&mut Record)) -> Result<(), Error> {
        let mut changed = self.record.clone();
        edit(&mut changed);
        if changed == self.record {
            return Ok(());
        }
        save(&self.path, &changed).map_err(|source| Error::Write {
            path: self.path.clone(),
            source,
        })?;
        self.record = changed;
        Ok(())
    }
}

impl Record {
    fn pools(&self, subnet: &Subnet) -> &[Pool] {
        if *subnet == Subnet::default() {
            return &self.pools;
        }
        let known = self.subnets.iter().find(|held| held.subnet == *subnet);
        known.map_or(&[], |held| &held.pools)
    }

    fn pools_mut(&mut self, subnet: &Subnet) -> &mut [Pool] {
        if *subnet == Subnet::default() {
            return &mut self.pools;
        }
        let known = self.subnets.iter_mut().find(|held| held.subnet == *subnet);
        known.map_or(&mut [], |held| &mut held.pools)
    }
}

/// Builds the pools for `ranges`, keeping the cursors of matching pools in `before`.
fn pools(ranges: &[IpNetwork], before: &[Pool]) -> Vec<Pool> {
    let last = |range: &IpNetwork| before.iter().find(|pool| pool.range == *range)?.last;
    let pools = ranges.iter().map(|range| Pool {
        range: *range,
        last: last(range),
    });
    pools.collect()
}

impl Pool {
    /// The first address after the cursor that is not in `held`, wrapping around.
    fn next_free(&self, held: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        // Skip the first address (the network, or subnet-router anycast: RFC 4291 §2.6.1) and the
        // IPv4 broadcast address.
        let first = number(self.range.network()) + 1;
        let end = match self.range {
            IpNetwork::V4(range) => number(range.broadcast().into()),
            IpNetwork::V6(range) => number(range.broadcast().into()).saturating_add(1),
        };
        let start = self
            .last
            .map(|last| number(last).saturating_add(1))
            .filter(|start| (first..end).contains(start))
            .unwrap_or(first);
        (start..end)
            .chain(first..start)
            .map(|candidate| self.address(candidate))
            .find(|candidate| !held.contains(candidate))
    }

    fn address(&self, number: u128) -> IpAddr {
        if self.range.is_ipv4() {
            let number = u32::try_from(number).expect("a number of an IPv4 range has 32 bits");
            IpAddr::V4(number.into())
        } else {
            IpAddr::V6(number.into())
        }
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

fn save(path: &Path, record: &Record) -> io::Result<()> {
    let directory = path
        .parent()
        .expect("the record's path was joined to a directory");
    fs::create_dir_all(directory)?;
    write_atomically(
        path,
        &serde_json::to_vec_pretty(record)?,
        Survives::PowerLoss,
    )
}

#[cfg(test)]
mod tests;
