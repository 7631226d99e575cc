//! A connection between causes, such as a push, and actions, such as a rollout.

use fairlead_api::field::{at, each, path_of};
use fairlead_api::names;
use fairlead_api::readiness;
use fairlead_api::resource::{Column, Definition};
use fairlead_api::status::FieldError;
use fairlead_api::table::age;
use fairlead_api::trigger::{
    Action, Image, Poll, Range, TagFilter, TagMatcher, Trigger, TriggerSpec, Webhook, Workload,
};
use k8s_openapi::api::batch::v1::JobSpec;
use serde_json::Value;

use super::columns::{AGE, NAME, column, count, number, or_none, text, wide};
use super::defaults::items;
use super::definition::{Builtin, builtin};
use super::job::{default_failure_policy, validate_job_spec};
use super::network::READY_COLUMN;
use super::own;
use super::part::{Part, given};
use super::receiver::{check_secret_key, unless, url_rule};
use super::validation::metadata;
use super::workload::default_template;

/// The kind Trigger.
pub static TRIGGER: Builtin = Builtin::new(|| {
    let definition = Definition {
        columns: COLUMNS.to_vec(),
        default: Box::new(default),
        validate: Box::new(validate),
        warnings: Box::new(warnings),
        ..builtin::<Trigger>()
    };
    own::resource::<Trigger>(definition, readiness::reported)
});

/// A Job's name adds up to 23 characters, and must fit a label's value.
const NAME_BYTES_MAX: usize = 40;
const ACTIONS_MAX: usize = 16;
const PATTERNS_MAX: usize = 64;
const EXTRACT_BYTES_MAX: usize = 64;

const COLUMNS: &[Column] = &[
    NAME,
    column("Causes", |trigger, _| {
        let webhook = Some(text(trigger, "/spec/webhook/format")).filter(|it| !it.is_empty());
        let poll = trigger["spec"]["poll"].is_object().then_some("Poll");
        or_none(Vec::from_iter(webhook.into_iter().chain(poll)).join(","))
    }),
    READY_COLUMN,
    count("Runs", |trigger, _| {
        number(trigger, "/status/runs/0/number").into()
    }),
    column("Result", |trigger, _| {
        or_none(text(trigger, "/status/runs/0/result"))
    }),
    column("Last-Run", |trigger, now| {
        let time = trigger.pointer("/status/runs/0/queueTime");
        or_none(time.map_or_else(String::new, |_| age(time, now)))
    }),
    AGE,
    wide("Message", |trigger, _| {
        or_none(text(trigger, "/status/runs/0/message"))
    }),
];

fn default(trigger: &mut Value) {
    let Some(spec) = trigger.get_mut("spec") else {
        return;
    };
    for action in items(spec, &path_of!(TriggerSpec.actions)) {
        let template = action.get_mut(path_of!(Action.job));
        if let Some(job) = template.and_then(|it| it.get_mut("spec")) {
            default_failure_policy(job);
            default_template(job);
        }
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_label);
    let root = Part::<Trigger>::root(new);
    errors.extend(at!(root.metadata.name).bytes_at_most(NAME_BYTES_MAX));
    let spec = at!(root.spec);
    errors.extend(at!(spec.service_account_name).required_name(names::dns_1123_subdomain));
    let (webhook, poll, image) = (at!(spec.webhook), at!(spec.poll), at!(spec.image));
    if webhook.is_set() {
        check_webhook(&webhook, &mut errors);
    }
    check_poll(&poll, &mut errors);
    let actions = at!(spec.actions);
    errors.extend(actions.not_empty("name a job, a setImage or a restart"));
    errors.extend(actions.items_at_most(ACTIONS_MAX));
    let mut needs_image = poll.is_set() || at!(webhook.format).text() == "Registry";
    for action in actions.items() {
        needs_image |= at!(action.set_image).is_set();
        check_action(&action, &mut errors);
    }
    match (image.is_set(), needs_image) {
        (true, true) => check_image(&image, &mut errors),
        (true, false) => {
            errors.push(image.forbidden("only poll, setImage and the format Registry use it"))
        }
        (false, true) => {
            errors.push(image.required("poll, setImage and the format Registry need it"))
        }
        (false, false) => {}
    }
    errors
}

fn warnings(trigger: &Value) -> Vec<String> {
    let spec = Part::<TriggerSpec>::spec(trigger);
    let semver = at!(spec.poll.semver).text();
    let bare = semver.split(',').map(str::trim).find(|bound| {
        let numbers = bound.split(['-', '+']).next().unwrap_or_default();
        let is_number = |part: &str| part.parse::<u64>().is_ok();
        // Cargo's "1" is everybody's "1.x".
        numbers.contains('.') && numbers.split('.').all(is_number)
    });
    Vec::from_iter(bare.map(|bare| {
        format!(
            "spec.poll.semver: {bare:?} means \"^{bare}\" here, which can choose a later version: \
             use spec.poll.range, which reads it as Flux and helm do"
        )
    }))
}

fn check_webhook(webhook: &Part<'_, Webhook>, errors: &mut Vec<FieldError>) {
    let (format, branches) = (at!(webhook.format), at!(webhook.branches));
    errors.extend(format.not_empty("GitHub, GitLab, Gitea, Registry or Plain"));
    errors.extend(format.one_of(&["GitHub", "GitLab", "Gitea", "Registry", "Plain"]));
    check_secret_key(&at!(webhook.secret), true, errors);
    if format.text() == "Registry" && branches.is_set() {
        errors.push(branches.forbidden("a registry has no branches: use tags"));
    }
    let project = at!(webhook.project);
    if project.is_set() && matches!(format.text(), "Registry" | "Plain") {
        errors.push(project.forbidden("only GitHub, GitLab and Gitea name a project"));
    } else {
        errors.extend(project.optional_name(project_rule));
    }
    for patterns in [branches, at!(webhook.tags)] {
        errors.extend(patterns.items_at_most(PATTERNS_MAX));
        for pattern in patterns.items() {
            errors.extend(pattern.required_name(pattern_rule));
        }
    }
}

fn check_poll(poll: &Part<'_, Poll>, errors: &mut Vec<FieldError>) {
    let (semver, pattern) = (at!(poll.semver), at!(poll.pattern));
    let (range, order, filter) = (at!(poll.range), at!(poll.order), at!(poll.filter_tags));
    if let [_, second, ..] = &given(each!(poll: range, semver, order))[..] {
        errors.push(second.forbidden("set only one of range, semver and order"));
    }
    if pattern.is_set() && (semver.is_set() || range.is_set() || filter.is_set()) {
        errors.push(pattern.forbidden("goes only with order: filter versions by filterTags"));
    }
    if filter.is_set() {
        check_filter(&filter, errors);
    }
    errors.extend(order.one_of(&["Natural", "Numerical", "Alphabetical"]));
    errors.extend(range.optional_name(range_rule));
    errors.extend(semver.optional_name(semver_rule));
    errors.extend(pattern.optional_name(pattern_rule));
    errors.extend(at!(poll.interval_seconds).between(5, 86_400));
}

fn check_filter(filter: &Part<'_, TagFilter>, errors: &mut Vec<FieldError>) {
    let (pattern, extract) = (at!(filter.pattern), at!(filter.extract));
    errors.extend(pattern.not_empty("a regular expression"));
    errors.extend(extract.bytes_at_most(EXTRACT_BYTES_MAX));
    match TagMatcher::new(pattern.text()) {
        Err(rule) => errors.push(pattern.invalid(&rule)),
        Ok(matcher) if extract.is_set() && !matcher.can_fill(extract.text()) => {
            errors.push(
                extract.invalid("must name groups of the pattern, as in $1, $time or ${time}0"),
            );
        }
        Ok(_) => {}
    }
}

fn check_image(image: &Part<'_, Image>, errors: &mut Vec<FieldError>) {
    let (server, ca) = (at!(image.server), at!(image.ca));
    errors.extend(at!(image.repository).required_name(repository_rule));
    errors.extend(at!(image.tag).optional_name(tag_rule));
    errors.extend(server.optional_name(server_rule));
    errors.extend(at!(image.pull_secret).optional_name(names::dns_1123_subdomain));
    if ca.is_set() && server.text().starts_with("http://") {
        errors.push(ca.forbidden("has no effect with an http URL: use https"));
    } else if ca.is_set() {
        check_secret_key(&ca, true, errors);
    }
}

fn check_action(action: &Part<'_, Action>, errors: &mut Vec<FieldError>) {
    errors.extend(at!(action.timeout_seconds).between(1, 86_400));
    let (job, restart) = (at!(action.job), at!(action.restart));
    match &given(each!(action: job, set_image, restart))[..] {
        [] => errors.push(action.required("set job, setImage or restart")),
        [_] if job.is_set() => check_job(&at!(job.spec), errors),
        [_] if restart.is_set() => {
            errors.extend(at!(restart.kind).one_of(&["Deployment", "StatefulSet", "DaemonSet"]));
            errors.extend(at!(restart.name).required_name(names::dns_1123_subdomain));
            let (container, all) = (at!(restart.container), at!(restart.all));
            if all.is_set() {
                errors.push(all.forbidden("only setImage finds workloads by their image"));
            }
            if container.is_set() {
                errors.push(container.forbidden("a restart replaces whole pods"));
            }
        }
        [_] => check_set_image(&at!(action.set_image), errors),
        [_, second, ..] => errors.push(second.forbidden("make it an action of its own")),
    }
}

fn check_set_image(workload: &Part<'_, Workload>, errors: &mut Vec<FieldError>) {
    let (kind, name) = (at!(workload.kind), at!(workload.name));
    errors.extend(kind.one_of(&["Deployment", "StatefulSet", "DaemonSet", "CronJob"]));
    if at!(workload.all).is_set() {
        let named = given(each!(workload: name, container));
        errors.extend(
            named
                .iter()
                .map(|it| it.forbidden("leave it out, or unset all")),
        );
        return;
    }
    errors.extend(name.not_empty("name a workload, or set all"));
    errors.extend(name.optional_name(names::dns_1123_subdomain));
    errors.extend(at!(workload.container).optional_name(names::dns_1123_label));
}

fn check_job(job: &Part<'_, JobSpec>, errors: &mut Vec<FieldError>) {
    if !job.is_set() {
        errors.push(job.required("the Job's spec"));
        return;
    }
    errors.extend(validate_job_spec(job, None));
    for (field, why) in [
        (at!(job.selector).location, "the selector is generated"),
        (
            at!(job.manual_selector).location,
            "the selector is generated",
        ),
        (at!(job.suspend).location, "use spec.suspend of the Trigger"),
        (
            at!(job.active_deadline_seconds).location,
            "use the action's timeoutSeconds",
        ),
        (
            at!(job.ttl_seconds_after_finished).location,
            "a Job is deleted when its run leaves the status",
        ),
    ] {
        if field.is_set() {
            errors.push(field.forbidden(why));
        }
    }
}

fn pattern_rule(pattern: &str) -> Option<String> {
    let is_plain = pattern.len() <= 255 && !pattern.contains(['[', '^', '\\', ' ']);
    unless(
        is_plain && !pattern.starts_with("refs/"),
        "must be a name such as main or release/*, in which only * and ? are special",
    )
}

fn project_rule(name: &str) -> Option<String> {
    let is_word = |word: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+".contains(&byte);
        !word.is_empty() && word.bytes().all(is_allowed)
    };
    unless(
        name.len() <= 255 && name.contains('/') && name.split('/').all(is_word),
        "must be a path such as acme/shop",
    )
}

fn range_rule(range: &str) -> Option<String> {
    let error = range.parse::<Range>().err()?;
    Some(format!(
        "must be a range such as \"1.4.x\" or \">=1.2 <2\": {error}"
    ))
}

fn semver_rule(range: &str) -> Option<String> {
    let error = semver::VersionReq::parse(range).err()?;
    Some(format!(
        "must be a range such as \"^1.2\" or \">=1.2, <2\": {error}"
    ))
}

fn repository_rule(name: &str) -> Option<String> {
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) => (host, path),
        _ => ("docker.io", name),
    };
    let is_word = |word| tag_rule(word).is_none();
    let is_valid = server_rule(&format!("https://{host}")).is_none()
        && path.split('/').all(is_word)
        && !path.contains(char::is_uppercase);
    unless(
        is_valid,
        "must be [REGISTRY/]repository in lower case, without a tag or a digest",
    )
}

/// The OCI distribution-spec, "Pulling manifests".
fn tag_rule(tag: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    unless(
        (1..=128).contains(&tag.len())
            && !tag.starts_with(['.', '-'])
            && tag.bytes().all(is_allowed),
        "must be an image's tag, such as v1.2",
    )
}

fn server_rule(url: &str) -> Option<String> {
    unless(
        url_rule(url).is_none() && url.matches('/').count() == 2 && !url.contains('?'),
        "must be a URL such as http://registry.ci.svc:5000, without a path",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::network::errors_of;

    #[test]
    fn bare_version_in_semver_gets_a_warning() {
        let bare = ["1.4.0", "1.4", ">=1, 1.4.0-rc.x"];
        for semver in bare.into_iter().chain(["1", "^1.4", "=1.4.0", "1.4.*", ""]) {
            let found = warnings(&json!({"spec": {"poll": {"semver": semver}}}));
            assert_eq!(found.len(), usize::from(bare.contains(&semver)), "{semver}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        let (key, web) = (json!({"name": "hook", "key": "k"}), json!({"name": "web"}));
        let image = json!({"repository": "r.example:5000/a/b"});
        let pod = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}});
        #[rustfmt::skip]
        let cases = [
            (json!({}), ""),
            (json!({"serviceAccountName": null, "actions": []}), "serviceAccountName actions"),
            (json!({"webhook": {"format": "Gitea", "secret": key, "branches": ["release/*"]}}), ""),
            (json!({"webhook": {"format": "Git", "secret": key, "tags": ["v[0-9]"]}}), "webhook.format webhook.tags[0]"),
            (json!({"webhook": {"format": "Plain", "secret": {"namespace": "b", "name": "a", "key": "k"}}}), "webhook.secret.namespace"),
            (json!({"webhook": {"format": "Registry", "secret": key, "branches": ["a"]}}), "webhook.branches image"),
            (json!({"poll": {"semver": ">=1.2, <2"}, "image": image}), ""),
            (json!({"poll": {"semver": "new", "intervalSeconds": 1}, "image": image}), "poll.semver poll.intervalSeconds"),
            (json!({"poll": {}, "image": {"repository": "nginx:1", "server": "http://a/v2"}}), "image.repository image.server"),
            (json!({"poll": {"range": "1.2 - 2 || 4.x", "filterTags": {"pattern": "^(?P<v>.*)-slim$", "extract": "$v"}}, "image": image}), ""),
            (json!({"poll": {"range": ">=", "order": "Newest"}, "image": image}), "poll.order poll.order poll.range"),
            (json!({"poll": {"pattern": "a*", "filterTags": {"pattern": "("}}, "image": image}), "poll.pattern poll.filterTags.pattern"),
            (json!({"poll": {"filterTags": {"pattern": "(?P<time>.*)", "extract": "$1-$ts"}}, "image": image}), "poll.filterTags.extract"),
            (json!({"poll": {"filterTags": {"pattern": "(?P<time>.*)", "extract": "time"}}, "image": image}), "poll.filterTags.extract"),
            (json!({"poll": {"filterTags": {"pattern": "(.{99}){99}"}}, "image": image}), "poll.filterTags.pattern"),
            (json!({"webhook": {"format": "GitLab", "secret": key, "project": "https://a/b"}}), "webhook.project"),
            (json!({"webhook": {"format": "Plain", "secret": key, "project": "a/b"}}), "webhook.project"),
            (json!({"actions": [{"setImage": {"all": true, "kind": "CronJob"}}], "image": image}), ""),
            (json!({"actions": [{"setImage": {"all": true, "name": "a"}}, {"setImage": {}}], "image": image}), "actions[0].setImage.name actions[1].setImage.name"),
            (json!({"actions": [{"restart": {"all": true, "kind": "CronJob", "name": "a"}}]}), "actions[0].restart.kind actions[0].restart.all"),
            (json!({"image": image}), "image"),
            (json!({"actions": [{"setImage": web}]}), "image"),
            (json!({"actions": [{}, {"restart": {"kind": "Pod", "name": "a", "container": "b"}}]}), "actions[0] actions[1].restart.kind actions[1].restart.container"),
            (json!({"actions": [{"job": {"spec": {"template": pod}}}]}), ""),
            (json!({"actions": [{"job": {"spec": {"template": pod}}, "restart": web}]}), "actions[0].restart"),
            (json!({"actions": [{"job": {"spec": {"template": pod, "ttlSecondsAfterFinished": 0}}}]}), "actions[0].job.spec.ttlSecondsAfterFinished"),
        ];
        for (given, expected) in cases {
            let mut spec = json!({"serviceAccountName": "ci", "actions": [{"restart": web}]});
            for (key, value) in given.as_object().unwrap() {
                spec[key] = value.clone();
            }
            let errors = errors_of(&TRIGGER, "a", &spec, None);
            let fields = errors
                .iter()
                .filter_map(|error| error.strip_prefix("spec.")?.split(':').next());
            assert_eq!(Vec::from_iter(fields).join(" "), expected, "{errors:?}");
        }
    }
}
