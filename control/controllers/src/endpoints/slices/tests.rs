use serde_json::{Value, json};

use super::*;

fn service(more: Value) -> Service {
    let mut value = json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "svc"},
        "spec": {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]},
    });
    for (key, field) in more.as_object().unwrap() {
        value["spec"][key] = field.clone();
    }
    serde_json::from_value(value).unwrap()
}

fn pod(index: usize, port: i32, ready: bool, terminating: bool) -> Pod {
    let mut value = json!({
        "metadata": {"name": format!("p{index}"), "namespace": "shop", "uid": format!("u{index}"), "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": port}]}]},
        "status": {"phase": "Running", "podIP": format!("10.244.{}.{}", index / 200, index % 200 + 1), "conditions": [
            {"type": "Ready", "status": if ready { "True" } else { "False" }},
        ]},
    });
    if terminating {
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    }
    serde_json::from_value(value).unwrap()
}

fn check(service: &Service, pods: &[Pod], present: &[EndpointSlice]) -> Vec<Action> {
    plan(
        service,
        &pods.iter().collect::<Vec<_>>(),
        &|node| (node == "n1").then(|| "east".to_owned()),
        None,
        &Percents::new(),
        &present.iter().collect::<Vec<_>>(),
    )
}

fn created(actions: &[Action]) -> Vec<EndpointSlice> {
    actions
        .iter()
        .enumerate()
        .filter_map(|(index, action)| match action {
            Action::Create(slice) => {
                let mut slice = (**slice).clone();
                slice.metadata.name = Some(format!("web-{index}"));
                slice.metadata.uid = Some(format!("s{index}"));
                Some(slice)
            }
            Action::Update { .. } | Action::Delete { .. } => None,
        })
        .collect()
}

#[test]
fn conditions_follow_readiness_and_deletion() {
    // (ready pod, terminating, publishNotReady) → (ready, serving, terminating)
    for (input, expected) in [
        ((true, false, false), (true, true, false)),
        ((false, false, false), (false, false, false)),
        ((true, true, false), (false, true, true)),
        ((false, false, true), (true, false, false)),
        ((false, true, true), (true, false, true)),
    ] {
        let service = service(json!({"publishNotReadyAddresses": input.2}));
        let slices = created(&check(&service, &[pod(1, 8080, input.0, input.1)], &[]));
        let endpoint = &slices[0].endpoints.as_ref().unwrap()[0];
        let conditions = endpoint.conditions.clone().unwrap();
        let actual = (conditions.ready, conditions.serving, conditions.terminating);
        assert_eq!(
            actual,
            (Some(expected.0), Some(expected.1), Some(expected.2)),
            "{input:?}"
        );
        assert_eq!(endpoint.node_name.as_deref(), Some("n1"));
        assert_eq!(slices[0].ports.as_ref().unwrap()[0].port, Some(8080));
    }
}

#[test]
fn ready_endpoints_say_whom_they_are_close_to_if_the_service_prefers_that() {
    let zones = Some(vec!["east"]);
    for (wanted, ready, expected) in [
        (None, true, (None, None)),
        (Some("PreferClose"), true, (zones.clone(), None)),
        (Some("PreferClose"), false, (None, None)),
        (Some("PreferSameZone"), true, (zones.clone(), None)),
        (Some("PreferSameNode"), true, (zones, Some(vec!["n1"]))),
    ] {
        let service = service(json!({"trafficDistribution": wanted}));
        let slices = created(&check(&service, &[pod(1, 8080, ready, false)], &[]));
        let endpoint = &slices[0].endpoints.as_ref().unwrap()[0];
        assert_eq!(endpoint.zone.as_deref(), Some("east"));
        let hints = endpoint.hints.clone().unwrap_or_default();
        let zones = hints.for_zones.iter().flatten();
        let zones: Vec<&str> = zones.map(|zone| zone.name.as_str()).collect();
        let nodes = hints.for_nodes.iter().flatten();
        let nodes: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
        assert_eq!(zones, expected.0.unwrap_or_default(), "{wanted:?}");
        assert_eq!(nodes, expected.1.unwrap_or_default(), "{wanted:?}");
    }
}

#[test]
fn slices_hold_a_hundred_and_a_removed_pod_changes_one() {
    let service = service(json!({}));
    let mut pods: Vec<_> = (0..250)
        .map(|index| pod(index, 8080, true, false))
        .collect();
    let slices = created(&check(&service, &pods, &[]));
    assert_eq!(slices.iter().map(count).collect::<Vec<_>>(), [100, 100, 50]);
    assert_eq!(check(&service, &pods, &slices), []);

    pods.remove(0);
    let actions = check(&service, &pods, &slices);
    assert!(
        matches!(&actions[..], [Action::Update { slice, .. }] if count(slice) == 99),
        "{actions:?}"
    );
}

#[test]
fn named_port_with_two_numbers_makes_two_slices() {
    let pods = [pod(1, 8080, true, false), pod(2, 9090, true, false)];
    let slices = created(&check(&service(json!({})), &pods, &[]));
    let ports: Vec<_> = slices
        .iter()
        .map(|slice| slice.ports.as_ref().unwrap()[0].port.unwrap())
        .collect();
    assert_eq!(ports, [8080, 9090]);
}

#[test]
fn each_family_of_a_service_has_slices_of_its_own() {
    let mut both = pod(1, 8080, true, false);
    both.status.as_mut().unwrap().pod_ips =
        serde_json::from_value(json!([{"ip": "10.244.0.2"}, {"ip": "2001:db8:a::2"}])).unwrap();
    let only_v4 = pod(2, 8080, true, false);
    for (families, expected) in [
        (json!([]), vec![("IPv4", 2)]),
        (json!(["IPv4"]), vec![("IPv4", 2)]),
        (json!(["IPv6"]), vec![("IPv6", 1)]),
        (json!(["IPv6", "IPv4"]), vec![("IPv4", 2), ("IPv6", 1)]),
    ] {
        let service = service(json!({"ipFamilies": families}));
        let slices = created(&check(&service, &[both.clone(), only_v4.clone()], &[]));
        let found: Vec<_> = slices
            .iter()
            .map(|slice| (&*slice.address_type, count(slice)))
            .collect();
        assert_eq!(found, expected, "{families}");
    }
    let service = service(json!({"ipFamilies": ["IPv4", "IPv6"]}));
    let slices = created(&check(&service, &[only_v4], &[]));
    let found: Vec<_> = slices
        .iter()
        .map(|slice| (&*slice.address_type, count(slice)))
        .collect();
    assert_eq!(found, [("IPv4", 1), ("IPv6", 0)], "it was looked at");
}

#[test]
fn slice_says_what_its_pods_weigh() {
    let service = service(json!({}));
    let mut heavy = pod(1, 8080, true, false);
    let weighs = |pod: &mut Pod, weight: &str| {
        let annotation = ("net.fairlead.io/weight".to_owned(), weight.to_owned());
        pod.metadata.annotations = Some([annotation].into());
    };
    weighs(&mut heavy, "3");
    let slices = created(&check(
        &service,
        &[heavy.clone(), pod(2, 8080, true, false)],
        &[],
    ));
    let told = |slice: &EndpointSlice| {
        let annotations = slice.metadata.annotations.as_ref();
        annotations.and_then(|all| all.get(WEIGHTS)).cloned()
    };
    assert_eq!(told(&slices[0]).as_deref(), Some("10.244.0.2=3"));
    weighs(&mut heavy, "1");
    let actions = check(&service, &[heavy, pod(2, 8080, true, false)], &slices);
    assert!(
        matches!(&actions[..], [Action::Update { slice, .. }] if told(slice).is_none()),
        "{actions:?}"
    );
}

#[test]
fn slice_lists_the_server_ids_of_pods_that_have_not_ended() {
    let with_id = |mut pod: Pod, id: &str| {
        pod.metadata.annotations = Some([(quic::SERVER_ID.to_owned(), id.to_owned())].into());
        pod
    };
    // The last pod has ended, and the one before it has its address now.
    let mut ended = with_id(pod(3, 8080, false, false), "9");
    ended.status.as_mut().unwrap().phase = Some("Failed".to_owned());
    let pods = [
        with_id(pod(1, 8080, true, false), "0x10"),
        with_id(pod(2, 8080, false, true), "5"),
        pod(3, 8080, true, false),
        ended,
    ];
    let slices = created(&check(&service(json!({})), &pods, &[]));
    let annotations = slices[0].metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations[quic::SERVER_IDS], "10.244.0.2=16,10.244.0.3=5");
}

#[test]
fn service_without_pods_has_one_empty_slice_that_gives_way_to_the_first_pod() {
    let service = service(json!({}));
    let slices = created(&check(&service, &[], &[]));
    assert_eq!(slices.iter().map(count).collect::<Vec<_>>(), [0]);
    assert_eq!(check(&service, &[], &slices), []);
    let actions = check(&service, &[pod(1, 8080, true, false)], &slices);
    assert!(
        matches!(&actions[..], [Action::Delete { .. }, Action::Create(slice)] if count(slice) == 1),
        "{actions:?}"
    );
}
