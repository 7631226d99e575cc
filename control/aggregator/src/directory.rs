//! Adds the aggregated versions to this server's own discovery documents.

use std::{cmp::Reverse, sync::Arc};

use fairlead_api::{catalog::version_priority, kinds::api_service::local_priorities, openapi};
use serde_json::{Value, json};

use crate::{Remote, availability::Offer};

/// The versions without an entry in the catalog, at one moment. Equal directories give equal documents.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Directory(pub(crate) Vec<Listing>);

/// One version of a group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Listing {
    group: String,
    version: String,
    /// Of the group and of the version.
    priorities: (i64, i64),
    /// `None` if its server does not answer.
    offer: Option<Arc<Offer>>,
}

impl Listing {
    pub(crate) fn of(remote: &Remote, offer: Option<Arc<Offer>>) -> Self {
        Self {
            group: remote.group.clone(),
            version: remote.version.clone(),
            priorities: (remote.group_priority, remote.version_priority),
            offer,
        }
    }
}

impl Directory {
    /// Adds a version that this server computes instead of storing, behind all other groups. `resources` are
    /// those of its `APIResourceList`.
    pub fn add_computed(&mut self, group: &str, version: &str, resources: Vec<Value>) {
        let offer = Offer {
            resources,
            openapi: None,
        };
        self.0.push(Listing {
            group: group.to_owned(),
            version: version.to_owned(),
            priorities: (100, 100),
            offer: Some(Arc::new(offer)),
        });
    }

    /// Completes an `APIGroupList`.
    pub fn add_to_groups(&self, list: &mut Value) {
        let version = |listing: &Listing| {
            let (group, version) = (&listing.group, &listing.version);
            json!({"groupVersion": format!("{group}/{version}"), "version": version})
        };
        let Some(groups) = list["groups"].as_array_mut() else {
            return;
        };
        self.merge(groups, "/name", |name| json!({"name": name}), version);
        for group in groups {
            group["preferredVersion"] = group["versions"][0].clone();
        }
    }

    /// Completes an `APIGroupDiscoveryList`. A version whose server does not answer is `Stale`.
    pub fn add_to_aggregated(&self, list: &mut Value) {
        let version = |listing: &Listing| match &listing.offer {
            None => json!({"version": listing.version, "freshness": "Stale"}),
            Some(offer) => json!({
                "version": listing.version,
                "resources": resources(listing, &offer.resources),
                "freshness": "Current",
            }),
        };
        if let Some(groups) = list["items"].as_array_mut() {
            let group = |name: &str| json!({"metadata": {"name": name}});
            self.merge(groups, "/metadata/name", group, version);
        }
    }

    /// Completes the index of OpenAPI v3.
    pub fn add_to_openapi(&self, index: &mut Value) {
        for listing in &self.0 {
            if let Some(url) = listing
                .offer
                .as_ref()
                .and_then(|offer| offer.openapi.as_ref())
            {
                index["paths"][openapi::group_version_path(&listing.group, &listing.version)] =
                    json!({"serverRelativeURL": url});
            }
        }
    }

    /// Puts the versions into `groups`, and orders both by their priorities.
    fn merge(
        &self,
        groups: &mut Vec<Value>,
        name_pointer: &str,
        new_group: impl Fn(&str) -> Value,
        new_version: impl Fn(&Listing) -> Value,
    ) {
        let name =
            |group: &Value| text(group.pointer(name_pointer).unwrap_or(&Value::Null)).to_owned();
        for listing in &self.0 {
            let index = groups.iter().position(|group| name(group) == listing.group);
            let index = index.unwrap_or_else(|| {
                groups.push(new_group(&listing.group));
                groups.len() - 1
            });
            let known = groups[index]["versions"].take();
            let mut versions = known.as_array().cloned().unwrap_or_default();
            versions.retain(|known| known["version"] != listing.version);
            versions.push(new_version(listing));
            versions.sort_by_cached_key(|entry| {
                let version = text(&entry["version"]);
                let (rank, name) = version_priority(version);
                (
                    Reverse(self.priorities(&listing.group, version).1),
                    rank,
                    name.to_owned(),
                )
            });
            groups[index]["versions"] = versions.into();
        }
        groups.sort_by_cached_key(|group| {
            let (name, versions) = (name(group), group["versions"].as_array());
            let priority = |entry: &Value| self.priorities(&name, text(&entry["version"])).0;
            Reverse(versions.into_iter().flatten().map(priority).max())
        });
    }

    /// Of the group and of the version.
    fn priorities(&self, group: &str, version: &str) -> (i64, i64) {
        let mut listings = self.0.iter();
        match listings.find(|listing| listing.group == group && listing.version == version) {
            Some(listing) => listing.priorities,
            None => {
                let (of_group, of_version) = local_priorities(group, version);
                (of_group.into(), of_version.into())
            }
        }
    }
}

/// Converts the entries of an `APIResourceList`, where a subresource is an entry of its own.
fn resources(listing: &Listing, listed: &[Value]) -> Vec<Value> {
    let describe = |listed: &Value, mut entry: Value| {
        let or = |key: &str, own: &str| {
            listed[key]
                .as_str()
                .filter(|it| !it.is_empty())
                .unwrap_or(own)
                .to_owned()
        };
        let (group, version) = (or("group", &listing.group), or("version", &listing.version));
        entry["responseKind"] =
            json!({"group": group, "version": version, "kind": text(&listed["kind"])});
        entry["verbs"] = texts(&listed["verbs"]);
        entry
    };
    let blank = |name: &str, listed: &Value| {
        let scope = if listed["namespaced"] == true {
            "Namespaced"
        } else {
            "Cluster"
        };
        json!({"resource": name, "scope": scope, "singularResource": "", "verbs": []})
    };
    let mut resources: Vec<Value> = Vec::new();
    for listed in listed {
        let name = text(&listed["name"]);
        let (name, below) = name.split_once('/').unwrap_or((name, ""));
        // A server may list a subresource without its resource, as custom metrics do.
        let index = resources.iter().position(|known| known["resource"] == name);
        let index = index.unwrap_or_else(|| {
            resources.push(blank(name, listed));
            resources.len() - 1
        });
        let resource = &mut resources[index];
        if below.is_empty() {
            *resource = describe(listed, resource.take());
            resource["singularResource"] = text(&listed["singularName"]).into();
            for key in ["shortNames", "categories"] {
                if listed[key].is_array() {
                    resource[key] = texts(&listed[key]);
                }
            }
        } else {
            let entry = describe(listed, json!({"subresource": below}));
            match resource["subresources"].as_array_mut() {
                Some(subresources) => subresources.push(entry),
                None => resource["subresources"] = json!([entry]),
            }
        }
    }
    resources
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A value of a wrong type would make the whole document undecodable for every client.
fn texts(list: &Value) -> Value {
    let items = list.as_array().into_iter().flatten();
    items.filter(|item| item.is_string()).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(name: &str, group_priority: i64, version_priority: i64) -> Listing {
        let (version, group) = name.split_once('.').unwrap();
        let spec = json!({
            "service": {"namespace": "n", "name": "s"}, "group": group, "version": version,
            "groupPriorityMinimum": group_priority, "versionPriority": version_priority,
        });
        let remote = Remote::of(&json!({"metadata": {"name": name}, "spec": spec}));
        Listing::of(&remote.unwrap(), None)
    }

    #[test]
    fn groups_and_versions_are_ordered_by_priority() {
        let remotes = [
            remote("v1.first.io", 19_000, 1),
            remote("v1alpha1.last.io", 5, 20),
            remote("v1.last.io", 5, 10),
            remote("v2beta1.last.io", 5, 10),
            remote("v2.last.io", 5, 10),
            remote("v1.custom.io", 2_000, 1),
        ];
        let local = |name: &str| json!({"name": name, "versions": [{"version": "v1"}]});
        let mut list = json!({"groups": [local("apps"), local("other.io"), local("custom.io")]});
        Directory(remotes.into()).add_to_groups(&mut list);
        let show = |group: &Value| {
            let versions = group["versions"].as_array().unwrap();
            assert_eq!(group["preferredVersion"], versions[0]);
            let versions = Vec::from_iter(versions.iter().map(|entry| text(&entry["version"])));
            format!("{} {}", text(&group["name"]), versions.join(","))
        };
        assert_eq!(
            Vec::from_iter(list["groups"].as_array().unwrap().iter().map(show)),
            [
                "first.io v1",
                "apps v1",
                "custom.io v1",
                "other.io v1",
                "last.io v1alpha1,v2,v1,v2beta1"
            ]
        );
    }

    #[test]
    fn subresources_move_below_their_resource() {
        let listed = [
            json!({"name": "as/scale", "namespaced": true, "group": "autoscaling", "kind": "Scale", "verbs": ["get"]}),
            json!({"name": "as", "singularName": "a", "kind": "A", "verbs": ["list", 7], "shortNames": ["x"]}),
        ];
        let expected = json!({
            "resource": "as", "singularResource": "a", "scope": "Namespaced", "shortNames": ["x"],
            "responseKind": {"group": "a.io", "version": "v1", "kind": "A"}, "verbs": ["list"],
            "subresources": [{
                "subresource": "scale", "verbs": ["get"],
                "responseKind": {"group": "autoscaling", "version": "v1", "kind": "Scale"},
            }],
        });
        assert_eq!(resources(&remote("v1.a.io", 1, 1), &listed), [expected]);
    }
}
