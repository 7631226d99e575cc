use fairlead_api::{
    kinds::SECRET,
    log_pipeline::{EXCLUDE, LABEL},
};
use fairlead_objects::{Serialized, Table};
use fairlead_proto_node::{LogClaim, LogPipelineStatus, LogReport, PodLabels};
use serde_json::{Value, json};

use super::{
    reports::Lines,
    status::{Facts, plan},
    *,
};
use crate::{
    compile::{self, compile, wanted},
    identities::Identities,
    state::Compiled,
};

/// Two nodes, and the LogPipeline shop/logs with its Secret. Each object's uid and label `app` are its name.
struct Cluster {
    cache: Cache,
    memory: compile::Memory,
    reports: LogReports,
}

fn set<K: Object>(table: &mut Table<K>, value: Value) {
    let object: K = serde_json::from_value(value).unwrap();
    table.set(object.object_name(), Some(Arc::new(object)));
}

fn metadata(namespace: &str, name: &str) -> Value {
    json!({"namespace": namespace, "name": name, "uid": name, "labels": {"app": name}})
}

fn spec() -> Value {
    let key = json!({"namespace": "shop", "name": "token", "key": "k"});
    json!({"podSelector": {}, "output": {"http": {"url": "http://sink"}, "apiKey": key}})
}

impl Cluster {
    fn new(pods: &[(&str, &str, &str)]) -> Self {
        let nodes = [1, 2].map(|number| {
            let address = json!({"type": "InternalIP", "address": format!("198.18.0.{number}")});
            let node = json!({
                "metadata": {"name": format!("n{number}")},
                "spec": {"podCIDRs": [format!("10.244.{number}.0/24")]},
                "status": {"addresses": [address]},
            });
            serde_json::from_value(node).unwrap()
        });
        let pods = pods.iter().map(|(namespace, name, node)| {
            let spec = json!({"nodeName": node, "containers": [{"name": "c"}]});
            serde_json::from_value(json!({"metadata": metadata(namespace, name), "spec": spec}))
                .unwrap()
        });
        let mut cluster = Self {
            cache: Cache::with(nodes, pods),
            memory: compile::Memory::default(),
            reports: LogReports::default(),
        };
        for name in ["shop", "bank"] {
            set(
                &mut cluster.cache.namespaces,
                json!({"metadata": metadata("", name)}),
            );
        }
        set(
            &mut cluster.cache.log_pipelines,
            json!({"metadata": metadata("shop", "logs"), "spec": spec()}),
        );
        cluster.set_secret(Some("YQ=="));
        cluster
    }

    fn set_secret(&mut self, value: Option<&str>) {
        let json = value.map(|value| json!({"metadata": {}, "data": {"k": value}}).to_string());
        let key = ObjectName::new("shop", "token").key(&SECRET);
        self.cache
            .others
            .set(&key, json.map(|json| Arc::new(Serialized(json.into()))));
    }

    fn claim(&self, addresses: &[[u8; 4]], apps: &[&str]) {
        let labels = |app: &&str| PodLabels {
            labels: [("app".to_owned(), (*app).to_owned())].into(),
        };
        let claim = LogClaim {
            addresses: addresses
                .iter()
                .map(|address| octets((*address).into()))
                .collect(),
            pods: apps.iter().map(labels).collect(),
        };
        let status = LogPipelineStatus {
            uid: "logs".to_owned(),
            claim: Some(claim),
            ..LogPipelineStatus::default()
        };
        self.reports.take(
            "n1",
            LogReport {
                pipelines: vec![status],
            },
        );
    }

    /// An egress policy of shop that allows one port.
    fn allow(&mut self, name: &str, selector: &Value, port: u32) {
        let spec = json!({"podSelector": selector, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": port}]}]});
        set(
            &mut self.cache.network_policies,
            json!({"metadata": metadata("shop", name), "spec": spec}),
        );
    }

    fn compile(&mut self) -> Compiled {
        let input = compile::Input {
            cache: &self.cache,
            identities: &Identities::default().assign(&wanted(
                &self.cache,
                None,
                &Identities::default(),
            )),
            parameters: &node::Parameters::default(),
            node_port: 6444,
        };
        self.memory.set_claims(self.reports.claims());
        compile(&input, &mut self.memory)
    }
}

fn pipelines<'a>(compiled: &'a Compiled, node: &str) -> &'a [node::LogPipeline] {
    &compiled.workloads[node].log_pipelines.pipelines
}

fn connector(compiled: &Compiled) -> &node::Endpoint {
    &compiled.dataplane.endpoints[&("shop".to_owned(), "log-pipeline:logs:n1".to_owned())]
}

#[test]
fn mirror_pod_brings_no_secret_where_namespaces_are_separated() {
    use fairlead_api::{kinds::pod::mirror::MIRROR_ANNOTATION, tenancy};

    let mut cluster = Cluster::new(&[("shop", "static", "n1"), ("shop", "web", "n2")]);
    let name = ObjectName::new("shop", "static");
    let mut mirror = (**cluster.cache.pods.get(&name).unwrap()).clone();
    fairlead_objects::annotate(&mut mirror, MIRROR_ANNOTATION, "hash");
    cluster.cache.pods.set(name, Some(Arc::new(mirror)));
    assert_eq!(pipelines(&cluster.compile(), "n1").len(), 1);

    let settings = json!({"name": "kube-system", "labels": {tenancy::SEPARATION: tenancy::STRICT}});
    set(&mut cluster.cache.namespaces, json!({"metadata": settings}));
    let compiled = cluster.compile();
    assert!(pipelines(&compiled, "n1").is_empty());
    assert_eq!(pipelines(&compiled, "n2").len(), 1);
}

#[test]
fn only_nodes_with_sources_get_a_pipeline() {
    let mut cluster = Cluster::new(&[("shop", "web", "n1"), ("bank", "vault", "n2")]);
    let compiled = cluster.compile();
    assert_eq!(pipelines(&compiled, "n1")[0].pods, ["web"]);
    assert!(pipelines(&compiled, "n2").is_empty());

    let mut spec = spec();
    spec["namespaceSelector"] = json!({"matchLabels": {"app": "bank"}});
    set(
        &mut cluster.cache.cluster_log_pipelines,
        json!({"metadata": metadata("", "all"), "spec": spec}),
    );
    let compiled = cluster.compile();
    assert_eq!(pipelines(&compiled, "n1").len(), 1);
    assert_eq!(pipelines(&compiled, "n2")[0].pods, ["vault"]);
}

#[test]
fn pod_leaves_a_cluster_pipeline_only_if_that_allows_it() {
    for (namespace, allows, value, is_followed) in [
        ("shop", None, "true", false),
        ("shop", None, "false", true),
        ("shop", Some(false), "true", true),
        ("", None, "true", true),
        ("", Some(true), "true", false),
    ] {
        let mut cluster = Cluster::new(&[("shop", "web", "n1"), ("shop", "other", "n1")]);
        let mut spec = spec();
        spec["allowOptOut"] = allows.into();
        let object = json!({"metadata": metadata(namespace, "tested"), "spec": spec});
        match namespace {
            "" => set(&mut cluster.cache.cluster_log_pipelines, object),
            _ => set(&mut cluster.cache.log_pipelines, object),
        }
        cluster.compile();
        let name = ObjectName::new("shop", "web");
        let mut pod = (**cluster.cache.pods.get(&name).unwrap()).clone();
        fairlead_objects::annotate(&mut pod, EXCLUDE, value);
        cluster.cache.pods.set(name, Some(Arc::new(pod)));
        let compiled = cluster.compile();
        let tested = pipelines(&compiled, "n1")
            .iter()
            .find(|one| one.name == "tested");
        let has_web = tested.unwrap().pods.iter().any(|uid| uid == "web");
        assert_eq!(has_web, is_followed, "{namespace:?} {allows:?} {value}");
    }
}

#[test]
fn pipeline_names_the_creation_of_its_namespace() {
    let mut cluster = Cluster::new(&[("shop", "web", "n1")]);
    let shop = json!({"metadata": {"name": "shop", "creationTimestamp": "1970-01-01T00:01:00Z"}});
    set(&mut cluster.cache.namespaces, shop);
    let compiled = cluster.compile();
    let pipeline = &pipelines(&compiled, "n1")[0];
    assert_eq!(pipeline.namespace_created_unix_seconds, 60);
}

#[test]
fn changed_secret_is_sent_and_a_missing_one_is_named() {
    let mut cluster = Cluster::new(&[("shop", "web", "n1")]);
    assert_eq!(pipelines(&cluster.compile(), "n1")[0].secrets[0].value, "a");
    cluster.set_secret(Some("Yg=="));
    assert!(!cluster.memory.absorb_unused_objects(&cluster.cache));
    assert_eq!(pipelines(&cluster.compile(), "n1")[0].secrets[0].value, "b");
    cluster.set_secret(None);
    let compiled = cluster.compile();
    let pipeline = &pipelines(&compiled, "n1")[0];
    assert!(
        pipeline
            .problem
            .starts_with("spec.output.apiKey: the Secret shop/token does not exist")
    );
    assert!(pipeline.secrets.is_empty() && compiled.log_verdicts["logs"].1.is_some());
}

#[test]
fn claim_keeps_a_pipeline_until_it_is_deleted() {
    let mut cluster = Cluster::new(&[]);
    assert!(pipelines(&cluster.compile(), "n1").is_empty());
    // The first address is another node's.
    cluster.claim(&[[10, 244, 2, 9], [10, 244, 1, 9]], &[]);
    assert_eq!(
        connector(&cluster.compile()).addresses,
        [octets([10, 244, 1, 9].into())]
    );
    cluster
        .cache
        .log_pipelines
        .set(ObjectName::new("shop", "logs"), None);
    let compiled = cluster.compile();
    assert_eq!(compiled.workloads["n1"].log_pipelines.deleted, ["logs"]);
    assert!(pipelines(&compiled, "n1").is_empty() && compiled.dataplane.endpoints.is_empty());
}

#[test]
fn connector_may_do_no_more_than_each_followed_pod() {
    let app = |name: &str| json!({"matchLabels": {"app": name}});
    let others =
        json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]});
    let own = json!({"matchLabels": {LABEL: "logs"}});
    // The policies allow the ports 1, 2 and so on. `web` runs, and `job` is deleted but has unsent lines.
    let cases: [(Vec<Value>, Option<&[u32]>); 7] = [
        (vec![app("unfollowed")], None),
        (vec![json!({})], Some(&[1])),
        (vec![app("web")], Some(&[1])),
        (vec![app("job")], Some(&[1])),
        (vec![app("web"), app("job")], Some(&[])),
        (vec![app("web"), others], Some(&[])),
        (vec![app("web"), app("job"), own], Some(&[3])),
    ];
    for (selectors, expected) in cases {
        let mut cluster = Cluster::new(&[("shop", "web", "n1")]);
        cluster.claim(&[], &["job"]);
        cluster.compile();
        for (port, selector) in (1..).zip(&selectors) {
            cluster.allow(&format!("p{port}"), selector, port);
        }
        let compiled = cluster.compile();
        let policy = compiled.workloads["n1"]
            .policies
            .get(&connector(&compiled).identity);
        let ports = policy
            .filter(|policy| policy.isolates_egress)
            .map(|policy| {
                Vec::from_iter(
                    policy
                        .egress
                        .iter()
                        .flat_map(|rule| &rule.ports)
                        .map(|port| port.first),
                )
            });
        assert_eq!(ports.as_deref(), expected, "{selectors:?}");
        let guarded = pipelines(&compiled, "n1")[0].guarded.as_ref();
        assert_eq!(guarded.map(|guarded| guarded.pods.len()), Some(2));
    }
}

#[test]
fn cluster_policy_for_some_followed_pods_only_restricts() {
    use fairlead_proto_node::RuleAction::{Accept, Deny, Pass};
    let among = |apps: &[&str]| json!({"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]});
    for (selector, expected) in [
        (among(&["unfollowed"]), &[][..]),
        (among(&["web"]), &[Deny, Deny]),
        (among(&["web", "job"]), &[Accept, Pass, Deny]),
        (
            json!({"matchLabels": {LABEL: "logs"}}),
            &[Accept, Pass, Deny],
        ),
    ] {
        let mut cluster = Cluster::new(&[("shop", "web", "n1")]);
        cluster.claim(&[], &["job"]);
        cluster.compile();
        let rules = ["Accept", "Pass", "Deny"]
            .map(|action| json!({"action": action, "to": [{"networks": ["::/0"]}]}));
        let spec = json!({"tier": "Admin", "subject": {"pods": {"podSelector": selector}}, "egress": rules});
        let policy = json!({"metadata": {"name": "admin"}, "spec": spec});
        set(&mut cluster.cache.cluster_network_policies, policy);
        let compiled = cluster.compile();
        let rules = compiled.workloads["n1"]
            .policies
            .get(&connector(&compiled).identity);
        let rules = rules.iter().flat_map(|rules| &rules.admin_egress);
        assert_eq!(
            Vec::from_iter(rules.map(|rule| rule.action())),
            expected,
            "{selector}"
        );
    }
}

#[test]
fn tenants_connector_gets_an_address_and_a_route() {
    let mut cluster = Cluster::new(&[("shop", "web", "n1")]);
    let cache = &mut cluster.cache;
    set(
        &mut cache.vpcs,
        json!({"metadata": {"name": "red"}, "status": {"vni": 7}}),
    );
    set(
        &mut cache.subnets,
        json!({"metadata": {"name": "red"}, "spec": {"vpc": "red", "cidrs": ["10.0.0.0/24"]}}),
    );
    set(
        &mut cache.namespaces,
        json!({"metadata": {"name": "shop", "labels": {"net.fairlead.io/vpc": "red"}}}),
    );
    let compiled = cluster.compile();
    let (pipeline, connector) = (&pipelines(&compiled, "n1")[0], connector(&compiled));
    assert_eq!(
        (pipeline.vpc, &pipeline.addresses),
        (7, &connector.addresses)
    );
    let address = fairlead_proto::from_octets(&connector.addresses[0]).unwrap();
    assert_eq!(
        compiled.dataplane.routes[&(7, format!("{address}/32"))].node,
        "n1"
    );
}

#[test]
fn status_sums_the_nodes_and_names_the_worst() {
    let report = |failing, lag_ms| {
        let last_error = if failing { "refused" } else { "" }.to_owned();
        Some(LogPipelineStatus {
            failing,
            lag_ms,
            lag_bytes: 10,
            last_error,
            ..LogPipelineStatus::default()
        })
    };
    let mut status = Default::default();
    for (reports, expected) in [
        (vec![], ("NoSources", 5, 0, 0, "")),
        (vec![report(false, 0), None], ("NodeSilent", 10, 10, 0, "")),
        (
            vec![report(false, 1000), report(true, 7000)],
            ("Failing", 15, 20, 7, "node 1: refused"),
        ),
        (
            vec![report(false, 0)],
            ("Sending", 20, 10, 0, "node 1: refused"),
        ),
    ] {
        let facts = Facts {
            nodes: (0..)
                .map(|number: u32| number.to_string())
                .zip(reports)
                .collect(),
            lines: Lines {
                sent: 5,
                missed: 0,
                dropped: 10,
            },
            ..Facts::default()
        };
        status = plan(&status, &facts, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(status.dropped_lines, 2 * status.sent_lines);
        let reason = &*status.conditions[0].reason;
        assert_eq!(
            (
                reason,
                status.sent_lines,
                status.lag_bytes,
                status.lag_seconds,
                &*status.last_error
            ),
            expected
        );
    }
}

#[test]
fn pipelines_share_one_copy_of_a_secret_until_it_changes() {
    let mut cluster = Cluster::new(&[("shop", "a", "n1")]);
    let first = cluster.compile();
    let more = json!({"metadata": metadata("shop", "more"), "spec": spec()});
    set(&mut cluster.cache.log_pipelines, more);
    let second = cluster.compile();
    let all = pipelines(&first, "n1")
        .iter()
        .chain(pipelines(&second, "n1"));
    let pointers = Vec::from_iter(all.map(|one| one.secrets[0].value.as_ptr()));
    assert_eq!(pointers, [pointers[0]; 3]);
    cluster.set_secret(Some("Yg=="));
    assert_eq!(pipelines(&cluster.compile(), "n1")[0].secrets[0].value, "b");
}
