//! Reads a spec field by field, so that no unread field goes unreported.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow};
use fairlead_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    LabelSelector, LabelSelectorRequirement,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// The unread fields of one mapping, and the warnings about those that were read.
pub(super) struct Fields {
    path: String,
    unread: Map<String, Value>,
    warnings: Vec<String>,
}

impl Fields {
    /// `path` names the mapping in messages, such as `spec`.
    pub(super) fn new(path: impl Into<String>, mapping: &Value) -> Self {
        Self {
            path: path.into(),
            unread: mapping.as_object().cloned().unwrap_or_default(),
            warnings: Vec::new(),
        }
    }

    /// Reads a field. An absent one gives the type's default.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, key: &str) -> anyhow::Result<T> {
        match self.unread.remove(key) {
            None | Some(Value::Null) => Ok(T::default()),
            Some(value) => serde_json::from_value(value).with_context(|| self.path_of(key)),
        }
    }

    /// Reads a number, for which 0 means "unset".
    pub(super) fn number<T>(&mut self, key: &str) -> anyhow::Result<Option<T>>
    where
        T: DeserializeOwned + Default + PartialEq,
    {
        Ok(Some(self.take::<T>(key)?).filter(|it| *it != T::default()))
    }

    /// Reads a list of selectors of which any may match, and joins them if one selector can say the same. The
    /// result is never empty: `None` stands for an empty list.
    pub(super) fn selectors(&mut self, key: &str) -> anyhow::Result<Vec<Option<LabelSelector>>> {
        let given: Vec<LabelSelector> = self.take(key)?;
        Ok(match given.len() {
            0 => vec![None],
            1 => given.into_iter().map(Some).collect(),
            _ => match joined(&given) {
                Some(one) => vec![Some(one)],
                None => given.into_iter().map(Some).collect(),
            },
        })
    }

    pub(super) fn warn(&mut self, key: &str, text: &str) {
        self.warnings.push(format!("{}: {text}", self.path_of(key)));
    }

    /// Takes over the warnings of an inner mapping.
    pub(super) fn adopt(&mut self, inner: Self) {
        self.warnings.extend(inner.finish());
    }

    /// The error for a mapping whose known fields are all read. It names the others, since one may be misspelt.
    pub(super) fn refusal(&self, why: &str) -> anyhow::Error {
        let unknown = Vec::from_iter(self.unread.keys().map(|key| self.path_of(key)));
        match &unknown[..] {
            [] => anyhow!("{why}"),
            [one] => anyhow!("{why}; unknown field: {one}"),
            all => anyhow!("{why}; unknown fields: {}", all.join(", ")),
        }
    }

    /// All warnings, with one for each unread field that has more than its zero value.
    pub(super) fn finish(mut self) -> Vec<String> {
        let zeros = [
            Value::Null,
            json!(false),
            json!(0),
            json!(""),
            json!([]),
            json!({}),
        ];
        for (key, value) in std::mem::take(&mut self.unread) {
            if !zeros.contains(&value) {
                self.warn(&key, "is not carried over: Fairlead has no such setting");
            }
        }
        self.warnings
    }

    fn path_of(&self, key: &str) -> String {
        format!("{}.{key}", self.path)
    }
}

/// One selector for several, if one of them matches everything or all list values of one label.
fn joined(selectors: &[LabelSelector]) -> Option<LabelSelector> {
    let (mut keys, mut values) = (BTreeSet::new(), BTreeSet::new());
    let mut is_simple = true;
    for selector in selectors {
        let labels = Vec::from_iter(selector.match_labels.iter().flatten());
        let expressions = selector.match_expressions.as_deref().unwrap_or_default();
        match (&labels[..], expressions) {
            ([], []) => return Some(LabelSelector::default()),
            (&[(key, value)], []) => {
                keys.insert(key);
                values.insert(value);
            }
            ([], [one]) if one.operator == "In" => {
                keys.insert(&one.key);
                values.extend(one.values.iter().flatten());
            }
            _ => is_simple = false,
        }
    }
    let key = keys.pop_first().filter(|_| is_simple && keys.is_empty())?;
    let requirement = LabelSelectorRequirement {
        key: key.clone(),
        operator: "In".to_owned(),
        values: Some(values.into_iter().cloned().collect()),
    };
    Some(LabelSelector {
        match_expressions: Some(vec![requirement]),
        match_labels: None,
    })
}
