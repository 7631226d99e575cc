//! Tells the doctor which containers are throttled, and which claims fill up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use fairlead_api::shares::sort_in_turns;
use fairlead_views::vitals::{ClaimSpace, Disk, Strains};

use super::{Pods, unsaved};

/// For each list. The leader drops a node's whole report above 16 KiB.
const JSON_BYTES_MAX: usize = 2500;
const UNSAVED_BYTES_MAX: usize = 1000;

impl Pods {
    /// The pods that press against their limits. It waits at most 4 s for a file system.
    pub async fn strains(&self) -> Strains {
        let mut locations = self.locations().await;
        self.measure_claims(&mut locations).await;
        let mut claims = BTreeMap::new();
        for location in &locations {
            for volume in &location.volumes {
                let writable = volume.filesystem.filter(|it| !it.is_read_only);
                if let (Some(name), Some(figures)) = (&volume.claim, writable) {
                    claims.insert((&location.namespace, name), figures);
                }
            }
        }
        let mut claims =
            Vec::from_iter(
                claims
                    .into_iter()
                    .map(|((namespace, name), it)| ClaimSpace {
                        namespace: namespace.clone(),
                        name: name.clone(),
                        disk: Disk {
                            path: String::new(),
                            capacity_bytes: it.capacity_bytes,
                            available_bytes: it.available_bytes,
                            inodes: it.inodes,
                            inodes_free: it.inodes_free,
                        },
                    }),
            );
        claims.retain(|it| it.disk.free_percent() < 50);
        claims.sort_by_key(|it| it.disk.free_percent());
        let mut throttled = self.recorder().throttled().to_vec();
        throttled.sort_by_key(|it| Reverse(it.percent));
        Strains {
            throttled: bounded(throttled, JSON_BYTES_MAX, |it| {
                (it.namespace.clone(), 60 + it.pod.len() + it.container.len())
            }),
            claims: bounded(claims, JSON_BYTES_MAX, |it| {
                (it.namespace.clone(), 160 + it.name.len())
            }),
            unsaved: bounded(unsaved::find(locations).await, UNSAVED_BYTES_MAX, |it| {
                let texts = [&it.pod, &it.container, &it.volume, &it.folder];
                (
                    it.namespace.clone(),
                    70 + texts.iter().map(|it| it.len()).sum::<usize>(),
                )
            }),
        }
    }
}

/// `share` gives an item's namespace, and the length of its JSON without that.
fn bounded<T>(
    mut items: Vec<T>,
    bytes_max: usize,
    share: impl Fn(&T) -> (String, usize),
) -> Vec<T> {
    sort_in_turns(&mut items, &share);
    let mut bytes = 0;
    items.retain(|item| {
        let (namespace, rest) = share(item);
        bytes += namespace.len() + rest;
        bytes <= bytes_max
    });
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_with_many_items_leaves_capacity_for_another() {
        let items = Vec::from_iter(["a"; 100].into_iter().chain(["b"]));
        let kept = bounded(items, JSON_BYTES_MAX, |it| ((*it).to_owned(), 499));
        assert_eq!(kept, ["a", "b", "a", "a", "a"]);
    }
}
