use fairlead_api::{
    Index,
    resource::Resource,
    selector::{FieldSelector, LabelSelector},
    status::Status,
};

use crate::query::Query;

/// Each term costs a lookup for each object and each event, also on the threads that serve everybody.
const TERMS_MAX: usize = 256;

/// Which objects of a collection a request is about: `labelSelector` and `fieldSelector`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    labels: Option<LabelSelector>,
    fields: Option<FieldSelector>,
}

impl Selection {
    pub(crate) fn parse(resource: &Resource, query: &Query) -> Result<Self, Status> {
        Ok(Self {
            labels: query.get("labelSelector").map(parse_labels).transpose()?,
            fields: query
                .get("fieldSelector")
                .map(|text| parse_fields(resource, text))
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

/// A request's label selector. A set is one term, however many values it has.
pub(crate) fn parse_labels(text: &str) -> Result<LabelSelector, Status> {
    let (mut terms, mut depth) = (1, 0_usize);
    for byte in text.bytes() {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => terms += 1,
            _ => {}
        }
    }
    check_terms("labelSelector", terms)?;
    Ok(LabelSelector::parse(text)?)
}

fn parse_fields(resource: &Resource, text: &str) -> Result<FieldSelector, Status> {
    check_terms("fieldSelector", text.split(',').count())?;
    Ok(FieldSelector::parse(resource, text)?)
}

fn check_terms(parameter: &str, terms: usize) -> Result<(), Status> {
    if terms > TERMS_MAX {
        return Err(Status::bad_request(format!(
            "{parameter} may have {TERMS_MAX} terms, and this one has {terms}: remove some"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_api::kinds::POD;

    use super::*;

    #[test]
    fn selector_has_a_limit_on_its_terms_but_not_on_a_set() {
        let repeated = |term: &str, count: usize| vec![term; count].join(",");
        for (parameter, text, expected) in [
            ("label", repeated("!a", TERMS_MAX), None),
            ("label", repeated("!a", TERMS_MAX + 1), Some(400)),
            ("label", format!("a in ({})", repeated("b", 1000)), None),
            ("field", repeated("metadata.name!=a", TERMS_MAX), None),
            (
                "field",
                repeated("metadata.name!=(", TERMS_MAX + 1),
                Some(400),
            ),
        ] {
            let query = format!("{parameter}Selector={text}");
            let refusal = Selection::parse(&POD, &Query::parse(Some(query.as_str()))).err();
            assert_eq!(refusal.map(|status| status.code), expected, "{query}");
        }
    }
}
