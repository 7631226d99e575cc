//! Keeps a reader of a tenant's namespace within the time in which it may read there.
//!
//! Rights and keys go by the namespace's name, and a later tenant can get that name. An open watch would reach into
//! that tenant's time, and an old revision into the time of an earlier one.

use std::sync::Arc;

use fairlead_access::{Action, Authorizer, Objects, User};
use fairlead_api::{
    Revision,
    resource::Resource,
    status::Status,
    tenancy::{TENANT, is_tenant},
};
use fairlead_store::{Entry, Key, Snapshot, Store};

use crate::{api::Api, response};

/// What a watch in a tenant's namespace rests on.
pub(super) struct Tenure {
    store: Store,
    authorizer: Arc<Authorizer>,
    user: Arc<User>,
    resource: Resource,
    namespace: String,
    name: String,
    /// The Namespace, and the user's ServiceAccount if it has one.
    grounds: Vec<Identity>,
}

/// An object that must not be deleted or replaced.
struct Identity {
    key: Key,
    uid: Option<String>,
    /// When it last had that uid.
    revision: Revision,
}

impl Tenure {
    /// `None` outside tenants' namespaces, for nodes, and for users who may watch the kind in all namespaces.
    pub(super) fn of(
        api: &Api,
        user: &Arc<User>,
        resource: &Resource,
        namespace: Option<&str>,
        name: Option<&str>,
    ) -> Result<Option<Self>, Status> {
        let snapshot = api.store.snapshot();
        let Some(home) = tenant(&snapshot, namespace).filter(|_| user.node_name().is_none()) else {
            return Ok(None);
        };
        let account = User::parse_service_account(&user.name).and_then(|(namespace, name)| {
            snapshot.get(&Key::object("", "serviceaccounts", Some(namespace), name))
        });
        let tenure = Self {
            store: api.store.clone(),
            authorizer: Arc::clone(&api.authorizer),
            user: Arc::clone(user),
            resource: resource.clone(),
            namespace: namespace.unwrap_or_default().to_owned(),
            name: name.unwrap_or_default().to_owned(),
            grounds: account
                .into_iter()
                .chain([home])
                .map(Identity::of)
                .collect(),
        };
        let sees_all = api.authorizer.policy()?.allows(user, &tenure.action(""));
        Ok((!sees_all).then_some(tenure))
    }

    /// Answers 403 once the user has lost the right to this watch.
    pub(super) fn check(&mut self) -> Result<(), Status> {
        let snapshot = self.store.snapshot();
        if !self.grounds.iter_mut().all(|one| one.is_in(&snapshot)) {
            let why = "the namespace or the service account of this watch was deleted";
            return Err(self.resource.forbidden_because(&self.name, why));
        }
        let policy = self.authorizer.policy()?;
        policy.authorize(&self.user, &self.action(&self.namespace))
    }

    fn action<'a>(&'a self, namespace: &'a str) -> Action<'a> {
        let objects = Objects {
            group: &self.resource.group,
            resource: &self.resource.plural,
            namespace,
            name: &self.name,
            ..Objects::default()
        };
        Action::Resource("watch", objects)
    }
}

impl Identity {
    fn of(entry: &Entry) -> Self {
        let object = response::decode(&entry.value).unwrap_or_default();
        Self {
            key: entry.key.clone(),
            uid: object["metadata"]["uid"].as_str().map(str::to_owned),
            revision: entry.revision,
        }
    }

    fn is_in(&mut self, snapshot: &Snapshot) -> bool {
        let is_same = |now: &&Entry| now.revision == self.revision || Self::of(now).uid == self.uid;
        let found = snapshot.get(&self.key).filter(is_same);
        found.inspect(|now| self.revision = now.revision).is_some()
    }
}

/// Answers 410 unless a tenant's namespace is known to have existed at `revision`.
pub(super) fn check_revision(
    api: &Api,
    user: &User,
    namespace: Option<&str>,
    revision: Revision,
) -> Result<(), Status> {
    let now = api.store.snapshot();
    let Some(home) = tenant(&now, namespace).filter(|home| home.revision > revision) else {
        return Ok(());
    };
    let then = api.store.snapshot_at(revision);
    if user.is_administrator() || then.is_ok_and(|then| Identity::of(home).is_in(&then)) {
        return Ok(());
    }
    Err(Status::expired(format!(
        "too old resource version: {revision} ({})",
        home.revision
    )))
}

fn tenant<'a>(snapshot: &'a Snapshot, namespace: Option<&str>) -> Option<&'a Entry> {
    let home = snapshot.get(&Key::object("", "namespaces", None, namespace?))?;
    is_tenant(home.index.labels.get(TENANT)).then_some(home)
}
