//! Lists of resources, as labels and numbers.

use std::{borrow::Cow, collections::BTreeMap};

use fairlead_api::quantity::Quantity;
use k8s_openapi::apimachinery::pkg::api::resource;

use crate::objects::distinct;

/// Requests, limits or capacities.
pub(crate) type Resources = BTreeMap<String, resource::Quantity>;

/// The [`amounts`] of the list that was seen last. The pods of a workload follow each other and have equal lists, and
/// comparing a list is much cheaper than parsing it.
#[derive(Default)]
pub(crate) struct LastAmounts<'a> {
    resources: Option<&'a Resources>,
    amounts: Vec<(Cow<'a, str>, &'static str, f64)>,
}

impl<'a> LastAmounts<'a> {
    pub(crate) fn of(
        &mut self,
        resources: Option<&'a Resources>,
    ) -> &[(Cow<'a, str>, &'static str, f64)] {
        if self.resources != resources {
            self.resources = resources;
            self.amounts.clear();
            self.amounts.extend(amounts(resources));
        }
        &self.amounts
    }
}

/// The labels `resource` and `unit` of each resource, and its amount.
pub(crate) fn amounts(
    resources: Option<&Resources>,
) -> impl Iterator<Item = (Cow<'_, str>, &'static str, f64)> {
    let all = resources.into_iter().flatten();
    distinct(all, |(name, _)| label(name))
        .filter_map(|(name, quantity)| Some((label(name), unit(name), amount(quantity)?)))
}

/// In cores, bytes or pieces. `None` if it is malformed, which validation rules out.
pub(crate) fn amount(quantity: &resource::Quantity) -> Option<f64> {
    Some(Quantity::from_field(quantity)?.wide_millis() as f64 / 1000.0)
}

/// Upstream spells a resource as if it were a label's name: `nvidia.com/gpu` is `nvidia_com_gpu`.
fn label(name: &str) -> Cow<'_, str> {
    let is_foreign = |character: char| !character.is_ascii_alphanumeric();
    match name {
        "ephemeral-storage" => "ephemeral_storage".into(),
        _ if name.contains(is_foreign) => name.replace(is_foreign, "_").into(),
        _ => name.into(),
    }
}

fn unit(name: &str) -> &'static str {
    match name {
        "cpu" => "core",
        "memory" | "storage" | "ephemeral-storage" => "byte",
        _ if name.starts_with("hugepages-") || name.starts_with("attachable-volumes-") => "byte",
        _ => "integer",
    }
}
