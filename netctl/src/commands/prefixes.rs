//! `netctl prefixes`: keeps a long list of sources in several PrefixLists, and searches the lists.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, ensure};
use clap::Subcommand;
use fairlead_types::floods::{LIST_LABEL, PART_PREFIXES_MAX, Prefix};
use serde::Deserialize;
use serde_json::json;

use crate::{global::Global, source::Source};

const PATH: &str = "/apis/net.fairlead.io/v1alpha1/prefixlists";
/// The most prefixes of an average part. Its old and its new prefixes then fit one object together.
const PART_AVERAGE_MAX: usize = 4_096;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Replace a list by the content of a file, of any length. Only the changed parts are written.
    Load {
        /// The list's name, as annotations give it.
        name: String,
        /// One address or prefix a line; `#` and `;` begin comments. `-` reads standard input.
        file: PathBuf,
    },
    /// Print each list that contains an address, with the matching prefix. Exits with 1 if there is none.
    Find {
        /// An IPv4 or IPv6 address.
        address: IpAddr,
    },
}

/// The prefixes of a list's objects, by the object's name.
type Parts = BTreeMap<String, BTreeSet<Prefix>>;

#[derive(Debug, PartialEq)]
enum Write {
    Create(String, BTreeSet<Prefix>),
    Replace(String, BTreeSet<Prefix>),
    Delete(String),
}

#[derive(Deserialize)]
struct Stored {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    prefixes: Vec<String>,
}

impl Stored {
    fn prefixes(&self) -> impl Iterator<Item = Prefix> {
        self.spec
            .prefixes
            .iter()
            .filter_map(|text| text.parse().ok())
    }
}

pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<()> {
    let source = Source::new(global)?;
    ensure!(
        source.control_plane().is_ok(),
        "lists are objects of a cluster: leave out --socket. A standalone balancer has them in its file"
    );
    match command {
        Command::Load { name, file } => load(&source, &name, &read(&file)?).await,
        Command::Find { address } => find(&source, address).await,
    }
}

fn read(file: &Path) -> anyhow::Result<BTreeSet<Prefix>> {
    let text = if file == Path::new("-") {
        io::read_to_string(io::stdin())
    } else {
        fs::read_to_string(file)
    };
    let name = file.display();
    let text = text.with_context(|| format!("read {name}"))?;
    let prefixes = Prefix::parse_lines(text.trim_start_matches('\u{feff}'))
        .map_err(|bad| anyhow!("{name}:{}: {}", bad.number, bad.problem))?;
    // A failed download must not empty a list.
    ensure!(
        !prefixes.is_empty(),
        "{name} holds no prefix; to remove a list, run `kubectl delete prefixlists -l {LIST_LABEL}=NAME`"
    );
    Ok(prefixes.into_iter().collect())
}

async fn load(source: &Source, list: &str, prefixes: &BTreeSet<Prefix>) -> anyhow::Result<()> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    ensure!(
        !list.is_empty() && list.chars().all(is_plain),
        "{list:?} is no name of a list: use lower-case letters, digits and '-'"
    );
    let stored: Vec<Stored> = source
        .objects(&format!("{PATH}?labelSelector={LIST_LABEL}%3D{list}"))
        .await?;
    let held = stored
        .iter()
        .map(|part| (part.metadata.name.clone(), part.prefixes().collect()));
    let wanted = divide(list, prefixes);
    let writes = plan(&held.collect(), &wanted);
    let client = source.control_plane()?;
    let spec = |part: &BTreeSet<Prefix>| json!({"prefixes": Vec::from_iter(part.iter().map(Prefix::to_string))});
    for write in &writes {
        let (name, written) = match write {
            Write::Create(name, part) => {
                let object = json!({
                    "apiVersion": "net.fairlead.io/v1alpha1", "kind": "PrefixList",
                    "metadata": {"name": name, "labels": {LIST_LABEL: list}}, "spec": spec(part),
                });
                (name, client.post(PATH, &object).await)
            }
            Write::Replace(name, part) => {
                let patch = json!({"spec": spec(part)});
                (name, client.patch(&format!("{PATH}/{name}"), &patch).await)
            }
            Write::Delete(name) => (name, client.delete(&format!("{PATH}/{name}")).await),
        };
        written.with_context(|| {
            format!("write PrefixList {name} (run the command again to finish the change)")
        })?;
    }
    let (count, objects, writes) = (prefixes.len(), wanted.len(), writes.len());
    println!("{list}: prefixes {count}, objects {objects}, writes {writes}");
    Ok(())
}

/// Divides a list by a hash, so that a prefix stays in its part while others come and go.
fn divide(list: &str, prefixes: &BTreeSet<Prefix>) -> Parts {
    let count = prefixes
        .len()
        .div_ceil(PART_AVERAGE_MAX)
        .next_power_of_two();
    let mut parts = vec![BTreeSet::new(); count];
    for prefix in prefixes {
        // FNV-1a, which unlike the standard hasher is the same in every build.
        let bytes = Prefix::pack([*prefix]).into_iter();
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        let mixed = (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        parts[(mixed >> 32) as usize % count].insert(*prefix);
    }
    let names = (0..count).map(|number| format!("{list}.{number}"));
    names.zip(parts).collect()
}

/// Adds all new prefixes before it removes any. An address of both the old and the new list is thus never missing.
fn plan(held: &Parts, wanted: &Parts) -> Vec<Write> {
    let (mut additions, mut removals) = (Vec::new(), Vec::new());
    for (name, new) in wanted {
        let Some(old) = held.get(name) else {
            additions.push(Write::Create(name.clone(), new.clone()));
            continue;
        };
        let both = old | new;
        if both.len() > old.len() && both.len() <= PART_PREFIXES_MAX {
            additions.push(Write::Replace(name.clone(), both.clone()));
        }
        if both.len() > new.len() {
            removals.push(Write::Replace(name.clone(), new.clone()));
        }
    }
    let stale = held.keys().filter(|name| !wanted.contains_key(*name));
    additions.extend(removals);
    additions.extend(stale.cloned().map(Write::Delete));
    additions
}

async fn find(source: &Source, address: IpAddr) -> anyhow::Result<()> {
    let wanted = Prefix::from(address);
    let contains = |prefix: &Prefix| {
        prefix.is_ipv4() == wanted.is_ipv4() && prefix.numbers().contains(wanted.numbers().start())
    };
    let mut is_found = false;
    for part in source.objects::<Stored>(PATH).await? {
        let Metadata { name, labels } = &part.metadata;
        for prefix in part.prefixes().filter(contains) {
            println!(
                "{} {prefix} prefixlist/{name}",
                labels.get(LIST_LABEL).unwrap_or(name)
            );
            is_found = true;
        }
    }
    ensure!(is_found, "no list contains {address}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, ops::Range};

    use super::*;

    fn addresses(numbers: Range<u32>) -> BTreeSet<Prefix> {
        let addresses = numbers.map(|number| IpAddr::from(Ipv4Addr::from(number << 8)));
        addresses.map(Prefix::from).collect()
    }

    #[test]
    fn one_more_prefix_in_a_long_list_is_one_write() {
        let held = divide("spam", &addresses(0..100_000));
        assert_eq!(held.len(), 32);
        assert!(held.values().all(|part| part.len() < PART_PREFIXES_MAX / 2));
        assert_eq!(plan(&held, &held), []);
        assert_eq!(
            plan(&held, &divide("spam", &addresses(0..100_001))).len(),
            1
        );
    }

    #[test]
    fn prefix_that_stays_is_never_missing_while_the_parts_change() {
        for (old, new) in [(0..4_000, 2_000..12_000), (2_000..12_000, 0..4_000)] {
            let mut held = divide("spam", &addresses(old));
            let wanted = divide("spam", &addresses(new));
            for write in plan(&held, &wanted) {
                match write {
                    Write::Create(name, part) | Write::Replace(name, part) => {
                        held.insert(name, part)
                    }
                    Write::Delete(name) => held.remove(&name),
                };
                let is_held = |prefix: &Prefix| held.values().any(|part| part.contains(prefix));
                assert!(addresses(2_000..4_000).iter().all(is_held));
            }
            assert_eq!(held, wanted);
        }
    }
}
