//! The features that an older agent lacks, and the state that it gets instead.

use bytes::Bytes;
use fairlead_api::{attachment, runtime_class::HANDLER_ANNOTATION};
use fairlead_proto_node::{Hello, control_message::Message};
use serde_json::Value;

use crate::{log_pipelines::refuse, tokens::without_automounted};

const CANNOT_DROP: &str = "its agent is too old for spec.drop, so its lines wait: upgrade the node";
/// A runtime that no node has. An older agent quotes it in the event of the pod, which then waits.
const CANNOT_ATTACH: &str = "further networks (upgrade this node's agent instead)";

/// As in the agent's [`Hello`].
#[derive(Clone, Copy)]
pub(crate) struct Abilities {
    mounts_tokens: bool,
    confines_pods: bool,
    prepares_claims: bool,
    follows_logs: bool,
    drops_log_lines: bool,
    attaches_networks: bool,
    pub(crate) reads_shared: bool,
    pub(crate) inflates_shared: bool,
    pub(crate) follows_members: bool,
    pub(crate) runs_proxy: bool,
}

impl Abilities {
    pub(crate) fn of(hello: &Hello) -> Self {
        Self {
            mounts_tokens: hello.mounts_tokens,
            confines_pods: hello.confines_pods,
            prepares_claims: hello.prepares_claims,
            follows_logs: hello.follows_logs,
            drops_log_lines: hello.drops_log_lines,
            attaches_networks: hello.attaches_networks,
            reads_shared: hello.reads_shared,
            inflates_shared: hello.inflates_shared,
            follows_members: hello.follows_members,
            runs_proxy: hello.runs_proxy,
        }
    }

    /// `has_grant` tells whether a namespace may use any further network.
    pub(crate) fn adapt(self, message: &mut Message, has_grant: impl Fn(&str) -> bool) {
        if !self.attaches_networks {
            hold_back_networks(message, has_grant);
        }
        let (pods, objects, log_pipelines) = match message {
            Message::Snapshot(all) => (&mut all.pods, &mut all.objects, &mut all.log_pipelines),
            Message::Delta(new) => (&mut new.pods, &mut new.objects, &mut new.log_pipelines),
            Message::OpenTunnel(_)
            | Message::Loads(_)
            | Message::Members(_)
            | Message::Authorities(_) => return,
        };
        if !self.follows_logs {
            *log_pipelines = None;
        }
        if !self.drops_log_lines {
            for pipeline in log_pipelines.iter_mut().flat_map(|all| &mut all.pipelines) {
                let drops = |spec: Value| spec["drop"].is_object();
                if serde_json::from_slice(&pipeline.spec_json).is_ok_and(drops) {
                    refuse(pipeline, CANNOT_DROP);
                }
            }
        }
        if !self.confines_pods {
            // Pod Security allows root in a user namespace, and such an agent would make it the node's root.
            pods.retain(|pod| {
                !serde_json::from_slice(&pod.pod_json)
                    .is_ok_and(|pod: Value| is_confined(&pod["spec"]) && is_wanted(&pod))
            });
        }
        if !self.prepares_claims {
            // Such an agent would start the pod without its devices.
            pods.retain(|pod| !needs_claims(&pod.pod_json));
            objects.retain(|object| object.kind != "ResourceClaim");
        }
        for pod in pods.iter_mut().filter(|_| !self.mounts_tokens) {
            if let Some(json) = without_automounted(&pod.pod_json) {
                pod.pod_json = json;
            }
        }
    }
}

/// An older agent would start a pod without its further networks, and would log each of their objects as unreadable.
fn hold_back_networks(message: &mut Message, has_grant: impl Fn(&str) -> bool) {
    let (pods, objects) = match message {
        Message::Snapshot(snapshot) => (&mut snapshot.pods, &mut snapshot.objects),
        Message::Delta(delta) => (&mut delta.pods, &mut delta.objects),
        _ => return,
    };
    objects
        .retain(|object| object.kind != attachment::KIND && object.kind != attachment::GRANT_KIND);
    for pod in pods {
        if let Some(json) = unable_to_start(&pod.pod_json, &has_grant) {
            pod.pod_json = json;
        }
    }
}

/// `None` for a pod that needs no further network, or has an address and so has started already. Without a grant, the
/// annotation may be meant for Multus itself.
fn unable_to_start(json: &[u8], has_grant: impl Fn(&str) -> bool) -> Option<Bytes> {
    let text = str::from_utf8(json).ok()?;
    let text = Some(text).filter(|text| text.contains(attachment::NETWORKS))?;
    let mut pod: Value = serde_json::from_str(text).ok()?;
    let named = pod["metadata"]["annotations"][attachment::NETWORKS].as_str()?;
    if attachment::selections(named, "").is_ok_and(|all| all.is_empty())
        || pod["spec"]["hostNetwork"] == true
        || pod["status"]["podIP"].is_string()
        || !has_grant(pod["metadata"]["namespace"].as_str()?)
    {
        return None;
    }
    pod["metadata"]["annotations"][HANDLER_ANNOTATION] = CANNOT_ATTACH.into();
    Some(pod.to_string().into())
}

fn needs_claims(pod_json: &[u8]) -> bool {
    let lists_some = |pod: Value| pod["spec"]["resourceClaims"][0].is_object() && is_wanted(&pod);
    // The search saves decoding nearly every pod.
    str::from_utf8(pod_json).is_ok_and(|text| text.contains("resourceClaims"))
        && serde_json::from_slice(pod_json).is_ok_and(lists_some)
}

/// No agent starts a deleted pod, but only its agent's report lets it go.
fn is_wanted(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
}

fn is_confined(spec: &Value) -> bool {
    let containers = ["initContainers", "containers"]
        .into_iter()
        .filter_map(|list| spec[list].as_array())
        .flatten();
    let has_profile =
        |part: &Value| part["securityContext"]["appArmorProfile"]["type"] == "Localhost";
    spec["hostUsers"] == false || containers.chain([spec]).any(has_profile)
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node::{LogPipeline, LogPipelines, Pod, Snapshot};
    use serde_json::json;

    use super::*;

    #[test]
    fn older_agent_gets_no_pod_that_it_would_run_unconfined() {
        let profile = json!({"securityContext": {"appArmorProfile": {"type": "Localhost"}}});
        let specs = [
            json!({"hostUsers": true}),
            json!({"hostUsers": false}),
            json!({"containers": [profile]}),
        ];
        let pods = specs.map(|spec| Pod {
            pod_json: json!({"spec": spec}).to_string().into(),
            ..Pod::default()
        });
        let snapshot = |pods: &[Pod]| {
            Message::Snapshot(Snapshot {
                pods: pods.to_vec(),
                ..Snapshot::default()
            })
        };
        for (confines_pods, kept) in [(false, 1), (true, 3)] {
            let mut message = snapshot(&pods);
            Abilities {
                reads_shared: true,
                inflates_shared: true,
                follows_members: true,
                mounts_tokens: true,
                confines_pods,
                prepares_claims: true,
                runs_proxy: true,
                follows_logs: true,
                drops_log_lines: true,
                attaches_networks: true,
            }
            .adapt(&mut message, |_| false);
            assert_eq!(message, snapshot(&pods[..kept]));
        }
    }

    #[test]
    fn withheld_pod_is_sent_once_it_is_deleted() {
        for spec in [
            json!({"resourceClaims": [{"name": "gpu"}]}),
            json!({"hostUsers": false}),
        ] {
            for deleted in [None, Some("2026-01-01T00:00:00Z")] {
                let pod = json!({"metadata": {"deletionTimestamp": deleted}, "spec": spec});
                let mut message = Message::Snapshot(Snapshot {
                    pods: vec![Pod {
                        pod_json: pod.to_string().into(),
                        ..Pod::default()
                    }],
                    ..Snapshot::default()
                });
                Abilities::of(&Hello::default()).adapt(&mut message, |_| false);
                let is_sent = matches!(message, Message::Snapshot(all) if all.pods.len() == 1);
                assert_eq!(is_sent, deleted.is_some(), "{pod}");
            }
        }
    }

    #[test]
    fn older_agent_starts_no_pod_without_its_networks() {
        for (attaches_networks, namespace, named, status, is_held) in [
            (false, "granted", "lan", json!({}), true),
            (false, "other", "lan", json!({}), false),
            (
                false,
                "granted",
                "lan",
                json!({"podIP": "10.244.1.2"}),
                false,
            ),
            (false, "granted", "", json!({}), false),
            (true, "granted", "lan", json!({}), false),
        ] {
            let metadata =
                json!({"namespace": namespace, "annotations": {attachment::NETWORKS: named}});
            let pod = json!({"metadata": metadata, "status": status});
            let mut message = Message::Snapshot(Snapshot {
                pods: vec![Pod {
                    pod_json: pod.to_string().into(),
                    ..Pod::default()
                }],
                ..Snapshot::default()
            });
            Abilities::of(&Hello {
                attaches_networks,
                ..Hello::default()
            })
            .adapt(&mut message, |namespace| namespace == "granted");
            let Message::Snapshot(snapshot) = message else {
                panic!("it is still a snapshot");
            };
            let sent: Value = serde_json::from_slice(&snapshot.pods[0].pod_json).unwrap();
            let handler = &sent["metadata"]["annotations"][HANDLER_ANNOTATION];
            assert_eq!(handler.is_string(), is_held, "{pod}");
        }
    }

    #[test]
    fn older_agent_sends_nothing_for_a_pipeline_that_drops() {
        let snapshot = |problem: &str| {
            let specs = [("{}", ""), (r#"{"drop":{"patterns":["a"]}}"#, problem)];
            let pipelines = specs.map(|(spec, problem)| LogPipeline {
                spec_json: spec.into(),
                problem: problem.into(),
                ..LogPipeline::default()
            });
            Message::Snapshot(Snapshot {
                log_pipelines: Some(LogPipelines {
                    pipelines: pipelines.into(),
                    deleted: Vec::new(),
                }),
                ..Snapshot::default()
            })
        };
        for (drops_log_lines, problem) in [(false, CANNOT_DROP), (true, "")] {
            let mut message = snapshot("");
            Abilities::of(&Hello {
                follows_logs: true,
                drops_log_lines,
                ..Hello::default()
            })
            .adapt(&mut message, |_| false);
            assert_eq!(message, snapshot(problem));
        }
    }

    #[test]
    fn older_agent_gets_no_pipelines_and_so_no_secrets() {
        for follows_logs in [false, true] {
            let snapshot = |has_some: bool| {
                Message::Snapshot(Snapshot {
                    log_pipelines: has_some.then(Default::default),
                    ..Snapshot::default()
                })
            };
            let mut message = snapshot(true);
            Abilities::of(&Hello {
                follows_logs,
                ..Hello::default()
            })
            .adapt(&mut message, |_| false);
            assert_eq!(message, snapshot(follows_logs));
        }
    }
}
