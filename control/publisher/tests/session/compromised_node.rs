//! What an agent that lies can and cannot do to other nodes and to namespaces.

use fairlead_access::node::NODE_RANGES;
use fairlead_api::{
    encryption::keys_of,
    k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod},
    kinds,
    network::{Subnet, VPC_LABEL, Vpc},
    proxy_settings::{self, ProxySettings},
    tenancy::{SEPARATION, STATIC_PODS, STRICT},
};
use fairlead_objects::{Object, ObjectName};
use fairlead_proto_node::{
    self as node, EncryptionReport, Hello, NodeKey, StaticPods, agent_message::Message,
    node_client::NodeClient,
};
use fairlead_store::{Expect, Key, Op, RevisionedBytes, Transaction};
use fairlead_writer::Grace;
use futures::{StreamExt, stream, stream::FuturesUnordered};
use serde_json::{Value, json};
use tonic::Code;

use crate::fixture::{Agent, Control, within};

async fn separate(control: &Control) {
    let change = |namespace: &mut Namespace| {
        namespace.metadata.labels = Some([(SEPARATION.to_owned(), STRICT.to_owned())].into());
    };
    let name = ObjectName::cluster("kube-system");
    control.writer.update(&name, None, change).await.unwrap();
}

async fn allow_ranges(control: &Control, ranges: &str) {
    let change = |namespace: &mut Namespace| {
        namespace.metadata.annotations = Some([(NODE_RANGES.to_owned(), ranges.to_owned())].into());
    };
    let name = ObjectName::cluster("kube-system");
    control.writer.update(&name, None, change).await.unwrap();
}

fn stored(control: &Control, name: &str) -> Node {
    let node = control.writer.get(&ObjectName::cluster(name));
    node.unwrap().unwrap()
}

fn status_at(address: &str) -> Message {
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": "True"}],
    });
    Message::NodeStatus(node::NodeStatus {
        status_json: status.to_string().into(),
    })
}

async fn register(control: &Control, metadata: Value) -> Agent {
    let hello = Hello {
        node_json: json!({"metadata": metadata}).to_string().into(),
        ..Hello::default()
    };
    let channel = control.channel(Some("system:node:n1")).await;
    Agent::connect_with(channel, "n1", hello).await.unwrap()
}

/// Waits for an event about a node that says something.
async fn told(control: &Control, node: &str, says: &str) {
    let found = || {
        let snapshot = control.writer.store().snapshot();
        let mut events = snapshot
            .range("/registry/core/events/", None)
            .map(|entry| serde_json::from_slice::<Event>(&entry.value).unwrap());
        events.find(|event| {
            event.involved_object.name.as_deref() == Some(node)
                && event.message.as_ref().is_some_and(|it| it.contains(says))
        })
    };
    control.until(says, found).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn address_stays_with_the_node_that_had_it_first() {
    let control = Control::start().await;
    let older = control.agent("n1").await;
    let _younger = control.agent("n2").await;
    older.say(status_at("198.18.0.102")).await;
    told(&control, "n1", "is the address of node n2").await;

    let vpc = json!({"metadata": {"name": "default"}, "spec": {"cidrs": ["10.244.0.0/16"]}});
    control.create::<Vpc>(vpc).await;
    older.say(status_at("10.244.3.4")).await;
    told(&control, "n1", "lies in the pods' range").await;
    let status = json!(stored(&control, "n1").status);
    assert_eq!(status["addresses"][0]["address"], "198.18.0.102");
    assert!(status["conditions"].to_string().contains("AddressRefused"));

    older.say(status_at("198.18.0.77")).await;
    let follows = || {
        let status = json!(stored(&control, "n1").status);
        (status["addresses"][0]["address"] == "198.18.0.77").then_some(status)
    };
    let status = control.until("the new address", follows).await;
    assert!(!status["conditions"].to_string().contains("AddressRefused"));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_cannot_label_itself_into_trust() {
    const ROLE: &str = "node-role.kubernetes.io/worker";
    let control = Control::start().await;
    let labels = json!({ROLE: "a", "node-restriction.kubernetes.io/trusted": "a"});
    drop(register(&control, json!({"labels": labels})).await);
    assert_eq!(
        json!(stored(&control, "n1").metadata.labels),
        json!({ROLE: "a"})
    );

    separate(&control).await;
    let settings = json!({"metadata": {"name": proxy_settings::NAME}, "spec": {"nodeSelector": {"edge": "yes"}}});
    control.create::<ProxySettings>(settings).await;
    let metadata = json!({
        "labels": {ROLE: "b", "edge": "yes", "kubernetes.io/hostname": "n2", "rack": "7"},
        "annotations": {"net.fairlead.io/addresses-since": "198.18.0.102=2000-01-01T00:00:00Z"},
    });
    let _agent = register(&control, metadata).await;
    let metadata = stored(&control, "n1").metadata;
    assert_eq!(json!(metadata.labels), json!({ROLE: "a", "rack": "7"}));
    assert!(
        !json!(metadata.annotations)
            .to_string()
            .contains("addresses-since")
    );
    told(&control, "n1", "kubectl label node").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_has_only_addresses_that_its_node_may_give() {
    let control = Control::start().await;
    let own = json!({"metadata": {"name": "n1"}, "spec": {"podCIDRs": ["10.244.1.0/24"]}});
    control.create::<Node>(own).await;
    let agent = control.agent("n1").await;
    let tenant = json!({"metadata": {"name": "blue", "labels": {VPC_LABEL: "blue"}}});
    control.create::<Namespace>(tenant).await;
    let vpc = json!({"metadata": {"name": "blue"}, "spec": {"cidrs": ["10.0.0.0/16"]}});
    control.create::<Vpc>(vpc).await;
    let subnet =
        json!({"metadata": {"name": "blue"}, "spec": {"vpc": "blue", "cidrs": ["10.0.0.0/24"]}});
    let subnet = control.create::<Subnet>(subnet).await.object_name();
    let divide = |subnet: &mut Subnet| {
        let blocks =
            json!([{"cidr": "10.0.0.0/26", "node": "n1"}, {"cidr": "10.0.0.64/26", "node": "n2"}]);
        subnet.status.blocks = serde_json::from_value(blocks).unwrap();
    };
    control.writer.update(&subnet, None, divide).await.unwrap();
    let cases = [
        ("default", false, "10.244.1.5", true),
        ("default", false, "10.244.2.5", false),
        ("default", false, "10.0.0.5", false),
        ("default", true, "198.18.0.101", true),
        ("default", true, "198.18.0.102", false),
        ("blue", false, "10.0.0.5", true),
        ("blue", false, "10.0.0.70", false),
        ("blue", false, "10.244.1.5", false),
    ];
    for (index, (namespace, on_host, address, is_taken)) in cases.into_iter().enumerate() {
        let spec = json!({"nodeName": "n1", "hostNetwork": on_host, "containers": [{"name": "c", "image": "i"}]});
        let metadata = json!({"namespace": namespace, "name": format!("p{index}")});
        let pod: Pod = control
            .create(json!({"metadata": metadata, "spec": spec}))
            .await;
        let status = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
        let report = node::PodStatus {
            namespace: namespace.to_owned(),
            name: pod.object_name().name,
            uid: pod.uid().to_owned(),
            status_json: status.to_string().into(),
            network_status: String::new(),
        };
        agent.say(Message::PodStatus(report)).await;
        let running = || {
            let status = control
                .writer
                .get::<Pod>(&pod.object_name())
                .unwrap()?
                .status;
            status.filter(|status| status.phase.as_deref() == Some("Running"))
        };
        let status = control.until("the status", running).await;
        let found = [status.pod_ip.is_some(), status.pod_ips.is_some()];
        assert_eq!(found, [is_taken; 2], "{namespace} {address}");
    }
    told(&control, "n1", "10.244.2.5").await;

    let pod = control.pod("many", "n1").await;
    let status = json!({"podIPs": vec![json!({"ip": "10.244.1.6"}); 17]});
    let report = node::PodStatus {
        namespace: pod.object_name().namespace,
        name: pod.object_name().name,
        uid: pod.uid().to_owned(),
        status_json: status.to_string().into(),
        network_status: String::new(),
    };
    agent.say(Message::PodStatus(report)).await;
    told(&control, "n1", "more than 16 addresses").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn public_key_stays_with_the_node_that_had_it_first() {
    let control = Control::start().await;
    let (first, second) = (control.agent("n1").await, control.agent("n2").await);
    let report = || {
        let key = NodeKey {
            generation: 1,
            public_key: vec![7; 32].into(),
        };
        Message::EncryptionReport(EncryptionReport {
            keys: vec![key],
            step: 1,
        })
    };
    first.say(report()).await;
    let has_key = || keys_of(&stored(&control, "n1")).next();
    control.until("the key", has_key).await;
    // A node learns a key from a state, which follows the leader's cache. So does this event.
    second.say(status_at("198.18.0.101")).await;
    told(&control, "n2", "is the address of node n1").await;
    second.say(report()).await;
    told(&control, "n2", "the public key of node n1").await;
    assert_eq!(keys_of(&stored(&control, "n2")).count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_pod_needs_the_consent_of_its_namespace() {
    let control = Control::start().await;
    separate(&control).await;
    for metadata in [
        json!({"name": "bank"}),
        json!({"name": "open", "labels": {STATIC_PODS: "true"}}),
    ] {
        control
            .create::<Namespace>(json!({"metadata": metadata}))
            .await;
    }
    let agent = control.agent("n1").await;
    let labels = json!({"app": "web"});
    let cases = [
        ("bank", "web-n1", None),
        ("open", "web-0", None),
        ("default", "web-n1", Some(Value::Null)),
        ("open", "web-n1", Some(labels.clone())),
        ("kube-system", "web-n1", Some(labels.clone())),
    ];
    let pods = cases.iter().map(|(namespace, name, _)| {
        let metadata =
            json!({"namespace": namespace, "name": name, "uid": "hash", "labels": labels});
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        json!({"metadata": metadata, "spec": spec})
            .to_string()
            .into()
    });
    let pods_json = pods.collect();
    agent
        .say(Message::StaticPods(StaticPods { pods_json }))
        .await;
    let mirror = |namespace: &str, name: &str| {
        let pod = control.writer.get::<Pod>(&ObjectName::new(namespace, name));
        pod.unwrap().map(|pod| json!(pod.metadata.labels))
    };
    control
        .until("the last mirror", || mirror("kube-system", "web-n1"))
        .await;
    for (namespace, name, expected) in cases {
        assert_eq!(mirror(namespace, name), expected, "{namespace}/{name}");
    }
    told(&control, "n1", "kubectl label namespace bank").await;
    told(&control, "n1", "default/web-n1 has no labels").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_cannot_grow_a_node_without_end() {
    let control = Control::start().await;
    let agent = control.agent("n1").await;
    for kind in ["First", "Second"] {
        let condition = json!({"type": kind, "status": "True", "message": "x".repeat(600 << 10)});
        let status_json = json!({"conditions": [condition]}).to_string().into();
        let report = node::NodeStatus { status_json };
        agent.say(Message::NodeStatus(report)).await;
    }
    told(&control, "n1", "larger than 1024 KiB").await;
    let status = json!(stored(&control, "n1").status).to_string();
    assert!(status.contains("First") && !status.contains("Second"));

    agent.say(status_at("198.18.0.77")).await;
    let follows = || {
        let status = json!(stored(&control, "n1").status);
        (status["addresses"][0]["address"] == "198.18.0.77").then_some(())
    };
    control.until("the session's next report", follows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_pods_are_few_and_small_and_repel_no_pod() {
    let control = Control::start().await;
    let agent = control.agent("n1").await;
    let term =
        json!({"topologyKey": "kubernetes.io/os", "labelSelector": {}, "namespaceSelector": {}});
    let affinity =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let pods = (0..=129).map(|number| {
        let argument = "x".repeat(if number == 0 { 300 << 10 } else { 1 });
        let metadata =
            json!({"namespace": "kube-system", "name": format!("p{number}-n1"), "uid": "hash"});
        let container = json!({"name": "c", "image": "i", "args": [argument]});
        let spec = json!({"containers": [container], "affinity": affinity});
        json!({"metadata": metadata, "spec": spec})
            .to_string()
            .into()
    });
    let pods_json = pods.collect();
    agent
        .say(Message::StaticPods(StaticPods { pods_json }))
        .await;
    told(&control, "n1", "larger than 256 KiB").await;
    told(&control, "n1", "p129-n1: the node has 128 already").await;
    let name = ObjectName::new("kube-system", "p128-n1");
    let mirror = control.writer.get::<Pod>(&name).unwrap().unwrap();
    assert_eq!(mirror.spec.unwrap().affinity, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_takes_addresses_only_from_the_listed_ranges() {
    let control = Control::start().await;
    let agent = control.agent("n1").await;
    allow_ranges(&control, "2001:db8::/64, 198.18.0.64/26").await;
    let address = || json!(stored(&control, "n1").status)["addresses"][0]["address"].clone();
    agent.say(status_at("198.18.0.53")).await;
    told(&control, "n1", NODE_RANGES).await;
    assert_eq!(address(), "198.18.0.101");
    agent.say(status_at("198.18.0.77")).await;
    let follows = || (address() == "198.18.0.77").then_some(());
    control.until("the new address", follows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_address_is_taken_once_the_ranges_allow_it() {
    let control = Control::start().await;
    let agent = control.agent("n1").await;
    allow_ranges(&control, "198.18.0.64/26").await;
    agent.say(status_at("198.18.0.53")).await;
    told(&control, "n1", NODE_RANGES).await;

    allow_ranges(&control, "198.18.0.0/24").await;
    agent.say(Message::Heartbeat(node::Heartbeat {})).await;
    let follows = || {
        let status = json!(stored(&control, "n1").status);
        (status["addresses"][0]["address"] == "198.18.0.53").then_some(status)
    };
    let status = control.until("the new address", follows).await;
    assert_eq!(status["conditions"][0]["status"], "True");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statuses_have_a_limit_in_sum_that_spares_other_namespaces_and_nodes() {
    let limits = fairlead_store::Limits {
        quota_bytes: 32 << 20,
        ..Default::default()
    };
    let control = Control::start_within(true, limits).await;
    let agents = [control.agent("n1").await, control.agent("n2").await];
    // The limit is 1,024 KiB, and 768 KiB for a namespace that takes much.
    let rows = [
        (1, "default", 400, true),
        (1, "default", 390, true),
        (1, "default", 50, false),
        (1, "default", 10, true),
        (1, "kube-system", 50, true),
        (2, "default", 400, true),
    ];
    let mut pods = Vec::new();
    for (number, (node, namespace, kib, _)) in rows.into_iter().enumerate() {
        let name = format!("p{number}");
        let spec =
            json!({"nodeName": format!("n{node}"), "containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
        let pod: Pod = control.create(pod).await;
        let report = node::PodStatus {
            namespace: namespace.to_owned(),
            name,
            uid: pod.uid().to_owned(),
            status_json: json!({"message": "x".repeat(kib << 10)}).to_string().into(),
            network_status: String::new(),
        };
        agents[node - 1].say(Message::PodStatus(report)).await;
        pods.push(pod.object_name());
    }
    told(&control, "n1", "by more than 768 KiB in sum").await;
    let is_taken = |name: &ObjectName| {
        let pod = control.writer.get::<Pod>(name).unwrap().unwrap();
        pod.status.is_some_and(|status| status.message.is_some())
    };
    let last = || pods[4..].iter().all(is_taken).then_some(());
    control.until("each node's last report", last).await;
    assert_eq!(
        Vec::from_iter(pods.iter().map(is_taken)),
        rows.map(|row| row.3)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_has_a_limit_on_its_open_calls_and_their_size() {
    let control = Control::start().await;
    let client = NodeClient::new(control.channel(Some("system:node:n1")).await);
    let csr_pem = "x".repeat(100_000);
    let refusal = client.clone().renew(node::RenewRequest { csr_pem }).await;
    assert_eq!(refusal.unwrap_err().code(), Code::OutOfRange);

    let mut sessions = FuturesUnordered::from_iter((0..9).map(|_| {
        let mut client = client.clone();
        async move { client.session(stream::pending()).await }
    }));
    let refusal = within("a refusal", sessions.next()).await.unwrap();
    assert!(refusal.unwrap_err().message().contains("has 8 sessions"));

    let mut tunnels = FuturesUnordered::from_iter((0..1024).map(|_| {
        let mut client = client.clone();
        async move { client.tunnel(stream::pending()).await }
    }));
    let refusal = within("a refusal", tunnels.next()).await.unwrap();
    let refusal = refusal.unwrap_err();
    assert!(refusal.message().contains("1024 unanswered"), "{refusal}");
    control.agent("n2").await.snapshot().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn report_with_a_value_that_clients_cannot_read_is_refused() {
    let control = Control::start().await;
    drop(register(&control, json!({})).await);
    let zone = json!({"topology.kubernetes.io/zone": "z".repeat(5000)});
    let agent = register(&control, json!({"labels": zone})).await;
    told(&control, "n1", "faulty label").await;
    let status_json = json!({"capacity": {"cpu": "plenty"}}).to_string().into();
    agent
        .say(Message::NodeStatus(node::NodeStatus { status_json }))
        .await;
    told(&control, "n1", "faulty value").await;
    let node = json!(stored(&control, "n1")).to_string();
    assert!(!node.contains("plenty") && !node.contains("zzz"), "{node}");
}

async fn refusal_of(control: &Control, hello: Hello) -> String {
    let channel = control.channel(Some("system:node:n1")).await;
    let refusal = Agent::connect_with(channel, "n1", hello).await.err();
    refusal.unwrap().message().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_agent_is_told_why_and_registers_no_node() {
    let control = Control::start().await;
    let channel = control.channel(Some("system:node:outdated")).await;
    let refusal = Agent::connect(channel, "outdated").await.err().unwrap();
    assert_eq!(refusal.message(), "upgrade it");
    let snapshot = control.writer.store().snapshot();
    assert_eq!(
        snapshot.count(&fairlead_store::Key::prefix("", "nodes", None), None),
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn hello_with_too_many_parts_is_refused() {
    let control = Control::start().await;
    let images = "{},".repeat(70_000);
    let hello = Hello {
        node_json: format!(r#"{{"status": {{"images": [{images}{{}}]}}}}"#).into(),
        ..Hello::default()
    };
    let why = refusal_of(&control, hello).await;
    assert!(why.contains("more than 64 MiB"), "{why}");

    for authorities in [vec![String::new(); 17], vec!["x".repeat(257)]] {
        let hello = Hello {
            authorities,
            ..Hello::default()
        };
        let why = refusal_of(&control, hello).await;
        assert!(why.contains("16 authorities"), "{why}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_ends_with_the_node_of_a_failed_session() {
    let control = Control::start().await;
    // The registration fails at this Lease, after it has created the Node.
    let damaged = Op::Put {
        key: Key::object(
            "coordination.k8s.io",
            "leases",
            Some("kube-node-lease"),
            "n1",
        ),
        expect: Expect::Absent,
        value: RevisionedBytes {
            head: r#"{"spec":1,"metadata":{"resourceVersion":""#.into(),
            tail: r#""}}"#.into(),
        },
        index: Default::default(),
    };
    let transaction = Transaction {
        checks: Vec::new(),
        ops: vec![damaged],
    };
    control.writer.store().commit(transaction).await.unwrap();
    let channel = control.channel(Some("system:node:n1")).await;
    let refused = Agent::connect(channel.clone(), "n1").await.err();
    assert_eq!(refused.unwrap().code(), Code::Unavailable);
    let name = stored(&control, "n1").object_name();
    let deletion = control
        .writer
        .delete(&kinds::NODE, &name, None, Grace::Immediate);
    deletion.await.unwrap();
    let refused = Agent::connect(channel, "n1").await.err();
    assert_eq!(refused.unwrap().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn session_notes_its_source_and_not_the_reported_address() {
    let control = Control::start().await;
    let _agent = control.agent("n1").await;
    let source = fairlead_credentials::nodes::source(&control.writer.store().snapshot(), "n1");
    // The test's agents are on the leader's machine.
    assert_eq!(source, "198.18.0.11".parse().ok());
}
