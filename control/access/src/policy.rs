//! All roles and bindings, indexed by namespace and subject. A decision reads only the user's own bindings.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt,
    sync::Arc,
};

use fairlead_api::status::Status;
use k8s_openapi::api::rbac::v1::{PolicyRule, RoleRef, Subject};
use serde::Deserialize;

use crate::{Action, User, action::items, user::service_account_name};

/// The roles and bindings of a cluster at one moment.
#[derive(Clone, Default)]
pub struct Policy {
    /// By namespace. The empty name holds ClusterRoles and ClusterRoleBindings.
    scopes: HashMap<String, Arc<Scope>>,
}

#[derive(Clone, Default)]
struct Scope {
    roles: HashMap<String, Arc<[PolicyRule]>>,
    users: Grants,
    groups: Grants,
}

/// By the subject's name, then by the binding's name.
type Grants = HashMap<String, BTreeMap<String, Arc<Grant>>>;

/// One subject of one binding. It displays as upstream's reviews describe it.
#[derive(Debug)]
pub struct Grant {
    binding: Name,
    role: RoleRef,
    subject: Subject,
}

/// An object of any of the four RBAC kinds. Only bindings have a `roleRef`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RbacObject {
    pub(crate) metadata: Name,
    pub(crate) rules: Option<Vec<PolicyRule>>,
    pub(crate) role_ref: Option<RoleRef>,
    subjects: Option<Vec<Subject>>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Name {
    #[serde(default)]
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Policy {
    /// Whether the user is an administrator or has a role that allows the action.
    pub fn allows(&self, user: &User, action: &Action<'_>) -> bool {
        user.is_administrator() || self.grant_for(user, action).is_some()
    }

    /// Answers 403 unless [`allows`](Self::allows) holds.
    pub fn authorize(&self, user: &User, action: &Action<'_>) -> Result<(), Status> {
        if self.allows(user, action) {
            return Ok(());
        }
        let reason = self.missing_roles(user, action.namespace());
        Err(action.forbidden(user, &reason.unwrap_or_default()))
    }

    /// The first binding that allows the action.
    pub fn grant_for<'a>(&'a self, user: &'a User, action: &'a Action<'_>) -> Option<&'a Grant> {
        let namespace = action.namespace();
        self.first_grants(user, namespace).find(|grant| {
            let rules = self.role(&grant.role, namespace).unwrap_or_default();
            rules.iter().any(|rule| action.is_allowed_by(rule))
        })
    }

    /// The rules that a user holds in a namespace, including those for the whole cluster.
    pub fn rules<'a>(
        &'a self,
        user: &'a User,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a PolicyRule> {
        self.grants(user, namespace)
            .filter_map(move |grant| self.role(&grant.role, namespace))
            .flatten()
    }

    /// Names the roles that a user is bound to but that do not exist, to explain a refusal.
    pub fn missing_roles(&self, user: &User, namespace: &str) -> Option<String> {
        let missing: BTreeSet<String> = self
            .first_grants(user, namespace)
            .filter(|grant| self.role(&grant.role, namespace).is_none())
            .map(|Grant { role, .. }| {
                let kind = role.kind.to_lowercase();
                format!("{kind}.rbac.authorization.k8s.io {:?} not found", role.name)
            })
            .collect();
        match Vec::from_iter(missing).as_slice() {
            [] => None,
            [one] => Some(format!("RBAC: {one}")),
            several => Some(format!("RBAC: [{}]", several.join(", "))),
        }
    }

    /// The rules of the role that a binding in `namespace` refers to.
    pub(crate) fn role(&self, role: &RoleRef, namespace: &str) -> Option<&[PolicyRule]> {
        let scope = if role.kind == "Role" { namespace } else { "" };
        Some(self.scopes.get(scope)?.roles.get(&role.name)?)
    }

    /// Adds an object. Remove its previous version first.
    pub(crate) fn insert(&mut self, object: &RbacObject) {
        let Name { namespace, name } = &object.metadata;
        let scope = Arc::make_mut(self.scopes.entry(namespace.clone()).or_default());
        let Some(role) = &object.role_ref else {
            scope
                .roles
                .insert(name.clone(), items(&object.rules).into());
            return;
        };
        for subject in items(&object.subjects) {
            let grant = Grant {
                binding: object.metadata.clone(),
                role: role.clone(),
                subject: subject.clone(),
            };
            let (index, key) = scope.index_of(subject, namespace);
            index
                .entry(key)
                .or_default()
                .insert(name.clone(), Arc::new(grant));
        }
    }

    pub(crate) fn remove(&mut self, object: &RbacObject) {
        let Name { namespace, name } = &object.metadata;
        let Some(scope) = self.scopes.get_mut(namespace).map(Arc::make_mut) else {
            return;
        };
        if object.role_ref.is_none() {
            scope.roles.remove(name);
        }
        for subject in items(&object.subjects) {
            let (index, key) = scope.index_of(subject, namespace);
            if let Some(grants) = index.get_mut(&key) {
                grants.remove(name);
                if grants.is_empty() {
                    index.remove(&key);
                }
            }
        }
        if scope.roles.is_empty() && scope.users.is_empty() && scope.groups.is_empty() {
            self.scopes.remove(namespace);
        }
    }

    /// The user's first grant of each role. A review names any groups, and each can have hundreds of bindings.
    fn first_grants<'a>(
        &'a self,
        user: &'a User,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Grant> {
        let mut seen = HashSet::new();
        self.grants(user, namespace)
            .filter(move |&grant| seen.insert((&grant.role.kind, &grant.role.name)))
    }

    /// A repeated group counts once.
    fn grants<'a>(&'a self, user: &'a User, namespace: &'a str) -> impl Iterator<Item = &'a Grant> {
        let local = self.scopes.get(namespace).filter(|_| !namespace.is_empty());
        let scopes = self.scopes.get("").into_iter().chain(local);
        scopes
            .flat_map(move |scope| {
                let mut seen = HashSet::new();
                let by_group = user
                    .groups
                    .iter()
                    .filter_map(move |group| scope.groups.get_key_value(group))
                    .filter_map(move |(group, grants)| seen.insert(group).then_some(grants));
                scope.users.get(&user.name).into_iter().chain(by_group)
            })
            .flat_map(BTreeMap::values)
            .map(Arc::as_ref)
    }
}

impl Scope {
    /// The index that lists a subject, and the subject's key in it.
    fn index_of(&mut self, subject: &Subject, namespace: &str) -> (&mut Grants, String) {
        match subject.kind.as_str() {
            "Group" => (&mut self.groups, subject.name.clone()),
            "ServiceAccount" => {
                let namespace = account_namespace(subject, namespace);
                (
                    &mut self.users,
                    service_account_name(namespace, &subject.name),
                )
            }
            _ => (&mut self.users, subject.name.clone()),
        }
    }
}

fn account_namespace<'a>(subject: &'a Subject, binding_namespace: &'a str) -> &'a str {
    let own = subject.namespace.as_deref().filter(|own| !own.is_empty());
    own.unwrap_or(binding_namespace)
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            binding,
            role,
            subject,
        } = self;
        match binding.namespace.as_str() {
            "" => write!(f, "ClusterRoleBinding {:?}", binding.name)?,
            namespace => write!(f, "RoleBinding \"{}/{namespace}\"", binding.name)?,
        }
        write!(f, " of {} {:?} to {} ", role.kind, role.name, subject.kind)?;
        if subject.kind == "ServiceAccount" {
            let namespace = account_namespace(subject, &binding.namespace);
            write!(f, "\"{}/{namespace}\"", subject.name)
        } else {
            write!(f, "{:?}", subject.name)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::Objects;

    fn objects() -> [RbacObject; 2] {
        let metadata = json!({"namespace": "a", "name": "all"});
        let rules = json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]);
        let binding = json!({
            "metadata": metadata,
            "roleRef": {"kind": "Role", "name": "all"},
            "subjects": [
                {"kind": "User", "name": "jane"},
                {"kind": "Group", "name": "team"},
                {"kind": "ServiceAccount", "name": "local"},
                {"kind": "ServiceAccount", "name": "remote", "namespace": "b"},
            ],
        });
        [json!({"metadata": metadata, "rules": rules}), binding]
            .map(|object| from_value(object).unwrap())
    }

    #[test]
    fn binding_applies_to_its_subjects_in_its_namespace() {
        let mut policy = Policy::default();
        objects().iter().for_each(|object| policy.insert(object));
        let user = |name: &str, group: &str| User::new(name.into(), vec![group.into()]);
        for (user, namespace, expected) in [
            (user("jane", "x"), "a", true),
            (user("jane", "x"), "b", false),
            (user("jane", "x"), "", false),
            (user("joe", "team"), "a", true),
            (user("team", "jane"), "a", false),
            (user("local", "x"), "a", false),
            (user("root", "system:masters"), "", true),
            (User::service_account("a", "local"), "a", true),
            (User::service_account("b", "local"), "a", false),
            (User::service_account("b", "remote"), "a", true),
            (User::service_account("a", "remote"), "a", false),
        ] {
            let pods = Objects {
                resource: "pods",
                namespace,
                ..Objects::default()
            };
            let allowed = policy.allows(&user, &Action::Resource("list", pods));
            assert_eq!(allowed, expected, "{user:?} in {namespace:?}");
        }
    }

    #[test]
    fn decision_reads_each_group_and_each_role_once() {
        let mut policy = Policy::default();
        for (name, kind) in [("a", "Role"), ("b", "Role"), ("c", "ClusterRole")] {
            let binding = json!({
                "metadata": {"namespace": "a", "name": name},
                "roleRef": {"kind": kind, "name": "all"},
                "subjects": [{"kind": "Group", "name": "x"}, {"kind": "Group", "name": "y"}],
            });
            policy.insert(&from_value::<RbacObject>(binding).unwrap());
        }
        let groups = ["x", "y", "x", "y", "x"].map(str::to_owned);
        let user = User::new("joe".to_owned(), groups.into());
        assert_eq!(policy.grants(&user, "a").count(), 6);
        let first = policy.first_grants(&user, "a");
        let bindings = Vec::from_iter(first.map(|grant| grant.binding.name.as_str()));
        assert_eq!(bindings, ["a", "c"]);
    }

    #[test]
    fn removed_objects_leave_nothing_behind() {
        let mut policy = Policy::default();
        objects().iter().for_each(|object| policy.insert(object));
        objects().iter().for_each(|object| policy.remove(object));
        assert!(policy.scopes.is_empty());
    }
}
