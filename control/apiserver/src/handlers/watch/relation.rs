//! Ends a node's watch on a Secret or ConfigMap that none of its pods needs any more.

use fairlead_access::{Action, Objects, User, node};
use fairlead_api::{resource::Resource, status::Status};
use fairlead_store::Store;

use crate::api::Api;

/// An object that a node may watch only because of its pods.
pub(super) struct Relation {
    store: Store,
    node: String,
    plural: String,
    namespace: String,
    name: String,
}

impl Relation {
    /// `None` for other users and kinds, and if a binding allows the watch.
    pub(super) fn of(
        api: &Api,
        user: &User,
        resource: &Resource,
        namespace: Option<&str>,
        name: Option<&str>,
    ) -> Result<Option<Self>, Status> {
        let plural: &str = &resource.plural;
        let is_guarded = resource.group.is_empty() && matches!(plural, "secrets" | "configmaps");
        let Some(node) = user.node_name().filter(|_| is_guarded) else {
            return Ok(None);
        };
        let relation = Self {
            store: api.store.clone(),
            node: node.to_owned(),
            plural: plural.to_owned(),
            namespace: namespace.unwrap_or_default().to_owned(),
            name: name.unwrap_or_default().to_owned(),
        };
        let has_binding = api.authorizer.policy()?.allows(user, &relation.action());
        Ok((!has_binding).then_some(relation))
    }

    /// Answers 403 once the node may not open this watch again.
    pub(super) fn check(&self) -> Result<(), Status> {
        let allowed = node::authorize(&self.node, &self.action(), None, &self.store.snapshot());
        allowed.map_err(|why| Status::forbidden("", &self.plural, &self.name, &why))
    }

    fn action(&self) -> Action<'_> {
        let object = Objects {
            resource: &self.plural,
            namespace: &self.namespace,
            name: &self.name,
            ..Objects::default()
        };
        Action::Resource("watch", object)
    }
}
