//! The Pod Security labels of a namespace.

use std::fmt;

use fairlead_api::{status::FieldError, tenancy};
use serde_json::Value;

pub(super) const LABEL_PREFIX: &str = "pod-security.kubernetes.io/";

/// From the most permissive level to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// A level as one release of Kubernetes defined it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Standard {
    pub(super) level: Level,
    /// The `x` of `v1.x`; `None` is the latest release.
    minor: Option<u32>,
}

/// The standard of each mode.
pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) audit: Standard,
    pub(super) warn: Standard,
    /// The malformed labels.
    pub(super) errors: Vec<FieldError>,
}

impl Level {
    const ALL: [Self; 3] = [Self::Privileged, Self::Baseline, Self::Restricted];

    fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

impl Standard {
    /// Whether it has the rules that `v1.minor` introduced.
    pub(super) fn since(self, minor: u32) -> bool {
        self.minor.is_none_or(|own| own >= minor)
    }

    /// Whether the level is `restricted`, with the rules of `v1.minor`.
    pub(super) fn is_restricted_since(self, minor: u32) -> bool {
        self.level == Level::Restricted && self.since(minor)
    }

    pub(super) fn may_be_stricter_than(self, old: Self) -> bool {
        self.level > old.level || (self.level > Level::Privileged && self.minor != old.minor)
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
            None => write!(f, "{}:latest", self.level.name()),
        }
    }
}

impl Policy {
    /// A malformed level is `restricted` for `enforce`, and `privileged` for the other modes. Without a label of
    /// its own, `warn` follows `enforce`, and `enforce` is `restricted` in a tenant's namespace.
    pub(super) fn of(namespace: &Value) -> Self {
        let labels = &namespace["metadata"]["labels"];
        let is_tenant = tenancy::is_tenant(labels[tenancy::TENANT].as_str());
        let label = |key: &str| {
            let implied = (is_tenant && key == "enforce").then_some("restricted");
            labels[format!("{LABEL_PREFIX}{key}")].as_str().or(implied)
        };
        let mut errors = Vec::new();
        let mut refuse = |key: &str, value: &str, rule: &str| {
            let field = format!("metadata.labels[{LABEL_PREFIX}{key}]");
            errors.push(FieldError::invalid(field, value, rule));
        };
        let mut read = |mode: &str, if_malformed: Level| {
            let name = label(mode).unwrap_or("privileged");
            let level = Level::ALL.into_iter().find(|level| level.name() == name);
            if level.is_none() {
                refuse(
                    mode,
                    name,
                    "must be one of privileged, baseline, restricted",
                );
            }
            let key = format!("{mode}-version");
            let version = label(&key).unwrap_or("latest");
            let minor = version
                .strip_prefix("v1.")
                .and_then(|minor| minor.parse::<u32>().ok());
            let minor = minor.filter(|minor| version == format!("v1.{minor}"));
            if minor.is_none() && version != "latest" {
                refuse(&key, version, r#"must be "latest" or "v1.x""#);
            }
            let level = level.unwrap_or(if_malformed);
            Standard { level, minor }
        };
        let enforce = read("enforce", Level::Restricted);
        let audit = read("audit", Level::Privileged);
        let mut warn = read("warn", Level::Privileged);
        if label("warn").is_none() && label("enforce") == Some(enforce.level.name()) {
            warn.level = enforce.level;
            if label("warn-version").is_none() {
                warn.minor = enforce.minor;
            }
        }
        Self {
            enforce,
            audit,
            warn,
            errors,
        }
    }
}
