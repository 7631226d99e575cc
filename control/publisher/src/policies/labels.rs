//! The labels by which policies select their subjects and peers.

use std::collections::BTreeMap;

use fairlead_api::log_pipeline;

pub(crate) type Labels = BTreeMap<String, String>;

pub(super) fn pipeline_labels(name: &str) -> Labels {
    [(log_pipeline::LABEL.to_owned(), name.to_owned())].into()
}
