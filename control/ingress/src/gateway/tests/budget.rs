//! A tenant's small objects that would multiply in the leader or in a proxy. The tenant is `shop`.

use fairlead_proto_proxy::{Item, Update};

use super::*;

const OVER_BUDGET: &str = "Accepted!OverBudget";

fn tenants_world() -> World {
    let mut world = World::http();
    make_tenant(&mut world, "/shop", "");
    let http = "[{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]";
    world.gateway(http, "{allowedListeners: {namespaces: {from: Same}}}");
    world
}

/// Stores ListenerSets with 64 listeners each, all on different ports. Returns the references to them.
fn store_sets(world: &mut World, count: usize, listener: &Value) -> Value {
    let references = (0..count).map(|set| {
        let listeners = (0..64).map(|at| {
            let own = json!({"name": format!("l{at}"), "port": 1_000 + 64 * set + at});
            patch::merge(listener, &own).unwrap()
        });
        let spec =
            json!({"parentRef": {"name": "front"}, "listeners": Value::from_iter(listeners)});
        world.store(LISTENER_SET, &format!("s{set}"), json!({"spec": spec}));
        json!({"kind": LISTENER_SET, "name": format!("s{set}")})
    });
    references.collect()
}

fn hostnames(count: usize) -> Value {
    (0..count).map(|at| format!("h{at}.example")).collect()
}

fn paths(count: usize, kind: &str) -> Value {
    let path = |at| json!({"path": {"type": kind, "value": format!("/{at}")}});
    (0..count).map(path).collect()
}

/// Adds a route of another namespace, which must be served.
fn check_neighbour(world: &mut World) {
    world.route(HTTP_ROUTE, "other/r", "{}");
    assert_eq!(world.verdict(HTTP_ROUTE, "other/r"), "");
    assert!(!world.rule("route/HTTPRoute/other/r/0").is_metered);
}

fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib = line.unwrap().split_whitespace().nth(1).unwrap();
    kib.parse::<usize>().unwrap() << 10
}

#[test]
fn secret_and_authorities_are_not_copied_for_each_reference() {
    let mut world = tenants_world();
    world.certify("tls");
    let pem = format!("{}{ROOT}", "a remark\n".repeat(100_000));
    world.store("ConfigMap", "ca", json!({"data": {"ca.crt": pem}}));
    let tls = json!({"certificateRefs": vec![json!({"name": "tls"}); 64]});
    store_sets(&mut world, 2, &json!({"protocol": "HTTPS", "tls": tls}));
    check_neighbour(&mut world);
    let certificates = &world.site("1000/").unwrap().certificates;
    assert_eq!(*certificates, ["certificate/shop/tls"]);

    let before = resident_bytes();
    let validation = json!({"caCertificateRefs": vec![json!({"name": "ca"}); 16]});
    let more = json!({
        "allowedListeners": {"namespaces": {"from": "Same"}},
        "tls": {"frontend": {"default": {"validation": validation}}},
    });
    world.gateway(
        "[{name: http, port: 80, protocol: HTTP}]",
        &more.to_string(),
    );
    let status = world.status(LISTENER_SET, "s0");
    assert_eq!(remarks(&status), "Programmed!OverBudget");
    assert!(world.site("1000/").is_none() && world.site("80/").is_some());
    // The copies would take 1.7 GiB.
    assert!(resident_bytes() < before + (512 << 20));
}

#[test]
fn route_pays_for_each_listener_host_and_match() {
    let mut world = tenants_world();
    let sets = store_sets(&mut world, 8, &json!({"protocol": "HTTP"}));
    let rules = vec![json!({"matches": paths(64, "Exact")}); 2];
    let spec = json!({"parentRefs": sets, "hostnames": hostnames(16), "rules": rules});
    world.store(HTTP_ROUTE, "r", json!({"spec": spec}));
    check_neighbour(&mut world);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), OVER_BUDGET);
    assert!(world.item(ROUTE).is_none());

    world.put("Namespace", "/shop", json!({}));
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "");
    assert_eq!(world.rule(ROUTE).attachments.len(), 8 * 64);
}

#[test]
fn full_budget_takes_little_more_of_a_proxy() {
    let mut world = tenants_world();
    let sets = store_sets(&mut world, 1, &json!({"protocol": "HTTP"}));
    for number in 0..8 {
        let names = Value::from_iter((0..4).map(|at| format!("{at}.{number}.example")));
        let rule = json!({"matches": paths(32, "Exact")});
        let spec = json!({"parentRefs": sets, "hostnames": names, "rules": [rule]});
        world.store(HTTP_ROUTE, &format!("r{number}"), json!({"spec": spec}));
    }
    check_neighbour(&mut world);
    let verdicts = ["r6", "r7"].map(|name| world.verdict(HTTP_ROUTE, name));
    assert_eq!(verdicts, ["", OVER_BUDGET]);
    assert!(world.rule("route/HTTPRoute/shop/r0/0").is_metered);
    let update = Update {
        items: (world.plan.items.values().map(|item| Item::clone(item))).collect(),
        ..Update::default()
    };
    let (before, mut table) = (resident_bytes(), fairlead_routing::Table::default());
    table.apply(&update);
    let grown = resident_bytes().saturating_sub(before);
    println!("the table takes {} KiB", grown >> 10);
    assert!(grown < 64 << 20);
}

#[test]
fn patterns_beyond_the_budget_are_not_even_compiled() {
    let mut world = tenants_world();
    let field = |at| json!({"type": "RegularExpression", "name": format!("h{at}"), "value": "("});
    let matches = vec![json!({"headers": Value::from_iter((0..16).map(field))}); 64];
    let spec = json!({"parentRefs": [{"name": "front"}], "rules": [{"matches": matches}]});
    world.store(HTTP_ROUTE, "r", json!({"spec": spec}));
    check_neighbour(&mut world);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), OVER_BUDGET);
    assert_eq!(world.plan.notices.len(), 1);

    world.put("Namespace", "/shop", json!({}));
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "Accepted!UnsupportedValue");
    assert!(world.plan.notices.is_empty());
}

#[test]
fn each_upstream_pays_for_its_authorities_and_its_endpoints() {
    let mut world = tenants_world();
    let ports =
        Value::from_iter((1..=64).map(|port| json!({"name": format!("p{port}"), "port": port})));
    world.store("Service", "web", json!({"spec": {"ports": ports}}));
    let rule = |port| json!({"backendRefs": [{"name": "web", "port": port}]});
    let rules = json!({"rules": Value::from_iter((1..=64).map(rule))});
    world.route(HTTP_ROUTE, "r", &rules.to_string());
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "");

    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "endpoints": vec![json!({"addresses": ["10.0.0.1"]}); 1_000],
    });
    world.put("EndpointSlice", "a", slice.clone());
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "");
    world.put("EndpointSlice", "b", slice);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), OVER_BUDGET);
    world.put("EndpointSlice", "b", Value::Null);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "");

    let pem = format!("{}{ROOT}", "a remark\n".repeat(50_000));
    world.store("ConfigMap", "ca", json!({"data": {"ca.crt": pem}}));
    let policy = "{targetRefs: [{group: '', kind: Service, name: web}], \
        validation: {hostname: web.example, caCertificateRefs: [{name: ca}]}}";
    world.spec(POLICY, "p", policy);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), OVER_BUDGET);
    assert!(world.plan.upstreams.is_empty());
}

#[test]
fn tenants_selector_of_namespaces_must_be_short() {
    let mut world = tenants_world();
    for (values, expected) in [(31, "True"), (32, "False")] {
        let term = json!({"key": "team", "operator": "In", "values": vec!["a"; values]});
        let namespaces = json!({"from": "Selector", "selector": {"matchExpressions": [term]}});
        let listener = json!({"name": "a", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": namespaces}});
        world.gateway(&json!([listener]).to_string(), "{}");
        assert_eq!(world.listener(0)["conditions"][0]["status"], expected);
    }
}
