//! The cluster's objects, as the changes read them.
//!
//! A change declares no inputs. Whatever it asks for is empty at first, and is noted. The caller fetches that, and
//! evaluates the change again, until it asks for nothing new. So netctl reads only what some change needs, and only once.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use fairlead_api::k8s_openapi::Resource;
use fairlead_client::{Client, Error};
use futures::{StreamExt, stream};
use serde_json::Value;

use crate::objects::{collection, escaped, for_each_item};

const CONCURRENT_REQUESTS_MAX: usize = 8;

/// The objects are JSON, because the types of this release may not fit those of the last one.
#[derive(Default)]
pub(super) struct Objects {
    responses: BTreeMap<Request, Result<Vec<Value>, Error>>,
    /// Asked for, and not yet fetched.
    missing: RefCell<BTreeSet<Request>>,
    /// The first failed request that the tracked function has depended on.
    failure: RefCell<Option<String>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Request {
    pub(super) kind: &'static str,
    path: String,
    /// The namespace and the name, unless it asks for all objects of the kind.
    pub(super) object: Option<(String, String)>,
}

impl Objects {
    /// All objects of a kind, in all namespaces. Each has its `kind`.
    pub(super) fn list<K: Resource>(&self) -> &[Value] {
        self.read(Request {
            kind: K::KIND,
            path: collection::<K>(None),
            object: None,
        })
    }

    /// Like [`Self::list`], but only the objects that a field selector picks.
    pub(super) fn select<K: Resource>(&self, selector: &str) -> &[Value] {
        let (all, selector) = (collection::<K>(None), escaped(selector));
        self.read(Request {
            kind: K::KIND,
            path: format!("{all}?fieldSelector={selector}"),
            object: None,
        })
    }

    /// One object, if it exists. Use it for Secrets and ConfigMaps, whose lists are large. A kind without namespaces
    /// takes an empty one.
    pub(super) fn get<K: Resource>(&self, namespace: &str, name: &str) -> Option<&Value> {
        if name.is_empty() {
            return None;
        }
        let collection = collection::<K>(Some(&escaped(namespace)));
        let request = Request {
            kind: K::KIND,
            path: format!("{collection}/{}", escaped(name)),
            object: Some((namespace.to_owned(), name.to_owned())),
        };
        self.read(request).first()
    }

    /// Calls `function`. If a request that it depends on has failed, it also returns why.
    pub(super) fn track<'a, T>(&'a self, function: fn(&'a Self) -> T) -> (T, Option<String>) {
        self.failure.take();
        (function(self), self.failure.take())
    }

    /// Fetches what was asked for since the last call. Returns whether there was anything.
    pub(super) async fn fetch_missing(&mut self, api: &Client) -> bool {
        let responses = stream::iter(self.missing.take()).map(|request| async move {
            let response = request.send(api).await;
            (request, response)
        });
        let responses = responses.buffer_unordered(CONCURRENT_REQUESTS_MAX);
        self.insert(responses.collect().await)
    }

    /// The same, with `respond` in place of a cluster.
    #[cfg(test)]
    pub(super) fn fill_missing(&mut self, respond: impl Fn(&Request) -> Vec<Value>) -> bool {
        let responses = self.missing.take().into_iter().map(|request| {
            let response = Ok(respond(&request));
            (request, response)
        });
        self.insert(responses.collect())
    }

    fn insert(&mut self, responses: Vec<(Request, Result<Vec<Value>, Error>)>) -> bool {
        let has_any = !responses.is_empty();
        self.responses.extend(responses);
        has_any
    }

    fn read(&self, request: Request) -> &[Value] {
        match self.responses.get(&request) {
            Some(Ok(objects)) => return objects,
            Some(Err(error)) => {
                let mut failure = self.failure.borrow_mut();
                failure.get_or_insert_with(|| format!("cannot read {}: {error}", request.path));
            }
            None => {
                self.missing.borrow_mut().insert(request);
            }
        }
        &[]
    }
}

impl Request {
    async fn send(&self, api: &Client) -> Result<Vec<Value>, Error> {
        let mut objects = Vec::new();
        let mut keep = |mut object: Value| {
            // In a list of small objects, these take more memory than all the rest.
            if self.object.is_none()
                && let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut)
            {
                metadata.remove("managedFields");
            }
            // The items of a list have no kind.
            if let Some(fields) = object.as_object_mut() {
                fields.insert("kind".to_owned(), self.kind.into());
            }
            objects.push(object);
        };
        let outcome = match self.object {
            Some(_) => api.get(&self.path).await.map(&mut keep),
            None => for_each_item(api, &self.path, &mut keep).await,
        };
        match outcome {
            // Neither a missing object nor a kind that is not installed is a failure.
            Err(Error::Refused { code, .. }) if code == 404 => Ok(Vec::new()),
            outcome => outcome.map(|()| objects),
        }
    }
}

/// The items of a list, which may be absent.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A string, which is empty if it is absent.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
