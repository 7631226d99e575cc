//! `net.fairlead.io/v1alpha1` Trigger, typed.

mod range;
mod status;
mod tag_matcher;

use k8s_openapi::{
    NamespaceResourceScope, api::batch::v1::JobTemplateSpec,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::{Deserialize, Serialize};

pub use self::range::Range;
pub use self::status::{
    FurtherContainer, Run, RunResult, Step, StepAction, StepState, TriggerStatus, Values,
};
pub use self::tag_matcher::TagMatcher;
use crate::field::path_of;
pub use crate::log_pipeline::SecretKey;
use crate::network::{GROUP, VERSION, is_default, kind};

kind! {
    /// Runs Jobs and rolls workloads out when a webhook, a registry or a user asks for it.
    /// [topic: docs/reference/applications/triggers.md]
    Trigger, "triggers", TriggerSpec, TriggerStatus, NamespaceResourceScope
}

/// What starts a run, and the actions that each run performs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TriggerSpec {
    /// Required. The service account whose permissions the actions use. Whoever creates or changes the Trigger must be
    /// allowed to impersonate this account.
    #[serde(skip_serializing_if = "is_default")]
    pub service_account_name: String,
    /// Whether new runs are refused. Queued runs wait.
    #[serde(skip_serializing_if = "is_default")]
    pub suspend: bool,
    /// Starts a run for a signed request to /hooks/NAMESPACE/NAME.
    #[serde(skip_serializing_if = "is_default")]
    pub webhook: Option<Webhook>,
    /// Polls the registry, and starts a run when the image has a new tag or digest. With `{}`, the Trigger watches the
    /// digest of the tag in `spec.image.tag`.
    #[serde(skip_serializing_if = "is_default")]
    pub poll: Option<Poll>,
    /// The Trigger's image. It is used by `poll`, by webhooks from a registry, and by the action `setImage`.
    #[serde(skip_serializing_if = "is_default")]
    pub image: Option<Image>,
    /// Required. The actions of each run, in order. Each action sets one of `job`, `setImage` and `restart`. A run ends
    /// at the first action that fails.
    #[serde(skip_serializing_if = "is_default")]
    pub actions: Vec<Action>,
}

/// The sender of a Trigger's webhook, and the filters for its requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerWebhook", rename_all = "camelCase")]
pub struct Webhook {
    /// Required. `GitHub`, `GitLab`, `Gitea`, `Registry` or `Plain`.
    #[serde(skip_serializing_if = "is_default")]
    pub format: String,
    /// Required. The secret that the sender signs with.
    #[serde(skip_serializing_if = "is_default")]
    pub secret: SecretKey,
    /// The repository on the git server, such as `acme/shop`. Pushes to other repositories are ignored. With a GitLab
    /// system hook, you must set this field.
    #[serde(skip_serializing_if = "is_default")]
    pub project: String,
    /// Patterns of the branches whose pushes start a run, with `*` and `?`. If neither `branches` nor `tags` is set,
    /// all branches and tags are accepted.
    #[serde(skip_serializing_if = "is_default")]
    pub branches: Vec<String>,
    /// Patterns of the git tags or image tags that start a run.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

/// The choice among an image's tags. If nothing filters or orders them, it follows the image's own tag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerPoll", rename_all = "camelCase")]
pub struct Poll {
    /// A range of versions as Flux and helm read it, such as `1.4.x` or `>=1.2 <2`. The highest version in it is chosen.
    #[serde(skip_serializing_if = "is_default")]
    pub range: String,
    /// A range of versions like `range`, but in Cargo's syntax, where `1.4.0` means `^1.4.0`.
    #[serde(skip_serializing_if = "is_default")]
    pub semver: String,
    /// A pattern with `*` and `?` that a tag must match.
    #[serde(skip_serializing_if = "is_default")]
    pub pattern: String,
    /// A regular expression that a tag must match, and the part of the tag that is compared with `range` or sorted by
    /// `order`.
    #[serde(skip_serializing_if = "is_default")]
    pub filter_tags: Option<TagFilter>,
    /// If no range is set, the tags are sorted in this order, and the last tag is chosen. The orders are `Natural`,
    /// `Numerical` or `Alphabetical`. Defaults to `Natural`, which compares digits as numbers and ignores commit hashes
    /// within a tag.
    #[serde(skip_serializing_if = "is_default")]
    pub order: String,
    /// The time between polls. Defaults to 60.
    #[serde(skip_serializing_if = "is_default")]
    pub interval_seconds: Option<i32>,
}

/// A filter for an image's tags, as in Flux.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerTagFilter", rename_all = "camelCase")]
pub struct TagFilter {
    /// Required. A regular expression, which may match anywhere in the tag.
    #[serde(skip_serializing_if = "is_default")]
    pub pattern: String,
    /// The text that is compared, with `$name` or `$1` for a group of the pattern. Defaults to the whole tag.
    #[serde(skip_serializing_if = "is_default")]
    pub extract: String,
}

/// A repository of images, and the way to its registry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerImage", rename_all = "camelCase")]
pub struct Image {
    /// Required. Its name as nodes pull it, without a tag.
    #[serde(skip_serializing_if = "is_default")]
    pub repository: String,
    /// The tag for a run that names no digest, tag or commit. Defaults to `latest`.
    #[serde(skip_serializing_if = "is_default")]
    pub tag: String,
    /// The URL at which the control plane reaches the registry. A host name of the form NAME.NAMESPACE.svc refers to a
    /// Service, as in `http://registry.ci.svc:5000`. Defaults to HTTPS at the repository's host.
    #[serde(skip_serializing_if = "is_default")]
    pub server: String,
    /// The name of a Secret of the type `kubernetes.io/dockerconfigjson`, with an entry for the repository.
    #[serde(skip_serializing_if = "is_default")]
    pub pull_secret: String,
    /// PEM authorities to trust, in addition to those that the machine of the control plane's leader trusts.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<SecretKey>,
}

/// One action. Set one of job, setImage and restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerAction", rename_all = "camelCase")]
pub struct Action {
    /// Runs a Job. The Job gets the run's values, such as the commit and the branch, as environment variables.
    #[serde(skip_serializing_if = "is_default")]
    pub job: Option<JobTemplateSpec>,
    /// Sets the image of containers by digest, and waits for the rollout.
    #[serde(skip_serializing_if = "is_default")]
    pub set_image: Option<Workload>,
    /// Replaces a workload's pods, and waits for the rollout.
    #[serde(skip_serializing_if = "is_default")]
    pub restart: Option<Workload>,
    /// The action fails after this time. Defaults to 1800 for a Job, and to 600 for a rollout.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_seconds: Option<i32>,
}

/// A workload in the Trigger's namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "TriggerWorkload", rename_all = "camelCase")]
pub struct Workload {
    /// `Deployment`, `StatefulSet`, `DaemonSet`, or for `setImage` also `CronJob`. Defaults to `Deployment`. If `all`
    /// is set, the default is every kind.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// The workload's name. Set this or `all`.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Only for `setImage`: changes every workload of the namespace that uses the repository, one after another.
    #[serde(skip_serializing_if = "is_default")]
    pub all: bool,
    /// Only for `setImage`: the one container whose image is set. Defaults to all containers and init containers that
    /// use the image's repository. If none uses it and the workload has only one container, that container is the
    /// default.
    #[serde(skip_serializing_if = "is_default")]
    pub container: String,
    /// Whether the change is undone if its rollout fails.
    #[serde(skip_serializing_if = "is_default")]
    pub roll_back: bool,
}

impl Poll {
    /// Whether it chooses among the repository's tags, instead of following one.
    pub fn lists_tags(&self) -> bool {
        let texts = [&self.range, &self.semver, &self.pattern, &self.order];
        self.filter_tags.is_some() || texts.iter().any(|text| !text.is_empty())
    }
}

impl TriggerSpec {
    /// The name of every Secret that it uses, with the path of its field.
    pub fn secrets(&self) -> Vec<(String, &str)> {
        let image = self.image.as_ref();
        let ca = image.and_then(|it| it.ca.as_ref());
        let named = [
            (
                path_of!(Trigger.spec.webhook.secret),
                self.webhook.as_ref().map(|it| &it.secret.name),
            ),
            (
                path_of!(Trigger.spec.image.pull_secret),
                image.map(|it| &it.pull_secret),
            ),
            (path_of!(Trigger.spec.image.ca), ca.map(|it| &it.name)),
        ];
        let named = named
            .into_iter()
            .filter_map(|(field, name)| Some((field, name?.as_str())));
        named.filter(|(_, name)| !name.is_empty()).collect()
    }
}
