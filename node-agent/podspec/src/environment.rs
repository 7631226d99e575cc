//! A container's environment: the image's, then what tells of Services, then `envFrom`, then `env`, with
//! `$(NAME)` expanded. As with kubelet, which knows no image, a reference finds only the last three.

use std::collections::{BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{Container, EnvVarSource, Pod};

use super::{EnvFiles, PodContext, env_files, fields, links};
use crate::{Budget, Objects, ReferenceError, Source, is_static};

/// What a container without a PATH gets; a runtime could find no command without one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The `TERM` of a process with a terminal, unless the image or the pod sets one.
const DEFAULT_TERM: &str = "xterm";

/// `execve` never takes more, so this limit stops no container that could start.
const OF_EXECVE: Budget = Budget::new(
    "the container's variables and arguments",
    6 << 20,
    "Linux passes no more to a program, so put large values into a volume",
);
/// What `execve` counts for each string beside its text: a pointer and a NUL.
const STRING_BYTES: usize = 9;
/// About what a string costs the agent beside its text. A tenant's pod pays that.
const TENANTS_STRING_BYTES: usize = 64;
/// Bounds the time for one environment. It also counts the values that are skipped or replaced.
const READ: Budget = Budget::new(
    "the values and files that the container's variables are taken from",
    64 << 20,
    "name each source only once",
);

/// Variables in order, each name once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Environment {
    variables: Vec<(String, String)>,
    /// Where each name is among them: a namespace may have thousands of Services.
    indices: HashMap<String, usize>,
    /// The names whose values come from the image or the runtime.
    inherited: BTreeSet<String>,
    /// The variables are charged to it.
    budget: Budget,
    /// The cost of a variable or an argument beside its text.
    string_bytes: usize,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            variables: Vec::new(),
            indices: HashMap::new(),
            inherited: BTreeSet::new(),
            budget: OF_EXECVE,
            string_bytes: STRING_BYTES,
        }
    }
}

impl Environment {
    /// The environment of a container of `pod`.
    pub fn of(
        container: &Container,
        pod: &Pod,
        image: &[String],
        hostname: &str,
        objects: &Objects,
        files: &EnvFiles,
        pod_context: &PodContext,
    ) -> Result<Self, ReferenceError> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut environment = Self::default();
        if objects.tenant_of(pod).is_some() {
            environment.budget = Budget::of_tenants_container(pod);
            environment.string_bytes = TENANTS_STRING_BYTES;
        }
        environment.set("PATH", DEFAULT_PATH.to_owned())?;
        environment.set("HOSTNAME", hostname.to_owned())?;
        if container.tty == Some(true) {
            environment.set("TERM", DEFAULT_TERM.to_owned())?;
        }
        for variable in image {
            if let Some((name, value)) = variable.split_once('=') {
                environment.set(name, value.to_owned())?;
            }
        }
        environment.inherited = environment.indices.keys().cloned().collect();
        let services = pod_context.services.as_deref();
        // A static pod must start without a control plane.
        let services = services.or(is_static(pod).then_some(&[]));
        let services = services.ok_or(ReferenceError::Services)?;
        let spec = pod.spec.as_ref();
        let wants_links = spec.and_then(|spec| spec.enable_service_links) != Some(false);
        for (name, value) in links::variables(services, namespace, wants_links) {
            environment.set(&name, value)?;
        }
        let mut read = READ;
        for from in container.env_from.iter().flatten() {
            let (source, name, optional) = match (&from.config_map_ref, &from.secret_ref) {
                (Some(map), _) => (Source::ConfigMap, &map.name, map.optional),
                (None, Some(secret)) => (Source::Secret, &secret.name, secret.optional),
                (None, None) => continue,
            };
            let prefix = from.prefix.as_deref().unwrap_or_default();
            match objects.content(source, namespace, name) {
                Ok(content) => {
                    for (key, value) in content.variables() {
                        read.charge(prefix.len() + key.len() + value.len() + TENANTS_STRING_BYTES)?;
                        // What is no text can be no variable.
                        if let Ok(value) = str::from_utf8(value) {
                            environment.set(&format!("{prefix}{key}"), value.to_owned())?;
                        }
                    }
                }
                Err(_) if optional == Some(true) => {}
                Err(error) => return Err(error),
            }
        }
        for variable in container.env.iter().flatten() {
            let source = variable.value_from.as_ref();
            let value = if let Some(file) = source.and_then(|it| it.file_key_ref.as_ref()) {
                env_files::value(files, file, &mut read)?
            } else if let Some(source) = source {
                resolve(source, container, pod, objects, pod_context, &mut read)?
            } else {
                let text = variable.value.as_deref().unwrap_or_default();
                let value = environment.expand(text, &mut environment.unused_budget())?;
                read.charge(value.len())?;
                Some(value)
            };
            if let Some(value) = value {
                environment.set(&variable.name, value)?;
            }
        }
        Ok(environment)
    }

    /// Adds a variable, or replaces its value.
    fn set(&mut self, name: &str, value: String) -> Result<(), ReferenceError> {
        if let Some(index) = self.indices.get(name) {
            let present = &mut self.variables[*index].1;
            self.budget.refund(present.len());
            self.budget.charge(value.len())?;
            *present = value;
            self.inherited.remove(name);
        } else {
            (self.budget).charge(name.len() + value.len() + self.string_bytes)?;
            self.indices.insert(name.to_owned(), self.variables.len());
            self.variables.push((name.to_owned(), value));
        }
        Ok(())
    }

    /// The value that `$(NAME)` stands for.
    fn get(&self, name: &str) -> Option<&str> {
        let index = *self.indices.get(name)?;
        (!self.inherited.contains(name)).then_some(self.variables[index].1.as_str())
    }

    /// A budget as large as that of the variables, for what is not passed to the program with them.
    pub fn unused_budget(&self) -> Budget {
        self.budget.unused()
    }

    /// The program's arguments: those of the image as they are, and then the container's `own`, expanded.
    ///
    /// # Errors
    /// They need more than the variables have left of the budget.
    pub fn arguments<'a>(
        &self,
        of_image: impl IntoIterator<Item = &'a String>,
        own: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<String>, ReferenceError> {
        let (mut budget, mut arguments) = (self.budget, Vec::new());
        for text in of_image {
            budget.charge(text.len() + self.string_bytes)?;
            arguments.push(text.clone());
        }
        for text in own {
            budget.charge(self.string_bytes)?;
            arguments.push(self.expand(text, &mut budget)?);
        }
        Ok(arguments)
    }

    /// Replaces `$(NAME)` by the variable's value; `$$` is a dollar; an unknown name stays.
    ///
    /// # Errors
    /// The result does not fit into `budget`.
    pub fn expand(&self, text: &str, budget: &mut Budget) -> Result<String, ReferenceError> {
        replace_references(text, budget, |name| self.get(name))
    }

    /// The same, where every name must have a value. The inner error has the names that have none, with commas.
    ///
    /// # Errors
    /// The result does not fit into `budget`.
    pub fn expand_all(
        &self,
        text: &str,
        budget: &mut Budget,
    ) -> Result<Result<String, String>, ReferenceError> {
        let mut missing = BTreeSet::new();
        let expanded = replace_references(text, budget, |name| {
            let value = self.get(name).unwrap_or_default();
            if value.is_empty() {
                missing.insert(name.to_owned());
            }
            Some(value)
        })?;
        Ok(if missing.is_empty() {
            Ok(expanded)
        } else {
            Err(Vec::from_iter(missing).join(", "))
        })
    }

    /// Names and values.
    pub fn variables(&self) -> &[(String, String)] {
        &self.variables
    }

    /// As an OCI spec lists it.
    pub fn to_list(&self) -> Vec<String> {
        self.variables
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect()
    }
}

/// An exec probe's command, with `$(NAME)` expanded as kubelet does it: only `env` counts, and a `valueFrom` is empty.
///
/// # Errors
/// The result is too long.
pub fn probe_command(
    command: &[String],
    container: &Container,
) -> Result<Vec<String>, ReferenceError> {
    let mut budget = Budget::new(
        "the probe's arguments",
        2 << 20,
        "put long values into a script",
    );
    let variables = container.env.iter().flatten();
    let values: HashMap<_, _> = variables
        .map(|it| (it.name.as_str(), it.value.as_deref().unwrap_or_default()))
        .collect();
    let expand =
        |text: &String| replace_references(text, &mut budget, |name| values.get(name).copied());
    command.iter().map(expand).collect()
}

/// Replaces `$$` by a dollar, and each `$(NAME)` by its `value`, if it has one.
fn replace_references<'a>(
    text: &str,
    budget: &mut Budget,
    mut value: impl FnMut(&str) -> Option<&'a str>,
) -> Result<String, ReferenceError> {
    let mut expanded = String::new();
    let mut push = |part: &str| budget.charge(part.len()).map(|()| expanded.push_str(part));
    // No reference begins in the end that has no `)`. A search there for each `$(` would take quadratic time.
    let unclosed = text.len() - text.rfind(')').map_or(0, |last| last + 1);
    let mut rest = text;
    while let Some(dollar) = rest.find('$') {
        push(&rest[..dollar])?;
        let from_dollar = &rest[dollar..];
        rest = &from_dollar[1..];
        if let Some(after) = rest.strip_prefix('$') {
            push("$")?;
            rest = after;
        } else if rest.len() > unclosed
            && let Some((name, after)) = rest
                .strip_prefix('(')
                .and_then(|inner| inner.split_once(')'))
        {
            let reference = &from_dollar[..from_dollar.len() - after.len()];
            push(value(name).unwrap_or(reference))?;
            rest = after;
        } else {
            push("$")?;
        }
    }
    push(rest)?;
    Ok(expanded)
}

/// The value of a `valueFrom` that names no file; `None` if it is optional and absent. It is charged to `read`.
fn resolve(
    source: &EnvVarSource,
    container: &Container,
    pod: &Pod,
    objects: &Objects,
    pod_context: &PodContext,
    read: &mut Budget,
) -> Result<Option<String>, ReferenceError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let (kind, name, key, optional) = if let Some(reference) = &source.config_map_key_ref {
        (
            Source::ConfigMap,
            &reference.name,
            &reference.key,
            reference.optional,
        )
    } else if let Some(reference) = &source.secret_key_ref {
        (
            Source::Secret,
            &reference.name,
            &reference.key,
            reference.optional,
        )
    } else if let Some(reference) = &source.field_ref {
        let value = fields::field(reference, pod, pod_context)?;
        return read.charge(value.len()).map(|()| Some(value));
    } else if let Some(reference) = &source.resource_field_ref {
        return fields::resource(reference, pod, &container.name, pod_context).map(Some);
    } else {
        return Ok(None);
    };
    let entry = objects.entry(kind, namespace, name, key);
    read.charge(entry.map_or(0, <[u8]>::len))?;
    match objects.variable(kind, namespace, name, key) {
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) if optional == Some(true) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterService, ClusterServicePort};

    fn environment(spec: serde_json::Value, objects: &Objects) -> Result<Environment, String> {
        environment_in(spec, objects, &PodContext::for_tests())
    }

    fn environment_in(
        spec: serde_json::Value,
        objects: &Objects,
        pod_context: &PodContext,
    ) -> Result<Environment, String> {
        let pod: Pod = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "p", "namespace": "n", "labels": {"app": "a"}},
            "spec": {"containers": [spec]},
        }))
        .unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let image = ["A=image".into()];
        Environment::of(
            container,
            &pod,
            &image,
            "p",
            objects,
            &EnvFiles::new(),
            pod_context,
        )
        .map_err(|error| error.to_string())
    }

    fn objects() -> Objects {
        let map = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "m", "namespace": "n"}, "data": {"KEY": "value"}, "binaryData": {"BYTES": "YQ=="},
        }))
        .unwrap();
        Objects::new([map], [])
    }

    #[test]
    fn later_sources_override_and_references_are_expanded() {
        let environment = environment(
            serde_json::json!({
                "name": "c",
                "envFrom": [{"configMapRef": {"name": "m"}, "prefix": "X_"}],
                "env": [
                    {"name": "A", "value": "own"},
                    {"name": "B", "value": "$(A)-$(X_KEY)-$(NONE)-$$(A)"},
                    {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
                    {"name": "APP", "valueFrom":
                        {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
                    {"name": "K", "valueFrom":
                        {"configMapKeyRef": {"name": "m", "key": "KEY"}}},
                    {"name": "O", "valueFrom":
                        {"configMapKeyRef": {"name": "none", "key": "k", "optional": true}}},
                ],
            }),
            &objects(),
        )
        .unwrap();
        let get = |name: &str| environment.get(name);
        assert_eq!(get("A"), Some("own"));
        assert_eq!(get("B"), Some("own-value-$(NONE)-$(A)"));
        assert_eq!(get("NODE"), Some("node-1"));
        assert_eq!(get("APP"), Some("a"));
        assert_eq!(get("K"), Some("value"));
        assert_eq!(get("O"), None);
    }

    #[test]
    fn reference_finds_no_variable_of_the_image_or_the_runtime() {
        let references = "$(A) $(PATH) $(HOSTNAME)".to_owned();
        let spec = serde_json::json!({"name": "c", "env": [{"name": "B", "value": references}]});
        let environment = environment(spec, &objects()).unwrap();
        assert_eq!(environment.get("B"), Some(&*references));
        let arguments = environment.arguments([], [&references]).unwrap();
        assert_eq!(arguments, [references]);
        assert!(environment.to_list().contains(&"A=image".to_owned()));
    }

    #[test]
    fn binary_data_gives_no_variable() {
        let whole = serde_json::json!({"name": "c", "envFrom": [{"configMapRef": {"name": "m"}}]});
        let whole = environment(whole, &objects()).unwrap();
        assert_eq!(
            (whole.get("KEY"), whole.get("BYTES")),
            (Some("value"), None)
        );
        let source = serde_json::json!({"configMapKeyRef": {"name": "m", "key": "BYTES"}});
        let single = serde_json::json!({"name": "c", "env": [{"name": "B", "valueFrom": source}]});
        let refusal = environment(single, &objects()).unwrap_err();
        assert_eq!(refusal, "couldn't find key BYTES in configmap \"m\"");
    }

    #[test]
    fn services_are_told_and_the_pods_own_variables_win() {
        let spec = serde_json::json!({"name": "c", "env": [
            {"name": "WEB_PORT", "value": "own"},
            {"name": "URL", "value": "http://$(WEB_SERVICE_HOST)/"},
        ]});
        let service = ClusterService {
            namespace: "n".to_owned(),
            name: "web".to_owned(),
            address: [10, 96, 0, 7].into(),
            ports: vec![ClusterServicePort {
                name: String::new(),
                protocol: "TCP",
                number: 80,
            }],
        };
        let pod_context = |services| PodContext {
            services,
            ..PodContext::for_tests()
        };
        let told = environment_in(spec.clone(), &objects(), &pod_context(Some(vec![service])));
        let told = told.unwrap();
        assert_eq!(told.get("WEB_PORT"), Some("own"));
        assert_eq!(told.get("URL"), Some("http://10.96.0.7/"));
        let untold = environment_in(spec, &objects(), &pod_context(None)).unwrap_err();
        assert!(untold.contains("has not been told"), "{untold}");
    }

    #[test]
    fn sub_path_needs_a_value_for_every_name() {
        let mut environment = Environment::default();
        environment.set("POD", "web-0".to_owned()).unwrap();
        environment.set("EMPTY", String::new()).unwrap();
        let mut budget = environment.unused_budget();
        let mut expand = |text| environment.expand_all(text, &mut budget).unwrap();
        assert_eq!(expand("a/$(POD)/$$").unwrap(), "a/web-0/$");
        assert_eq!(
            expand("$(NONE)/$(EMPTY)/$(POD)").unwrap_err(),
            "EMPTY, NONE"
        );
    }

    #[test]
    fn probe_gets_only_the_values_that_the_spec_spells_out() {
        let secret = serde_json::json!({"secretKeyRef": {"name": "s", "key": "k"}});
        let env = serde_json::json!([{"name": "PORT", "value": "80"}, {"name": "PASSWORD", "valueFrom": secret}]);
        let container = serde_json::from_value(serde_json::json!({"name": "c", "env": env}));
        let command = [":$(PORT)", "-p$(PASSWORD)", "$(hostname) $PORT $$(PORT)"];
        assert_eq!(
            probe_command(&command.map(str::to_owned), &container.unwrap()).unwrap(),
            [":80", "-p", "$(hostname) $PORT $(PORT)"]
        );
    }

    #[test]
    fn unclosed_references_stay_and_cost_one_pass() {
        let spec = serde_json::json!({"name": "c", "env": [{"name": "A", "value": "own"}]});
        let environment = environment(spec, &objects()).unwrap();
        let unclosed = "$(".repeat(1 << 20);
        let text = format!("$(A){unclosed}$$");
        let expanded = environment.expand(&text, &mut environment.unused_budget());
        assert!(expanded.unwrap() == format!("own{unclosed}$"));
        let expanded = environment.expand("$() $($( $$", &mut environment.unused_budget());
        assert_eq!(expanded.unwrap(), "$() $($( $");
    }

    #[test]
    fn small_spec_cannot_name_more_than_the_limit() {
        use serde_json::json;
        let map = json!({"metadata": {"name": "m", "namespace": "n"}, "data": {"K": "x".repeat(100_000)}});
        let trusted = Objects::new([serde_json::from_value(map).unwrap()], []);
        let tenants = trusted.clone().with_tenants(["n".to_owned()]);
        let doubling = vec![json!({"name": "A", "value": "$(A)$(A)"}); 40];
        let from = |prefix: String| json!({"configMapRef": {"name": "m"}, "prefix": prefix});
        let prefixed = |count| Vec::from_iter((0..count).map(|index| from(format!("P{index}"))));
        for (key, list, objects, expected) in [
            ("env", doubling, &trusted, Some("limit of 6144 KiB")),
            ("envFrom", prefixed(60), &trusted, None),
            ("envFrom", prefixed(70), &trusted, Some("limit of 6144 KiB")),
            ("envFrom", prefixed(10), &tenants, None),
            ("envFrom", prefixed(11), &tenants, Some("limit of 1024 KiB")),
            ("envFrom", vec![from(String::new()); 20], &tenants, None),
            (
                "envFrom",
                vec![from(String::new()); 700],
                &tenants,
                Some("limit of 65536 KiB"),
            ),
        ] {
            let refusal = environment(json!({"name": "c", key: list}), objects).err();
            let names = |text| refusal.as_ref().is_some_and(|it| it.contains(text));
            assert!(
                expected.map_or(refusal.is_none(), names),
                "{expected:?}: {refusal:?}"
            );
        }
        let spec = json!({"name": "c", "envFrom": prefixed(5)});
        let environment = environment(spec, &tenants).unwrap();
        let own = vec!["$(P0K)".to_owned(); 6];
        assert!(environment.arguments([], &own[..5]).is_ok());
        assert!(environment.arguments([], &own).is_err());
    }

    #[test]
    fn missing_key_is_named() {
        let result = environment(
            serde_json::json!({"name": "c", "env": [
                {"name": "K", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "nope"}}},
            ]}),
            &objects(),
        );
        assert_eq!(
            result.unwrap_err(),
            "couldn't find key nope in configmap \"m\""
        );
    }
}
