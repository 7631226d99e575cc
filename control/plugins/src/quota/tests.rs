use fairlead_api::{device_claims::EXTENDED_ANNOTATION, resource::Resource};
use fairlead_rules::kinds::{CONFIG_MAP, EVENT, POD, RESOURCE_CLAIM, SERVICE};

use super::*;
use crate::fixture::{NOW, World, kind, needing, pod, reason};

fn quota(hard: Value) -> World {
    World::default().with("resourcequotas", "q", json!({"spec": {"hard": hard}}))
}

/// The changes since the first revision, one for each further revision; `None` if they are forgotten.
struct Past<'a>(Option<&'a [[Option<Value>; 2]]>);

impl History for Past<'_> {
    fn revision(&self) -> Revision {
        Revision(self.0.map_or(u64::MAX, |changes| changes.len() as u64))
    }

    fn replay(&self, after: Revision, visit: &mut Visitor<'_>) -> Option<()> {
        for change in &self.0?[after.0 as usize..] {
            let json = change.clone().map(|side| side.map(|it| it.to_string()));
            let [before, now] = json.each_ref().map(|side| {
                let value = side.as_ref()?.as_bytes();
                Some(Stored {
                    value,
                    revision: after,
                })
            });
            visit(before, now);
        }
        Some(())
    }
}

/// The usage of the first charged quota, or null.
fn charged(
    world: &World,
    resource: &Resource,
    old: Option<&Value>,
    new: &Value,
) -> Result<Value, String> {
    let charges = charge(
        &world.write(resource, old),
        new,
        &Tallies::new(),
        &Past(None),
    )
    .map_err(|status| reason(&status.message))?;
    Ok(charges
        .first()
        .map_or(Value::Null, |charge| charge.quota["status"]["used"].clone()))
}

#[test]
fn object_is_charged_and_counted_alike() {
    let mut big = needing(json!({
        "requests": {"cpu": "500m", "ephemeral-storage": "1Gi"},
        "limits": {"cpu": "1", "hugepages-2Mi": "4Mi", "example.com/gpu": "2"},
    }));
    big["overhead"] = json!({"cpu": "10m", "memory": "1Mi"});
    let service = |kind, allocates| json!({"spec": {"type": kind, "allocateLoadBalancerNodePorts": allocates, "ports": [{}, {"nodePort": 30000}]}});
    let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}});
    for (resource, object, expected) in [
        (
            POD.clone(),
            pod(big),
            json!({
                "pods": "1", "count/pods": "1", "cpu": "510m", "requests.cpu": "510m", "limits.cpu": "1010m",
                "ephemeral-storage": "1Gi", "hugepages-2Mi": "4Mi", "requests.hugepages-2Mi": "4Mi",
                "requests.example.com/gpu": "2", "secrets": "0",
            }),
        ),
        (
            SERVICE.clone(),
            service("ClusterIP", true),
            json!({"services": "1", "services.nodeports": "0"}),
        ),
        (
            SERVICE.clone(),
            service("NodePort", true),
            json!({"services.nodeports": "2", "services.loadbalancers": "0"}),
        ),
        (
            SERVICE.clone(),
            service("LoadBalancer", false),
            json!({"services.nodeports": "1", "services.loadbalancers": "1"}),
        ),
        (
            kind("", "persistentvolumeclaims"),
            claim,
            json!({
                "persistentvolumeclaims": "1", "requests.storage": "1Gi",
                "gold.storageclass.storage.k8s.io/requests.storage": "1Gi",
                "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "1",
                "tin.storageclass.storage.k8s.io/persistentvolumeclaims": "0",
            }),
        ),
        (
            CONFIG_MAP.clone(),
            json!({}),
            json!({"configmaps": "1", "count/configmaps": "1"}),
        ),
        (
            kind("example.com", "widgets"),
            json!({}),
            json!({"count/widgets.example.com": "1"}),
        ),
    ] {
        assert_eq!(
            charged(&quota(expected.clone()), &resource, None, &object).unwrap(),
            expected
        );
        let world = World::default().with(&resource.plural, "x", object);
        let counted = status(
            &world,
            &json!({"spec": {"hard": expected}}),
            NOW.parse().unwrap(),
        );
        assert_eq!(counted, json!({"hard": expected, "used": expected}));
    }
}

#[test]
fn unlimited_kinds_and_events_charge_nothing() {
    let world = quota(json!({"pods": "0", "count/events": "0"}));
    for resource in [&*CONFIG_MAP, &*EVENT] {
        assert_eq!(charged(&world, resource, None, &json!({})), Ok(Value::Null));
    }
}

#[test]
fn refusal_names_what_is_missing_or_exceeded() {
    let half = pod(needing(json!({"limits": {"cpu": "600m", "memory": "1Mi"}})));
    let world = quota(json!({"cpu": "1", "limits.memory": "1Gi", "pods": "1"})).with(
        "pods",
        "a",
        half.clone(),
    );
    for (pod, expected) in [
        (
            half,
            "exceeded quota: q, requested: cpu=600m,pods=1, used: cpu=600m,pods=1, limited: cpu=1,pods=1",
        ),
        (
            pod(json!({})),
            "failed quota: q: must specify cpu for: a; limits.memory for: a",
        ),
    ] {
        assert_eq!(charged(&world, &POD, None, &pod).unwrap_err(), expected);
    }
}

#[test]
fn status_is_trusted_unless_it_is_stale_or_would_refuse() {
    for (status, expected) in [
        (json!({"hard": {"pods": "5"}, "used": {"pods": "3"}}), "4"),
        (json!({"hard": {"pods": "5"}, "used": {"pods": "5"}}), "2"),
        (json!({"hard": {"pods": "4"}, "used": {"pods": "3"}}), "2"),
        (json!({"hard": {"pods": "5"}}), "2"),
    ] {
        let quota = json!({"spec": {"hard": {"pods": "5"}}, "status": status});
        let world =
            World::default()
                .with("resourcequotas", "q", quota)
                .with("pods", "a", json!({}));
        assert_eq!(
            charged(&world, &POD, None, &json!({})).unwrap()["pods"],
            expected,
            "{status}"
        );
    }
}

/// The usage by which a full quota judges a pod, if the namespace holds `pods` of them.
fn judged(tallies: &Tallies, past: Past<'_>, pods: usize, limit: &str, later_s: i64) -> String {
    let hard = json!({"pods": limit});
    let quota = json!({"spec": {"hard": hard}, "status": {"hard": hard, "used": hard}});
    let world = World::default().with("resourcequotas", "q", quota);
    let world = (0..pods).fold(world, |world, _| world.with("pods", "a", json!({})));
    let mut write = world.write(&POD, None);
    write.now += jiff::SignedDuration::from_secs(later_s);
    match charge(&write, &json!({}), tallies, &past) {
        Ok(charges) => format!("admitted: {}", charges[0].quota["status"]["used"]),
        Err(refusal) => refusal.message.split(", ").nth(2).unwrap().to_owned(),
    }
}

#[test]
fn later_refusals_read_the_changes_not_the_namespace() {
    let (running, failed) = (json!({}), json!({"status": {"phase": "Failed"}}));
    let changes = [
        [Some(running.clone()), Some(running.clone())],
        [Some(running.clone()), Some(failed.clone())],
        [None, Some(running.clone())],
        [Some(failed), None],
        [Some(running), None],
    ];
    let tallies = Tallies::new();
    let (refused, admitted) = ("used: pods=2", r#"admitted: {"pods":"2"}"#);
    assert_eq!(judged(&tallies, Past(Some(&[])), 2, "2", 0), refused);
    for (count, expected) in [refused, refused, admitted, refused, refused, admitted]
        .into_iter()
        .enumerate()
    {
        // A count of the namespace would find these 9 pods.
        let past = Past(Some(&changes[..count]));
        assert_eq!(judged(&tallies, past, 9, "2", 1), expected, "{count}");
    }
}

#[test]
fn old_tally_new_spec_or_lost_history_counts_again() {
    for (past, limit, later_s) in [
        (Past(Some(&[])), "2", 10),
        (Past(Some(&[])), "3", 0),
        (Past(None), "2", 0),
    ] {
        let tallies = Tallies::new();
        judged(&tallies, Past(Some(&[])), 2, "2", 0);
        assert_eq!(judged(&tallies, past, 9, limit, later_s), "used: pods=9");
    }
}

#[test]
fn update_is_charged_only_for_what_it_adds() {
    let service = |ports| json!({"spec": {"type": "NodePort", "ports": vec![json!({}); ports]}});
    let world = quota(json!({"services": "0", "services.nodeports": "3", "cpu": "0"})).with(
        "services",
        "x",
        service(2),
    );
    let update = |ports| charged(&world, &SERVICE, Some(&service(2)), &service(ports));
    assert_eq!(update(1), Ok(Value::Null));
    assert_eq!(update(3).unwrap()["services.nodeports"], "3");
    assert!(
        update(4)
            .unwrap_err()
            .contains("requested: services.nodeports=2,")
    );
    let old = pod(json!({}));
    assert_eq!(charged(&world, &POD, Some(&old), &old), Ok(Value::Null));
}

#[test]
fn pod_that_enters_a_scope_is_charged_in_full() {
    let quota = json!({"spec": {"hard": {"pods": "1"}, "scopes": ["Terminating"]}});
    let world = World::default().with("resourcequotas", "q", quota);
    let (old, new) = (pod(json!({})), pod(json!({"activeDeadlineSeconds": 5})));
    assert_eq!(
        charged(&world, &POD, Some(&old), &new),
        Ok(json!({"pods": "1"}))
    );
}

#[test]
fn ended_or_overdue_pod_is_only_an_object() {
    let deleted =
        |at| json!({"metadata": {"deletionTimestamp": at, "deletionGracePeriodSeconds": 30}});
    for (pod, expected) in [
        (json!({"status": {"phase": "Running"}}), "1"),
        (json!({"status": {"phase": "Failed"}}), "0"),
        (deleted("2026-01-01T00:09:30Z"), "1"),
        (deleted("2026-01-01T00:09:29Z"), "0"),
    ] {
        let quota =
            json!({"spec": {"hard": {"pods": "9", "count/pods": "9", "example.com/a": "1"}}});
        let status = status(
            &World::default().with("pods", "a", pod),
            &quota,
            NOW.parse().unwrap(),
        );
        assert_eq!(status["used"], json!({"pods": expected, "count/pods": "1"}));
    }
}

#[test]
fn scopes_select_pods_and_claims() {
    let high = json!({"priorityClassName": "high"});
    let term = json!([{"podAffinityTerm": {"namespaceSelector": {}}}]);
    let far = json!({"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": term}}});
    let burstable = needing(json!({"requests": {"cpu": "1"}}));
    let fast = json!({"volumeAttributesClassName": "high"});
    for (kind, scope, operator, inside, outside) in [
        (
            usage::PODS,
            "NotTerminating",
            "Exists",
            json!({}),
            json!({"activeDeadlineSeconds": 1}),
        ),
        (
            usage::PODS,
            "BestEffort",
            "Exists",
            json!({}),
            burstable.clone(),
        ),
        (usage::PODS, "NotBestEffort", "Exists", burstable, json!({})),
        (
            usage::PODS,
            "CrossNamespacePodAffinity",
            "Exists",
            far,
            json!({}),
        ),
        (
            usage::PODS,
            "PriorityClass",
            "Exists",
            high.clone(),
            json!({}),
        ),
        (
            usage::PODS,
            "PriorityClass",
            "DoesNotExist",
            json!({}),
            high.clone(),
        ),
        (
            usage::PODS,
            "PriorityClass",
            "In",
            high.clone(),
            json!({"priorityClassName": "low"}),
        ),
        (usage::PODS, "PriorityClass", "NotIn", json!({}), high),
        (
            usage::CLAIMS,
            "VolumeAttributesClass",
            "In",
            fast,
            json!({}),
        ),
    ] {
        let term = json!({"scopeName": scope, "operator": operator, "values": ["high"]});
        let quota = json!({"spec": {"scopeSelector": {"matchExpressions": [term]}}});
        let matches = |kind, spec: &Value| scope::matches(&quota, kind, &json!({"spec": spec}));
        assert!(matches(kind, &inside) && !matches(kind, &outside), "{term}");
        assert!(!matches(("", "services"), &inside), "{term}");
    }
}

#[test]
fn pod_level_resources_are_charged_for_silent_containers() {
    let world = quota(json!({"requests.cpu": "2", "limits.memory": "1Gi"}));
    let sized = |cpu| pod(json!({"resources": {"limits": {"cpu": cpu, "memory": "1Gi"}}}));
    assert_eq!(
        charged(&world, &POD, None, &sized("2")),
        Ok(json!({"requests.cpu": "2", "limits.memory": "1Gi"}))
    );
    let refused = charged(&world, &POD, None, &sized("3")).unwrap_err();
    assert!(refused.starts_with("exceeded quota"), "{refused}");
}

#[test]
fn write_joins_others_only_while_the_status_admits_it() {
    let (map, hard) = (json!({}), json!({"configmaps": "3"}));
    let status = json!({"hard": hard, "used": {"configmaps": "1"}});
    let stored = json!({"spec": {"hard": hard}, "status": status});
    let world = World::default().with("resourcequotas", "q", stored);
    let write = world.write(&CONFIG_MAP, None);
    let first = charge(&write, &map, &Tallies::new(), &Past(None)).unwrap();
    let second = charge_after(&write, &map, &first).unwrap();
    assert_eq!(second.len(), 1);
    assert_eq!(
        second[0].quota["status"]["used"],
        json!({"configmaps": "3"})
    );
    // A count would find no ConfigMap, and admit it.
    assert_eq!(charge_after(&write, &map, &second), None);
    // A write that takes nothing keeps the others' charges.
    let other_kind = world.write(&EVENT, None);
    assert_eq!(charge_after(&other_kind, &map, &first), Some(first.clone()));

    let mut outdated = first;
    outdated[0].revision.0 += 1;
    assert_eq!(charge_after(&write, &map, &outdated), None);
    let uncounted = quota(hard);
    assert_eq!(
        charge_after(&uncounted.write(&CONFIG_MAP, None), &map, &[]),
        None
    );
}

fn with_status(hard: &str, used: &str) -> Value {
    let hard = json!({"configmaps": hard});
    json!({"spec": {"hard": hard}, "status": {"hard": hard, "used": {"configmaps": used}}})
}

#[test]
fn charge_is_additive_unless_it_has_counted() {
    for (stored, is_additive) in [
        (with_status("5", "4"), true),
        (with_status("5", "5"), false),
        (json!({"spec": {"hard": {"configmaps": "5"}}}), false),
    ] {
        let world = World::default().with("resourcequotas", "q", stored.clone());
        let (write, object) = (world.write(&CONFIG_MAP, None), json!({}));
        let charges = charge(&write, &object, &Tallies::new(), &Past(None)).unwrap();
        assert_eq!(charges[0].is_additive, is_additive, "{stored}");
        if !is_additive {
            let shared = charge_after(&write, &object, &charges).unwrap();
            assert!(!shared[0].is_additive, "{stored}");
        }
    }
}

#[test]
fn merge_adds_only_within_unchanged_limits() {
    let (base, charged) = (with_status("5", "1"), with_status("5", "3"));
    let mut replaced = with_status("5", "0");
    replaced["metadata"] = json!({"uid": "another"});
    let mut uncounted = with_status("5", "0");
    uncounted["status"]["used"] = json!({});
    for (current, expected) in [
        (with_status("5", "3"), Some(with_status("5", "5"))),
        (with_status("5", "0"), Some(with_status("5", "2"))),
        (with_status("5", "4"), None),
        (with_status("9", "1"), None),
        (replaced, None),
        (uncounted, None),
    ] {
        assert_eq!(
            merge(&base, &charged, current.clone()),
            expected,
            "{current}"
        );
    }
}

#[test]
fn tenants_pod_needs_a_positive_limit_for_all_that_the_quota_counts() {
    let hard = json!({"limits.memory": "1Gi", "limits.ephemeral-storage": "1Gi"});
    let limited = |limits| pod(needing(json!({"limits": limits})));
    let good = limited(json!({"memory": "1Mi", "ephemeral-storage": "1Mi"}));
    let zero = limited(json!({"memory": "0", "ephemeral-storage": "1Mi"}));
    let silent = limited(json!({"memory": "1Mi"}));
    let mut as_a_whole = good.clone();
    as_a_whole["spec"]["resources"] = json!({"limits": {"memory": "0"}});
    for (trust_level, old, new, lacks) in [
        (TrustLevel::Tenant, None, &good, None),
        (TrustLevel::Tenant, None, &zero, Some("memory")),
        (TrustLevel::Tenant, None, &silent, Some("ephemeral-storage")),
        (TrustLevel::Tenant, None, &as_a_whole, Some("memory")),
        (TrustLevel::Tenant, Some(&good), &zero, Some("memory")),
        (TrustLevel::Tenant, Some(&zero), &zero, None),
        (TrustLevel::Separated, None, &zero, None),
    ] {
        let world =
            World::of(trust_level).with("resourcequotas", "q", json!({"spec": {"hard": hard}}));
        let refusal = charged(&world, &POD, old, new).err();
        let named = refusal.as_deref().and_then(|why| why.rsplit(' ').next());
        assert_eq!(named, lacks, "{new}");
    }
}

const GPUS: &str = "requests.a.io/gpu";
const OF_CLASS: &str = "requests.deviceclass.resource.kubernetes.io/gpu";

/// The classes `gpu` and `old` both stand for `a.io/gpu`.
fn with_classes(world: World) -> World {
    let class = json!({"spec": {"extendedResourceName": "a.io/gpu"}});
    (world.with("deviceclasses", "gpu", class.clone())).with("deviceclasses", "old", class)
}

fn claim_for(classes: &[(&str, u8)]) -> Value {
    let requests = classes
        .iter()
        .map(|(class, count)| json!({"exactly": {"deviceClassName": class, "count": count}}));
    json!({"metadata": {"name": "x"}, "spec": {"devices": {"requests": Vec::from_iter(requests)}}})
}

fn pod_with_gpus(count: &str) -> Value {
    let mut pod = pod(needing(json!({"limits": {"a.io/gpu": count}})));
    pod["metadata"]["uid"] = "u".into();
    pod
}

#[test]
fn pods_and_claims_share_the_limit_on_an_extended_resource() {
    let hard = json!({GPUS: "5", OF_CLASS: "9"});
    let full = json!({"spec": {"hard": hard}, "status": {"hard": hard, "used": hard}});
    for stored in [json!({"spec": {"hard": hard}}), full] {
        let world = with_classes(World::default())
            .with("resourcequotas", "q", stored)
            .with("pods", "p", pod_with_gpus("1"))
            .with(
                "resourceclaims",
                "c",
                claim_for(&[("gpu", 2), ("old", 1), ("nic", 7)]),
            );
        let claim = |count| charged(&world, &RESOURCE_CLAIM, None, &claim_for(&[("gpu", count)]));
        let pod = |count| charged(&world, &POD, None, &pod_with_gpus(count));
        assert_eq!(claim(1), Ok(json!({GPUS: "5", OF_CLASS: "3"})));
        assert_eq!(pod("1"), Ok(json!({GPUS: "5", OF_CLASS: "2"})));
        let refusal =
            format!("exceeded quota: q, requested: {GPUS}=2, used: {GPUS}=4, limited: {GPUS}=5");
        assert_eq!([claim(2), pod("2")], [Err(refusal.clone()), Err(refusal)]);
    }
}

#[test]
fn quota_with_a_scope_counts_no_claims() {
    let world =
        with_classes(World::default()).with("resourceclaims", "c", claim_for(&[("gpu", 2)]));
    let quota = json!({"spec": {"hard": {GPUS: "5"}, "scopes": ["NotTerminating"]}});
    let counted = status(&world, &quota, NOW.parse().unwrap());
    assert_eq!(counted["used"], json!({GPUS: "0"}));
}

#[test]
fn only_one_claim_of_a_pod_is_covered_by_its_requests() {
    let owned = |uid: &str| {
        let mut claim = claim_for(&[("gpu", 3)]);
        claim["metadata"]["annotations"] = json!({EXTENDED_ANNOTATION: "true"});
        claim["metadata"]["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true}]);
        claim
    };
    // The pod requests 2 devices, and each claim 3.
    for (uid, node, named, has_earlier, expected) in [
        ("u", "", "", false, "3"),
        ("u", "", "deleted", false, "3"),
        ("u", "n", "x", false, "3"),
        ("u", "", "", true, "6"),
        ("u", "n", "earlier", true, "6"),
        ("u", "n", "", false, "5"),
        ("namesake", "", "", false, "5"),
    ] {
        let mut pod = pod_with_gpus("2");
        pod["spec"]["nodeName"] = node.into();
        pod["status"] = json!({"extendedResourceClaimStatus": {"resourceClaimName": named}});
        let mut world = with_classes(quota(json!({GPUS: "9"}))).with("pods", "p", pod);
        if has_earlier {
            world = world.with("resourceclaims", "earlier", owned("u"));
        }
        let (claim, case) = (owned(uid), format!("{uid} {node} {named} {has_earlier}"));
        let used = charged(&world, &RESOURCE_CLAIM, None, &claim).unwrap();
        assert_eq!(used[GPUS], expected, "{case}");
        let world = world.with("resourceclaims", "x", claim);
        let quota = json!({"spec": {"hard": {GPUS: "9"}}});
        let counted = status(&world, &quota, NOW.parse().unwrap());
        assert_eq!(counted["used"], used, "{case}");
    }
}
