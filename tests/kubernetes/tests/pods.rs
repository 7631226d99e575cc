//! Leads one pod through its steps, and collects its statuses, logs and events.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, bail};
use regex_automata::meta::Regex;
use serde_json::{Value, json};
use testbed::{Deadline, Registry};

use crate::cases::{Common, PodCase, Step, merge, short_hash};
use crate::facts::lines;
use crate::http::{Api, Reply, is_refusal};
use crate::objects::refusal;
use crate::system::{System, replace};

const PODS: &str = "/api/v1/namespaces/default/pods";
const EVENTS: &str = "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3D";
/// The condition that ends a step by default: the pod has ended, or cannot go on.
const SETTLED: &str =
    "phase = (Succeeded|Failed)|waiting.reason = (Create|Err|Invalid)|PodScheduled.status = False";
/// The node has given the deleted pod up, and only the finalizer keeps it.
const RELEASED: &str = "deletionGracePeriodSeconds = 0";
const STEP_S_MAX: u64 = 150;

struct Run<'a> {
    system: &'a System,
    api: &'a Api,
    name: &'a str,
    path: String,
    watch: BufReader<UnixStream>,
    /// The last version that the watch has shown.
    pod: Value,
}

pub(crate) fn observe(
    system: &System,
    common: &Common,
    title: &str,
    case: &PodCase,
) -> Result<Value> {
    let (api, name) = (&system.api, format!("pod-{}", short_hash(title)));
    let of = |part: fn(&PodCase) -> &Value| {
        let mut whole = part(&common.pod).clone();
        if !part(case).is_null() {
            merge(&mut whole, part(case));
        }
        whole
    };
    let digest = system.images.push(&name, &of(|case| &case.image))?;
    let mut pod = json!({"metadata": {"name": name}, "spec": {"containers": [of(|case| &case.c)]}});
    let rest = json!({"metadata": of(|case| &case.metadata), "spec": of(|case| &case.spec)});
    merge(&mut pod, &rest);
    let image = format!("{}/reporter:{name}", Registry::HOST);
    let names = [
        ("$IMAGE", &image),
        ("$NODE", &system.folder),
        ("$POD", &name),
    ];
    let fill = |value: &Value| {
        let all = names.iter();
        all.fold(value.clone(), |value, (from, to)| replace(&value, from, to))
    };
    let stored = api.send("POST", PODS, &fill(&pod))?;
    if is_refusal(&stored) {
        return Ok(json!({"refused": refusal(&stored)}));
    }
    let version = stored["metadata"]["resourceVersion"].as_str();
    let watch = format!(
        "{PODS}?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={}",
        version.unwrap_or_default()
    );
    let mut run = Run {
        system,
        api,
        name: &name,
        path: format!("{PODS}/{name}"),
        watch: api.open("GET", &watch, &Value::Null)?.body,
        pod: stored.clone(),
    };
    let mut response = json!({"stored": stored});
    let only = [Step::default()];
    let steps = Some(&case.steps[..]).filter(|steps| !steps.is_empty());
    for (number, step) in (1..).zip(steps.unwrap_or(&only)) {
        let look = run.take(step, &fill);
        response[number.to_string()] = look.with_context(|| {
            let events = json!(run.events().unwrap_or_default());
            format!("step {number}, with {} and {events}", run.pod["status"])
        })?;
    }
    // Events travel apart from statuses. The deletion gives them time to arrive, but it also lets probes fail.
    let is_of_probe = |event: &Value| event["name"] == "Unhealthy";
    let of_probes = run.events()?.into_iter().filter(is_of_probe);
    run.delete(&json!({"gracePeriodSeconds": 1}))?;
    let others = run.events()?.into_iter().filter(|one| !is_of_probe(one));
    response["events"] = of_probes.chain(others).collect();
    let released = json!({"metadata": {"finalizers": null}});
    api.ok("MERGE", &run.path, &released)?;
    let mut text = response.to_string().replace(digest.hex(), "MANIFEST");
    for namespace in &system.namespaces {
        text = text.replace(namespace, "the node's");
    }
    Ok(serde_json::from_str(
        &text.replace(&system.folder, "$NODE"),
    )?)
}

impl Run<'_> {
    /// Takes a step, and returns the status and the logs that follow it.
    fn take(&mut self, step: &Step, fill: &dyn Fn(&Value) -> Value) -> Result<Value> {
        if let Some((subresource, patch)) = &step.patch {
            let path = format!("{}{subresource}", self.path);
            self.api.ok("PATCH", &path, &fill(patch))?;
        }
        let mut look = json!({});
        if let Some(script) = &step.node {
            look["node"] = parse_log(&self.system.on_node(script)?);
        }
        if let Some(options) = &step.delete {
            // The logs go with the pod.
            let follow = |name: String| Ok((self.log(&name, "follow=true")?, name));
            let logs = self.containers().map(follow).collect::<Result<Vec<_>>>()?;
            self.delete(options)?;
            for (log, name) in logs {
                look[name] = parse_log(&log.text()?);
            }
        } else {
            self.wait(step)?;
            for name in self.containers() {
                look[&name] = parse_log(&self.log(&name, "")?.text()?);
                for options in &step.log_options {
                    let log = self.log(&name, options)?.text()?;
                    look[&name][format!("log?{options}")] = parse_log(&log)["log"].take();
                }
            }
        }
        for (name, arguments) in &step.kubectl {
            let arguments: Vec<String> = serde_json::from_value(fill(&json!(arguments)))?;
            let (output, failure) = self.system.kubectl(&arguments)?;
            look[name] = parse_log(&output);
            look[name]["failure"] = failure.into();
        }
        look["status"] = self.pod["status"].clone();
        Ok(look)
    }

    fn wait(&mut self, step: &Step) -> Result<()> {
        if step.until.is_empty() {
            self.until(&[SETTLED])?;
        } else {
            self.until(&step.until)?;
        }
        let deadline = Deadline::seconds(STEP_S_MAX);
        for (name, text) in &step.logged {
            let has_text = || Ok(self.log(name, "")?.text()?.contains(text).then_some(()));
            deadline.wait_for(text, has_text)?;
        }
        if let Some(text) = &step.event {
            let pattern = Regex::new(text)?;
            let has_text = || {
                let events = json!(self.events()?).to_string();
                Ok(pattern.is_match(&events).then_some(()))
            };
            deadline.wait_for(text, has_text)?;
        }
        Ok(())
    }

    /// Follows the pod until each pattern matches one of its facts.
    fn until(&mut self, patterns: &[impl AsRef<str>]) -> Result<()> {
        let patterns = patterns.iter().map(|one| Ok(Regex::new(one.as_ref())?));
        let patterns = patterns.collect::<Result<Vec<_>>>()?;
        let deadline = Deadline::seconds(STEP_S_MAX);
        loop {
            let grace = &self.pod["metadata"]["deletionGracePeriodSeconds"];
            let facts =
                lines(&json!({"deletionGracePeriodSeconds": grace, "status": self.pod["status"]}));
            // Kubelet may report a pod's end before that of its sandbox.
            let is_ending = matches!(
                self.pod["status"]["phase"].as_str(),
                Some("Succeeded" | "Failed")
            ) && facts.contains("PodReadyToStartContainers.status = True");
            if !is_ending && patterns.iter().all(|pattern| pattern.is_match(&facts)) {
                return Ok(());
            }
            let mut line = String::new();
            if deadline.has_passed() || self.watch.read_line(&mut line).unwrap_or(0) == 0 {
                bail!("the pod does not reach the expected state");
            }
            self.pod = serde_json::from_str::<Value>(&line)?["object"].take();
        }
    }

    fn delete(&mut self, options: &Value) -> Result<()> {
        self.api.ok("DELETE", &self.path, options)?;
        self.until(&[RELEASED])
    }

    fn containers(&self) -> impl Iterator<Item = String> {
        let lists = ["initContainers", "containers", "ephemeralContainers"].into_iter();
        let all = lists.filter_map(|list| self.pod["spec"][list].as_array());
        all.flatten()
            .filter_map(|one| Some(one["name"].as_str()?.to_owned()))
    }

    fn log(&self, container: &str, options: &str) -> Result<Reply<UnixStream>> {
        let path = format!("{}/log?container={container}&{options}", self.path);
        self.api.open("GET", &path, &Value::Null)
    }

    /// How often an event repeats depends on timing, so events count as a set.
    fn events(&self) -> Result<Vec<Value>> {
        let list = self.api.get(&format!("{EVENTS}{}", self.name))?;
        let events = list["items"].as_array().into_iter().flatten();
        Ok(Vec::from_iter(events.map(|event| {
            json!({
                "name": event["reason"], "type": event["type"], "message": event["message"],
                "about": event["involvedObject"]["fieldPath"], "from": event["reportingComponent"],
            })
        })))
    }
}

/// Makes a member of each line `fact = value`, and keeps the other lines as `log`.
fn parse_log(log: &str) -> Value {
    if let Ok(status @ Value::Object(_)) = serde_json::from_str(log) {
        return json!({"log": format!("{} {}", status["code"], status["message"])});
    }
    let (mut facts, mut rest) = (json!({}), String::new());
    for line in log.split_inclusive('\n') {
        match line.split_once(" = ") {
            Some((fact, value)) => facts[fact] = value.trim_end().into(),
            None => rest.push_str(line),
        }
    }
    facts["log"] = rest.into();
    facts
}
