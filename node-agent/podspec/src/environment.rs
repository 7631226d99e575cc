//! A container's environment: the image's, then what tells of Services, then `envFrom`, then `env`, with
//! `$(NAME)` expanded.

use std::collections::{BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};

use super::{EnvFiles, PodContext, env_files, fields, links};
use crate::{Objects, ReferenceError, Source, is_static};

/// What a container without a PATH gets; a runtime could find no command without one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The `TERM` of a process with a terminal, unless the image or the pod sets one.
const DEFAULT_TERM: &str = "xterm";
/// Each variable can double an earlier one. Linux starts no program with more than 6 MiB of variables and arguments.
const EXPANDED_MIB_MAX: usize = 16;
/// The memory of a variable beside its name and its value.
const VARIABLE_BYTES: usize = 64;

/// Variables in order, each name once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    variables: Vec<(String, String)>,
    /// Where each name is among them: a namespace may have thousands of Services.
    places: HashMap<String, usize>,
}

impl Environment {
    /// The environment of a container of `pod`. If it succeeds, the container's arguments and mount paths expand to a
    /// bounded size too.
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
        environment.set("PATH", DEFAULT_PATH.to_owned());
        environment.set("HOSTNAME", hostname.to_owned());
        if container.tty == Some(true) {
            environment.set("TERM", DEFAULT_TERM.to_owned());
        }
        for variable in image {
            if let Some((name, value)) = variable.split_once('=') {
                environment.set(name, value.to_owned());
            }
        }
        let services = pod_context.services.as_deref();
        // A static pod must start without a control plane.
        let services = services.or(is_static(pod).then_some(&[]));
        let services = services.ok_or(ReferenceError::Services)?;
        let spec = pod.spec.as_ref();
        let wants_links = spec.and_then(|spec| spec.enable_service_links) != Some(false);
        for (name, value) in links::variables(services, namespace, wants_links) {
            environment.set(&name, value);
        }
        let mut room = EXPANDED_MIB_MAX << 20;
        let mut spend = |bytes: usize| {
            let rest = room.checked_sub(bytes.saturating_add(VARIABLE_BYTES));
            room = rest.ok_or(ReferenceError::TooLarge(EXPANDED_MIB_MAX))?;
            Ok::<(), ReferenceError>(())
        };
        for from in container.env_from.iter().flatten() {
            let (source, name, optional) = match (&from.config_map_ref, &from.secret_ref) {
                (Some(map), _) => (Source::ConfigMap, &map.name, map.optional),
                (None, Some(secret)) => (Source::Secret, &secret.name, secret.optional),
                (None, None) => continue,
            };
            let prefix = from.prefix.as_deref().unwrap_or_default();
            match objects.entries(source, namespace, name) {
                Ok(entries) => {
                    for (key, value) in entries {
                        spend(prefix.len() + key.len() + value.len())?;
                        // What is no text can be no variable.
                        if let Ok(value) = String::from_utf8(value) {
                            environment.set(&format!("{prefix}{key}"), value);
                        }
                    }
                }
                Err(_) if optional == Some(true) => {}
                Err(error) => return Err(error),
            }
        }
        for variable in container.env.iter().flatten() {
            let resolve = || resolve(variable, container, pod, objects, files, pod_context);
            if variable.value_from.is_none() {
                let text = variable.value.as_deref().unwrap_or_default();
                spend(environment.expanded_bytes(text))?;
                environment.set(&variable.name, environment.expand(text));
            } else if let Some(value) = resolve()? {
                spend(value.len())?;
                environment.set(&variable.name, value);
            }
        }
        let arguments = container.command.iter().chain(&container.args).flatten();
        let mounts = container.volume_mounts.iter().flatten();
        let paths = mounts.flat_map(|mount| mount.sub_path_expr.iter().chain([&mount.mount_path]));
        for text in arguments.chain(paths) {
            spend(environment.expanded_bytes(text))?;
        }
        Ok(environment)
    }

    /// An upper bound on the length of `text` once it is expanded.
    fn expanded_bytes(&self, text: &str) -> usize {
        let mut bytes = text.len();
        replace_references(text, |name| {
            bytes += self.get(name).map_or(0, str::len);
            String::new()
        });
        bytes
    }

    /// Adds a variable, or replaces its value.
    pub fn set(&mut self, name: &str, value: String) {
        if let Some(place) = self.places.get(name) {
            self.variables[*place].1 = value;
        } else {
            self.places.insert(name.to_owned(), self.variables.len());
            self.variables.push((name.to_owned(), value));
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        let place = *self.places.get(name)?;
        Some(&self.variables[place].1)
    }

    /// Replaces `$(NAME)` by the variable's value; `$$` is a dollar; an unknown name stays.
    pub fn expand(&self, text: &str) -> String {
        replace_references(text, |name| match self.get(name) {
            Some(value) => value.to_owned(),
            None => format!("$({name})"),
        })
    }

    /// The same, where every name must have a value.
    ///
    /// # Errors
    /// The names that have none, with commas.
    pub fn expand_all(&self, text: &str) -> Result<String, String> {
        let mut missing = BTreeSet::new();
        let expanded = replace_references(text, |name| {
            let value = self.get(name).unwrap_or_default();
            if value.is_empty() {
                missing.insert(name.to_owned());
            }
            value.to_owned()
        });
        if missing.is_empty() {
            Ok(expanded)
        } else {
            Err(Vec::from_iter(missing).join(", "))
        }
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

/// Replaces each `$(NAME)` by what `value` says of the name, and `$$` by a dollar.
fn replace_references(text: &str, mut value: impl FnMut(&str) -> String) -> String {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    // Otherwise each `$(` in this tail would be searched to its end.
    let unclosed = text.rsplit(')').next().unwrap_or_default().len();
    while let Some(dollar) = rest.find('$') {
        expanded.push_str(&rest[..dollar]);
        rest = &rest[dollar + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            expanded.push('$');
            rest = after;
        } else if let Some((name, after)) = rest
            .strip_prefix('(')
            .filter(|inner| inner.len() > unclosed)
            .and_then(|inner| inner.split_once(')'))
        {
            expanded.push_str(&value(name));
            rest = after;
        } else {
            expanded.push('$');
        }
    }
    expanded.push_str(rest);
    expanded
}

/// The value of `valueFrom`; `None` if it is optional and absent.
fn resolve(
    variable: &EnvVar,
    container: &Container,
    pod: &Pod,
    objects: &Objects,
    files: &EnvFiles,
    pod_context: &PodContext,
) -> Result<Option<String>, ReferenceError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let Some(source) = &variable.value_from else {
        return Ok(None);
    };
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
        return fields::field(reference, pod, pod_context).map(Some);
    } else if let Some(reference) = &source.resource_field_ref {
        return fields::resource(reference, pod, &container.name, pod_context).map(Some);
    } else if let Some(reference) = &source.file_key_ref {
        return env_files::value(files, reference);
    } else {
        return Ok(None);
    };
    match objects.text(kind, namespace, name, key) {
        Ok(text) => Ok(Some(text)),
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
            "metadata": {"name": "m", "namespace": "n"}, "data": {"KEY": "value"},
        }))
        .unwrap();
        Objects::new([map], [])
    }

    #[test]
    fn references_cannot_multiply_a_variable_without_bound() {
        use serde_json::json;
        let doubled = |times: usize| {
            let mut env = vec![json!({"name": "A", "value": "$(A)$(A)"}); times];
            env.insert(0, json!({"name": "A", "value": "x"}));
            env
        };
        let many = "$(A)".repeat(200);
        for (mut spec, fits) in [
            (json!({"env": doubled(17)}), true),
            (json!({"env": doubled(60)}), false),
            (json!({"env": doubled(17), "args": [many]}), false),
            (
                json!({"env": doubled(17), "volumeMounts": [{"name": "a", "mountPath": many}]}),
                false,
            ),
            (
                json!({"envFrom": vec![json!({"configMapRef": {"name": "m"}, "prefix": "P".repeat(1 << 20)}); 17]}),
                false,
            ),
        ] {
            spec["name"] = "c".into();
            let refusal = environment(spec, &objects()).err();
            assert_eq!(refusal.is_some_and(|why| why.contains("16 MiB")), !fits);
        }
        assert_eq!(Environment::default().expand("$() $($( $$"), "$() $($( $");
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
        environment.set("POD", "web-0".to_owned());
        environment.set("EMPTY", String::new());
        assert_eq!(environment.expand_all("a/$(POD)/$$").unwrap(), "a/web-0/$");
        assert_eq!(
            environment
                .expand_all("$(NONE)/$(EMPTY)/$(POD)")
                .unwrap_err(),
            "EMPTY, NONE"
        );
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
