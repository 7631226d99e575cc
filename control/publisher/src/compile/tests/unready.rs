//! Which unready endpoints keep their connections.

use fairlead_api::network::SILENT_SINCE;

use super::{agent::Agent, *};

/// A leader that follows the changes of the pods `a` and `b`, which serve TCP and UDP.
struct Leader {
    cache: Cache,
    before: Option<Cache>,
    identities: Identities,
    memory: Memory,
    agent: Agent,
}

impl Leader {
    fn new() -> Self {
        Self {
            cache: cluster(),
            before: None,
            identities: Identities::default(),
            memory: Memory::default(),
            agent: Agent::new("n1"),
        }
    }

    fn set_conditions(&mut self, a: &Value, b: &Value) {
        let endpoint = |pod: &str, node: &str, address: &str, conditions: &Value| {
            let target = json!({"kind": "Pod", "name": pod});
            json!({"addresses": [address], "nodeName": node, "conditions": conditions, "targetRef": target})
        };
        let slice = json!({
            "metadata": {"name": "web-x", "namespace": "shop", "labels": {SERVICE_LABEL: "web"}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}, {"name": "dns", "port": 53, "protocol": "UDP"}],
            "endpoints": [endpoint("a", "n1", "10.244.0.2", a), endpoint("b", "n2", "10.244.1.2", b)],
        });
        set::<EndpointSlice>(&mut self.cache.endpoint_slices, slice);
    }

    /// The backends of the UDP port and of the TCP port, each with its id. A draining one is in brackets.
    fn publish(&mut self) -> [String; 2] {
        let before = self.before.replace(self.cache.clone());
        let wanted = wanted(&self.cache, before.as_ref(), &self.identities);
        self.identities = self.identities.assign(&wanted);
        let input = Input {
            cache: &self.cache,
            identities: &self.identities,
            parameters: &node::Parameters {
                hash_seed: vec![7; 16].into(),
                vxlan_port: 4789,
                ..Default::default()
            },
            node_port: 6444,
        };
        let compiled = compile(&input, &mut self.memory);
        self.agent.receive(&compiled);
        let word = |it: &node::Backend| match (it.state(), it.weight) {
            (node::BackendState::Draining, 0) => format!("({}{})", it.name, it.id),
            _ => format!("{}{}", it.name, it.id),
        };
        ["dns", "http"].map(|name| {
            let mut ports = compiled.dataplane.services.values();
            let port = ports.find(|port| port.port_name == name).unwrap();
            Vec::from_iter(port.backends.iter().map(word)).join(" ")
        })
    }
}

#[test]
fn endpoint_that_was_ready_drains_and_returns_with_its_id() {
    let (ready, unready) = (json!({"ready": true}), json!({"ready": false}));
    // Only a terminating endpoint may stand in for ready ones.
    let contradictory = json!({"ready": false, "serving": true});
    let mut leader = Leader::new();
    for (a, b, expected) in [
        (&ready, &unready, ["a1", "a2"]),
        (&ready, &ready, ["a1 b3", "a2 b4"]),
        (&ready, &unready, ["a1 (b3)", "a2 (b4)"]),
        (&contradictory, &unready, ["(a1) (b3)", "(a2) (b4)"]),
        (&unready, &ready, ["(a1) b3", "(a2) b4"]),
    ] {
        leader.set_conditions(a, b);
        assert_eq!(leader.publish(), expected);
        // The next leader has only the stored ids.
        (leader.before, leader.memory) = (None, Memory::default());
        assert_eq!(leader.publish(), expected);
    }
}

#[test]
fn unready_endpoint_leaves_once_it_cannot_serve() {
    let dead = |annotations: Value| {
        let mut node = json!(node("n2", "198.18.0.102", "10.244.1.0/24"));
        node["metadata"]["annotations"] = annotations;
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "Unknown"}]);
        node
    };
    let mut crashed = json!(pod("b", "n2", json!({})));
    crashed["status"]["containerStatuses"] = json!([{
        "name": "c", "image": "c", "imageID": "", "ready": false, "restartCount": 1, "state": {"waiting": {}},
    }]);
    let silent = json!({SILENT_SINCE: "2026-01-01T00:00:00Z"});
    for (object, expected) in [
        (crashed, ["a1", "a3"]),
        (dead(json!({})), ["a1", "a3 (b4)"]),
        (dead(silent), ["a1", "a3"]),
    ] {
        let mut leader = leader_with_draining_pod();
        match object["kind"].as_str() {
            Some("Pod") => set::<Pod>(&mut leader.cache.pods, object),
            _ => set::<Node>(&mut leader.cache.nodes, object),
        }
        assert_eq!(leader.publish(), expected);
    }
}

#[test]
fn unready_server_without_a_pod_keeps_no_udp_flows() {
    let mut leader = Leader::new();
    for (ready, expected) in [(true, [1, 1]), (false, [0, 1])] {
        let slice = json!({
            "metadata": {"name": "web-x", "namespace": "shop", "labels": {SERVICE_LABEL: "web"}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}, {"name": "dns", "port": 53, "protocol": "UDP"}],
            "endpoints": [{"addresses": ["192.0.2.13"], "conditions": {"ready": ready}}],
        });
        set::<EndpointSlice>(&mut leader.cache.endpoint_slices, slice);
        let counts = leader.publish().map(|it| it.split_whitespace().count());
        assert_eq!(counts, expected, "ready: {ready}");
    }
}

/// The pod `b` with the states of its container and of its sidecar. Its init container has ended.
fn pod_in(main: &str, sidecar: &str) -> Value {
    let status = |name: &str, state: &str| {
        json!({
            "name": name, "image": "c", "imageID": "", "ready": false, "restartCount": 1,
            "state": {state: {"exitCode": 0}},
        })
    };
    let init = json!([{"name": "init"}, {"name": "side", "restartPolicy": "Always"}]);
    let mut object = json!(pod("b", "n2", json!({"initContainers": init})));
    object["status"]["containerStatuses"] = json!([status("c", main)]);
    object["status"]["initContainerStatuses"] =
        json!([status("init", "terminated"), status("side", sidecar)]);
    object
}

/// A leader for which `b` was ready, and is unready now.
fn leader_with_draining_pod() -> Leader {
    let (mut leader, ready) = (Leader::new(), json!({"ready": true}));
    leader.set_conditions(&ready, &ready);
    leader.publish();
    leader.set_conditions(&ready, &json!({"ready": false}));
    assert_eq!(leader.publish(), ["a1 (b2)", "a3 (b4)"]);
    leader
}

#[test]
fn udp_flows_leave_a_pod_whose_sidecar_has_stopped() {
    let mut leader = leader_with_draining_pod();
    for (sidecar, expected) in [
        ("running", ["a1 (b2)", "a3 (b4)"]),
        ("waiting", ["a1", "a3 (b4)"]),
    ] {
        set::<Pod>(&mut leader.cache.pods, pod_in("running", sidecar));
        assert_eq!(leader.publish(), expected, "{sidecar}");
    }
}

#[test]
fn tcp_endpoint_leaves_with_the_last_container_of_its_pod() {
    let mut leader = leader_with_draining_pod();
    for (main, sidecar, expected) in [
        ("waiting", "running", ["a1", "a3 (b4)"]),
        ("waiting", "terminated", ["a1", "a3"]),
        // A restart brings no connection back.
        ("running", "running", ["a1", "a3"]),
    ] {
        set::<Pod>(&mut leader.cache.pods, pod_in(main, sidecar));
        assert_eq!(leader.publish(), expected, "{main}, {sidecar}");
    }
}
