//! The history's calls and outcomes as requests and replies for ConfigMaps.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use hyper::Method;
use serde_json::{Value, json};

use crate::api::Api;
use crate::history::{Call, Change, Key, Outcome, State, Version};
use crate::wire::Request;

/// A client gives a request up after this time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Longer lists take several requests, which must show one revision.
const PAGE: usize = 16;

/// The ConfigMaps of one namespace.
pub(super) struct Maps {
    pub(super) api: Api,
    pub(super) path: String,
}

impl Maps {
    pub(super) async fn perform(&self, member: usize, call: Call) -> Result<Outcome> {
        let Some(request) = self.request(call) else {
            return self.list(member).await.map(Outcome::Listed);
        };
        let (status, reply) = self.api.call(member, request, TIMEOUT).await?;
        Ok(match (status, call) {
            (200, Call::Delete { .. }) => Outcome::Deleted,
            (200 | 201, _) => Outcome::Object(parse(&reply)?.context("not a key")?.version),
            (404, _) => Outcome::Missing,
            (409, _) => Outcome::Conflict,
            _ => bail!("{status}: {}", reply["message"]),
        })
    }

    /// None for a list.
    fn request(&self, call: Call) -> Option<Request> {
        let (name, write) = (call.key()?.to_string(), call.write().map(|w| w.to_string()));
        let path = format!("{}/{name}", self.path);
        Some(match call {
            Call::Create { .. } => {
                let map = json!({"metadata": {"name": name}, "data": {"write": write}});
                Request::new(Method::POST, &self.path, map)
            }
            Call::Swap { old, .. } => {
                let metadata = json!({"name": name, "resourceVersion": old.revision.to_string()});
                let data = json!({"write": write, "replaced": old.write.to_string()});
                Request::new(
                    Method::PUT,
                    path,
                    json!({"metadata": metadata, "data": data}),
                )
            }
            Call::Overwrite { .. } => {
                let patch = json!([
                    {"op": "copy", "from": "/data/write", "path": "/data/replaced"},
                    {"op": "replace", "path": "/data/write", "value": write},
                ]);
                Request::new(Method::PATCH, path, patch)
            }
            Call::Delete { old, .. } => {
                let options =
                    json!({"preconditions": {"resourceVersion": old.revision.to_string()}});
                Request::new(Method::DELETE, path, options)
            }
            Call::Get { .. } => Request::get(path),
            Call::List | Call::LastList | Call::Backup => return None,
        })
    }

    pub(super) async fn list(&self, member: usize) -> Result<State> {
        let (mut state, mut token) = (None, String::new());
        loop {
            let request = Request::get(format!("{}?limit={PAGE}&continue={token}", self.path));
            let (status, page) = self.api.call(member, request, TIMEOUT).await?;
            ensure!(status == 200, "{status}: {}", page["message"]);
            let mut listed = state.unwrap_or(State {
                revision: revision(&page)?,
                ..State::default()
            });
            for item in page["items"].as_array().into_iter().flatten() {
                let item = parse(item)?.map(|item| (item.key, item.version));
                listed.keys.extend(item);
            }
            let next = page["metadata"]["continue"].as_str().unwrap_or_default();
            if next.is_empty() {
                return Ok(listed);
            }
            token = form_urlencoded::byte_serialize(next.as_bytes()).collect();
            state = Some(listed);
        }
    }
}

/// None for a ConfigMap that is not a key.
pub(super) fn parse(map: &Value) -> Result<Option<Change>> {
    let name = map["metadata"]["name"].as_str().unwrap_or_default();
    let Some(key) = name.strip_prefix("key-") else {
        return Ok(None);
    };
    let number = |field: &str| map["data"][field].as_str().map(str::parse).transpose();
    let version = Version {
        revision: revision(map)?,
        write: number("write")?.context("a key has a write")?,
        replaced: number("replaced")?,
    };
    Ok(Some(Change::stored(Key(key.parse()?), version)))
}

pub(super) fn revision(object: &Value) -> Result<u64> {
    let text = object["metadata"]["resourceVersion"].as_str();
    Ok(text.context("no resourceVersion")?.parse()?)
}
