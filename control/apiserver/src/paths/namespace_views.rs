//! `/fairlead/v1/namespaces/NAMESPACE/nodes[/NODE/VIEW]`: one namespace's part of the nodes' views.

use fairlead_access::{Action, Objects};

/// Authorisation and routing must both use it.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) namespace: &'a str,
    /// A node and a view. Without them, the path lists the connected nodes.
    pub(crate) view: Option<(&'a str, &'a str)>,
}

impl<'a> Route<'a> {
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let below = path.strip_prefix("/fairlead/v1/namespaces/")?;
        let segments = Vec::from_iter(below.split('/').filter(|segment| !segment.is_empty()));
        let (namespace, view) = match segments[..] {
            [namespace, "nodes"] => (namespace, None),
            [namespace, "nodes", node, view] => (namespace, Some((node, view))),
            _ => return None,
        };
        Some(Self { namespace, view })
    }

    /// The views show clients' addresses, as logs do.
    pub(crate) fn action(self) -> Action<'a> {
        let objects = Objects {
            resource: "pods",
            subresource: "log",
            namespace: self.namespace,
            ..Objects::default()
        };
        Action::Resource("get", objects)
    }
}
