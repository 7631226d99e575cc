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

    /// The name of the only object that can be selected.
    pub(crate) fn required_name(&self) -> Option<&str> {
        self.fields.as_ref()?.required_value("metadata.name")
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

/// Answers 400 if one of a query's selectors has too many terms.
pub(crate) fn check_terms(query: &Query) -> Result<(), Status> {
    let text = |parameter: &str| query.get(parameter).unwrap_or_default();
    for (parameter, terms) in [
        ("labelSelector", label_terms(text("labelSelector"))),
        ("fieldSelector", text("fieldSelector").split(',').count()),
    ] {
        if terms > TERMS_MAX {
            return Err(Status::bad_request(format!(
                "{parameter} may have {TERMS_MAX} terms, and this one has {terms}: remove some"
            )));
        }
    }
    Ok(())
}

/// A set is one term, however many values it has.
fn label_terms(text: &str) -> usize {
    let (mut terms, mut depth) = (1, 0_usize);
    for byte in text.bytes() {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b',' if depth == 0 => terms += 1,
            _ => {}
        }
    }
    terms
}

#[cfg(test)]
mod tests {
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
            let text = format!("{parameter}Selector={text}");
            let query = Query::parse(Some(text.as_str()));
            let refusal = check_terms(&query).err();
            assert_eq!(refusal.map(|status| status.code), expected, "{text}");
        }
    }
}
