use fairlead_api::{
    Index,
    resource::Resource,
    selector::{FieldSelector, LabelSelector},
    status::Status,
};

use crate::query::Query;

/// Which objects of a collection a request is about: `labelSelector` and `fieldSelector`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    labels: Option<LabelSelector>,
    fields: Option<FieldSelector>,
}

impl Selection {
    pub(crate) fn parse(resource: &Resource, query: &Query) -> Result<Self, Status> {
        Ok(Self {
            labels: query
                .get("labelSelector")
                .map(LabelSelector::parse)
                .transpose()?,
            fields: query
                .get("fieldSelector")
                .map(|text| FieldSelector::parse(resource, text))
                .transpose()?,
        })
    }

    /// One object by its name.
    pub(crate) fn named(resource: &Resource, name: &str) -> Result<Self, Status> {
        // Names of roles may contain the characters that separate a selector's terms.
        let name = name
            .replace('\\', r"\\")
            .replace(',', r"\,")
            .replace('=', r"\=");
        Ok(Self {
            labels: None,
            fields: Some(FieldSelector::parse(
                resource,
                &format!("metadata.name={name}"),
            )?),
        })
    }

    /// Whether everything is selected.
    pub(crate) fn is_all(&self) -> bool {
        self.labels.is_none() && self.fields.is_none()
    }

    pub(crate) fn has_fields(&self) -> bool {
        self.fields.is_some()
    }

    pub(crate) fn matches_labels(&self, index: &Index) -> bool {
        let labels = self.labels.as_ref();
        labels.is_none_or(|selector| selector.matches_index(index))
    }

    pub(crate) fn matches(&self, index: &Index) -> bool {
        self.matches_labels(index)
            && self
                .fields
                .as_ref()
                .is_none_or(|selector| selector.matches(&index.fields))
    }
}
