//! Containers that share a node, a network namespace and a fate.

mod claims;
mod columns;
mod container;
mod containers;
mod defaults;
mod environment;
mod ephemeral;
mod gates;
mod lifecycle;
pub(super) mod mirror;
mod network;
mod os;
mod paths;
mod placement;
mod probes;
mod resize;
mod resources;
mod section;
mod security;
mod status;
mod storage;
mod support;
mod tokens;
mod validation;
mod volumes;
mod warnings;

use fairlead_api::generation;
use fairlead_api::resource::{Definition, Proxied, Resource, Subresource};
use k8s_openapi::api::core::v1::Pod;

pub(super) use defaults::pod_spec as default_pod_spec;
pub(super) use placement::node_selector as validate_node_selector;
pub use section::{EPHEMERAL_CONTAINERS, RESIZE};
pub(super) use support::refusals as refused_pod_fields;
pub(super) use validation::{pod_spec as validate_pod_spec, tolerations as validate_tolerations};
pub(super) use warnings::of_pod as pod_warnings;

use super::definition::{Builtin, builtin, field, flag};

/// The kind Pod.
pub static POD: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["po".into()],
        categories: vec!["all".into()],
        subresources: vec![
            Subresource::Attach,
            Subresource::Binding,
            Subresource::Section(EPHEMERAL_CONTAINERS),
            Subresource::Eviction,
            Subresource::Exec,
            Subresource::Log,
            Subresource::PortForward,
            Subresource::Proxy(Proxied::Pod),
            Subresource::Section(RESIZE),
            Subresource::Status,
        ],
        status_keeps: &["ownerReferences"],
        generation: Some(generation::content),
        selectable_fields: vec![
            field("spec.nodeName", "/spec/nodeName"),
            field("spec.restartPolicy", "/spec/restartPolicy"),
            field("spec.schedulerName", "/spec/schedulerName"),
            field("spec.serviceAccountName", "/spec/serviceAccountName"),
            flag("spec.hostNetwork", "/spec/hostNetwork"),
            field("status.phase", "/status/phase"),
            field("status.podIP", "/status/podIP"),
            field("status.nominatedNodeName", "/status/nominatedNodeName"),
        ],
        columns: columns::COLUMNS.to_vec(),
        default: Box::new(defaults::pod),
        validate: Box::new(validation::pod),
        warnings: Box::new(|pod| pod_warnings(pod, "")),
        admit: Box::new(mirror::admit),
        prepare: Box::new(lifecycle::prepare),
        grace_seconds: Box::new(lifecycle::grace_seconds),
        deletion_warning: Box::new(|_, pod| mirror::deletion_warning(pod)),
        responds_to_delete_with_object: true,
        ..builtin::<Pod>()
    })
});
