//! Finds Traefik's Middlewares. The cache keeps them as JSON.

use fairlead_api::ingress::joined_name;
use fairlead_objects::ObjectName;
use fairlead_store::Key;

use super::{Lookup, Need};
use crate::{
    reference_grant,
    source::{MIDDLEWARE_GROUPS, MIDDLEWARES},
};

impl<'a> Lookup<'a> {
    /// The Middleware that Traefik calls `NAMESPACE-NAME@kubernetescrd`. Both parts may have hyphens.
    pub(in crate::ingress) fn middleware_named(
        &mut self,
        given: &str,
    ) -> Result<ObjectName, String> {
        if self.is_tenants() {
            return Err(
                "a tenant's Ingress can have no Middleware; use annotations or an HTTPRoute"
                    .to_owned(),
            );
        }
        // An IngressRoute has the two parts apart.
        if let Some((namespace, name)) = given.split_once('/') {
            return Ok(ObjectName::new(namespace, name));
        }
        let joined = joined_name(given)?;
        let hyphens = joined.match_indices('-').take_while(|(at, _)| *at < 64);
        let mut found = Vec::from_iter(
            hyphens.map(|(at, _)| ObjectName::new(&joined[..at], &joined[at + 1..])),
        );
        found.retain(|name| self.stored_middleware(name).is_some());
        match (
            found.iter().find(|name| name.namespace == self.namespace),
            &found[..],
        ) {
            (Some(name), _) | (None, [name]) => Ok(name.clone()),
            (None, []) => Err(format!(
                "no Middleware has the namespace and the name {joined:?}"
            )),
            (None, [one, other, ..]) => Err(format!(
                "{joined:?} can mean the Middlewares {one} and {other}; rename one"
            )),
        }
    }

    /// The JSON of a Middleware. If its namespace is apart, that must consent, because its Secrets and servers come with it.
    pub(in crate::ingress) fn middleware(&mut self, name: &ObjectName) -> Result<&'a [u8], String> {
        let json = self.stored_middleware(name);
        let json = json.ok_or_else(|| format!("Middleware {name} does not exist"))?;
        if self.vpc_of(&name.namespace) != self.vpc_of(self.namespace) {
            return Err(format!("Middleware {name} is in another VPC"));
        }
        if self.rights.are_apart(self.namespace, &name.namespace) {
            self.needs.insert(Need::Grants(name.namespace.clone()));
            let from = (("networking.k8s.io", "Ingress"), self.namespace);
            if !reference_grant::permits(
                self.cache,
                from,
                ((MIDDLEWARE_GROUPS[0], "Middleware"), name),
            ) {
                return Err(format!(
                    "Middleware {name} is in another namespace; add a ReferenceGrant there from the kind Ingress in the \
                     namespace {}, to the kind Middleware of the group traefik.io",
                    self.namespace
                ));
            }
        }
        Ok(json)
    }

    /// Follows the references of a Middleware, which are those of its own namespace.
    pub(in crate::ingress) fn within<T>(
        &mut self,
        namespace: &str,
        work: impl FnOnce(&mut Lookup<'_>) -> T,
    ) -> T {
        let mut inner = Lookup::new(self.cache, self.rights, namespace, self.certificates);
        let result = work(&mut inner);
        self.needs.append(&mut inner.needs);
        result
    }

    /// Completes `NAME` and `NAME.NAMESPACE`, as the search list of a Traefik in this namespace does. Neither another
    /// namespace nor a bare name takes the place of a listed external host.
    pub(in crate::ingress) fn in_full(&mut self, host: &str) -> String {
        match host.split_once('.') {
            Some((_, namespace)) if namespace == self.namespace => format!("{host}.svc"),
            _ if host.contains(':') || self.lists(host) => host.to_owned(),
            None => format!("{host}.{}.svc", self.namespace),
            Some((name, namespace)) if self.may_stand_for(name, namespace) => format!("{host}.svc"),
            Some(_) => host.to_owned(),
        }
    }

    /// Whether a short name can mean this Service. A tenant's never counts, so that none can pose as a domain.
    fn may_stand_for(&mut self, name: &str, namespace: &str) -> bool {
        if namespace.contains('.') || self.rights.is_tenant(namespace) {
            return false;
        }
        let service = ObjectName::new(namespace, name);
        self.needs.insert(Need::Service(service.clone()));
        self.cache.services.get(&service).is_some()
    }

    /// A tenant's never counts, so that none can pose as another namespace's by its hyphens.
    fn stored_middleware(&mut self, name: &ObjectName) -> Option<&'a [u8]> {
        self.needs.insert(Need::Middleware(name.clone()));
        let key = |group| Key::object(group, MIDDLEWARES, Some(&name.namespace), &name.name);
        let found = MIDDLEWARE_GROUPS
            .iter()
            .find_map(|group| self.cache.others.get(&key(group)));
        found
            .map(|json| &json[..])
            .filter(|_| !self.rights.is_tenant(&name.namespace))
    }
}
