mod budget;
mod external_auth;

use fairlead_api::{
    decode::yaml_value,
    kinds,
    network::{INGRESS_SERVICE_LABEL, PROXY_PORTS, VPC_LABEL},
    patch,
};
use fairlead_objects::{Object, Serialized, Table};
use fairlead_pki::{Authority, Subject, Usage};
use fairlead_proto_node::Protocol;
use fairlead_proto_proxy::{Route, Site, Upstream, item, r#match::Path};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::*;
use crate::{
    Compiler, Plan,
    authorities::tests::{ROOT, VERSION_1},
};

const ROUTE: &str = "route/HTTPRoute/shop/r/0";

/// A cluster with the Gateway shop/front, and the Service `web` in the namespaces `shop`, `other` and `tenant`.
#[derive(Default)]
struct World {
    cache: Cache,
    compiler: Compiler,
    plan: Plan,
}

fn yaml(text: &str) -> Value {
    yaml_value(text.as_bytes()).unwrap()
}

/// `name` is `NAME` in the namespace `shop`, `NAMESPACE/NAME`, or `/NAME` outside of namespaces.
fn named(name: &str) -> ObjectName {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    ObjectName::new(namespace, name)
}

fn set<K: Object>(table: &mut Table<K>, name: ObjectName, object: Option<Value>) {
    let object = object.map(|object| Arc::new(serde_json::from_value(object).unwrap()));
    table.set(name, object);
}

/// The conditions that do not say "all is well", as `TYPE=REASON`.
fn remarks(entry: &Value) -> String {
    let conditions = entry["conditions"].as_array().unwrap().iter();
    let remarks =
        conditions.filter(|own| own["reason"] != own["type"] && own["reason"] != "NoConflicts");
    let remarks = remarks.map(|own| {
        let sign = if own["status"] == "True" { "=" } else { "!" };
        format!(
            "{}{sign}{}",
            own["type"].as_str().unwrap(),
            own["reason"].as_str().unwrap()
        )
    });
    Vec::from_iter(remarks).join(" ")
}

impl World {
    fn new(listeners: &str) -> Self {
        let mut world = Self::default();
        world.spec(CLASS, "/fairlead", "{controllerName: fairlead.io/proxy}");
        world.put(
            "Node",
            "/a",
            json!({"metadata": {"annotations": {PROXY_PORTS: "1025"}}}),
        );
        for (namespace, labels) in [
            ("shop", json!({})),
            ("other", json!({"team": "a"})),
            ("tenant", json!({VPC_LABEL: "blue"})),
        ] {
            world.put(
                "Namespace",
                &format!("/{namespace}"),
                json!({"metadata": {"labels": labels}}),
            );
            let ports = "{ports: [{name: http, port: 80}, {name: h2, port: 81, appProtocol: kubernetes.io/h2c}, \
                {name: tls, port: 443, appProtocol: https}, {name: dns, port: 53, protocol: UDP}]}";
            world.spec("Service", &format!("{namespace}/web"), ports);
        }
        world.give_address(json!({}));
        world.gateway(listeners, "{}");
        world
    }

    fn http() -> Self {
        Self::new(
            "[{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]",
        )
    }

    fn gateway(&mut self, listeners: &str, more: &str) {
        let spec = json!({"gatewayClassName": "fairlead", "listeners": yaml(listeners)});
        self.put(
            GATEWAY,
            "front",
            json!({"spec": patch::merge(&spec, &yaml(more)).unwrap()}),
        );
    }

    fn give_address(&mut self, change: Value) {
        let owner = json!({"apiVersion": "v1", "kind": "Gateway", "name": "front", "uid": "u", "controller": true});
        let service = json!({
            "metadata": {"labels": {INGRESS_SERVICE_LABEL: "true"}, "ownerReferences": [owner]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
        });
        self.put(
            "Service",
            "gateway-front",
            patch::merge(&service, &change).unwrap(),
        );
    }

    /// Makes a Secret with a new certificate, and a ConfigMap of the same name with its authority.
    fn certify(&mut self, name: &str) {
        let authority = Authority::generate("test").unwrap();
        let subject = Subject {
            common_name: "shop",
            ..Subject::default()
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let [chain, key] =
            [leaf.certificate_pem, leaf.key_pem].map(|pem| ByteString(pem.into_bytes()));
        self.put(
            "Secret",
            name,
            json!({"data": {"tls.crt": chain, "tls.key": key}}),
        );
        self.put(
            "ConfigMap",
            name,
            json!({"data": {"ca.crt": authority.certificate_pem()}}),
        );
    }

    /// A route to shop/web:80 on shop/front, with a merge patch for its spec.
    fn route(&mut self, kind: &str, name: &str, change: &str) {
        let spec = yaml(
            "{parentRefs: [{name: front, namespace: shop}], rules: [{backendRefs: [{name: web, port: 80}]}]}",
        );
        self.put(
            kind,
            name,
            json!({"spec": patch::merge(&spec, &yaml(change)).unwrap()}),
        );
    }

    fn spec(&mut self, kind: &str, name: &str, spec: &str) {
        self.put(kind, name, json!({"spec": yaml(spec)}));
    }

    /// Null deletes. After each change, the plan must be the one that a new compiler makes.
    fn put(&mut self, kind: &str, name: &str, object: Value) {
        self.store(kind, name, object);
        self.plan = self.compiler.update(&self.cache).clone();
        assert_eq!(self.plan, *Compiler::default().update(&self.cache));
    }

    fn store(&mut self, kind: &str, name: &str, object: Value) {
        let (name, cache) = (named(name), &mut self.cache);
        let metadata = json!({"metadata": {"namespace": name.namespace(), "name": name.name, "generation": 7}});
        let object = (!object.is_null()).then(|| patch::merge(&object, &metadata).unwrap());
        match kind {
            CLASS => set(&mut cache.gateway_classes, name, object),
            GATEWAY => set(&mut cache.gateways, name, object),
            LISTENER_SET => set(&mut cache.listener_sets, name, object),
            POLICY => set(&mut cache.backend_tls_policies, name, object),
            HTTP_ROUTE => set(&mut cache.http_routes, name, object),
            GRPC_ROUTE => set(&mut cache.grpc_routes, name, object),
            TLS_ROUTE => set(&mut cache.tls_routes, name, object),
            TCP_ROUTE => set(&mut cache.tcp_routes, name, object),
            UDP_ROUTE => set(&mut cache.udp_routes, name, object),
            "ReferenceGrant" => set(&mut cache.reference_grants, name, object),
            "Namespace" => set(&mut cache.namespaces, name, object),
            "EndpointSlice" => set(&mut cache.endpoint_slices, name, object),
            "Node" => set(&mut cache.nodes, name, object),
            "Service" => set(&mut cache.services, name, object),
            _ => {
                let resource = if kind == "Secret" {
                    &kinds::SECRET
                } else {
                    &kinds::CONFIG_MAP
                };
                let json = object.map(|object| Arc::new(Serialized(object.to_string().into())));
                cache.others.set(&name.key(resource), json);
            }
        }
    }

    fn status(&self, kind: &'static str, name: &str) -> Value {
        let status = self.plan.statuses.get(&Source {
            kind,
            name: named(name),
        });
        status.map_or(Value::Null, |status| Value::clone(status))
    }

    fn verdict(&self, kind: &'static str, name: &str) -> String {
        remarks(&self.status(kind, name)["parents"][0])
    }

    fn listener(&self, index: usize) -> Value {
        self.status(GATEWAY, "front")["listeners"][index].take()
    }

    fn item(&self, key: &str) -> Option<&item::Value> {
        self.plan.items.get(key)?.value.as_ref()
    }

    fn rule(&self, key: &str) -> &Route {
        let Some(item::Value::Route(route)) = self.item(key) else {
            panic!("{key} is missing")
        };
        route
    }

    fn site(&self, end: &str) -> Option<&Site> {
        match self.item(&format!("site/Gateway/shop/front/{end}"))? {
            item::Value::Site(site) => Some(site),
            _ => None,
        }
    }

    /// That of the route's first target.
    fn upstream(&self, route: &str) -> Option<&Upstream> {
        match self.item(&self.rule(route).targets[0].upstream)? {
            item::Value::Upstream(upstream) => Some(upstream),
            _ => None,
        }
    }

    fn port(&self, protocol: Protocol, port: u16) -> &PortUse {
        &self.plan.ingress_services[&IngressServiceName::Gateway(named("front"))].ports
            [&(protocol, port)]
    }
}

#[test]
fn class_lists_its_features_in_order() {
    let mut world = World::http();
    let status = world.status(CLASS, "/fairlead");
    assert_eq!(remarks(&status), "");
    assert_eq!(status["conditions"][0]["observedGeneration"], 7);
    assert!(class::FEATURES.is_sorted() && class::FEATURES.len() <= 64);
    world.spec(
        CLASS,
        "/fairlead",
        "{controllerName: fairlead.io/proxy, parametersRef: {name: x}}",
    );
    assert_eq!(
        remarks(&world.status(CLASS, "/fairlead")),
        "Accepted!InvalidParameters"
    );
    assert!(world.plan.ingress_services.is_empty());
}

#[test]
fn objects_of_another_controller_are_left_alone() {
    let mut world = World::http();
    world.route(HTTP_ROUTE, "r", "{}");
    world.spec(CLASS, "/fairlead", "{controllerName: example.com/other}");
    assert_eq!(world.plan, Plan::default());
}

#[test]
fn route_keeps_the_entries_of_other_controllers() {
    let mut world = World::http();
    let foreign = json!({"controllerName": "example.com/other"});
    let status = json!({"parents": [{"controllerName": "fairlead.io/proxy"}, foreign]});
    world.put(
        HTTP_ROUTE,
        "r",
        json!({"spec": {"parentRefs": [{"name": "front"}]}, "status": status}),
    );
    let parents = world.status(HTTP_ROUTE, "r")["parents"].take();
    assert_eq!(
        parents[0]["parentRef"],
        yaml("{group: gateway.networking.k8s.io, kind: Gateway, name: front}")
    );
    assert_eq!(parents[1], foreign);
    world.put(GATEWAY, "front", Value::Null);
    assert_eq!(world.status(HTTP_ROUTE, "r"), json!({"parents": [foreign]}));
}

#[test]
fn gateway_says_why_it_does_not_serve() {
    let http = "[{name: http, port: 80, protocol: HTTP}]";
    for (more, expected) in [
        ("{}", ""),
        ("{addresses: [{type: IPAddress}]}", ""),
        ("{addresses: [{value: 192.0.2.1}]}", ""),
        (
            "{addresses: [{value: 192.0.2.2}]}",
            "Programmed!AddressNotUsable",
        ),
        (
            "{addresses: [{value: 192.0.2.1}, {value: 192.0.2.2}]}",
            "Programmed!AddressNotUsable",
        ),
        (
            "{addresses: [{type: Hostname, value: a.test}]}",
            "Accepted!UnsupportedAddress Programmed!Invalid",
        ),
        (
            "{infrastructure: {parametersRef: {name: x}}}",
            "Accepted!InvalidParameters Programmed!Invalid",
        ),
        ("{defaultScope: All}", "Accepted!Invalid Programmed!Invalid"),
        ("{future: 1}", "Accepted!Invalid Programmed!Invalid"),
        (
            "{listeners: [{name: a, port: 1, protocol: SCTP}]}",
            "Accepted!ListenersNotValid Programmed!Invalid",
        ),
        (
            "{listeners: [{name: a, port: 1, protocol: SCTP}, {name: b, port: 1, protocol: HTTP}]}",
            "Accepted=ListenersNotValid",
        ),
        (
            "{tls: {backend: {clientCertificateRef: {name: x}}}}",
            "ResolvedRefs!InvalidClientCertificateRef",
        ),
    ] {
        let mut world = World::new(http);
        world.gateway(http, more);
        assert_eq!(remarks(&world.status(GATEWAY, "front")), expected, "{more}");
        assert_eq!(
            world.plan.ingress_services.is_empty(),
            expected.contains("Accepted!"),
            "{more}"
        );
    }
}

#[test]
fn gateway_is_programmed_once_a_proxy_listens() {
    let mut world = World::http();
    let port = |target: u16| json!({"spec": {"ports": [{"name": "proxy-80", "port": 80, "targetPort": target}]}});
    for (service, expected) in [
        (
            json!({"status": null}),
            ["Programmed!AddressNotAssigned", "Programmed!Pending"],
        ),
        (port(1026), ["Programmed!Pending", "Programmed!Pending"]),
        (port(1025), ["", ""]),
        (
            json!({"spec": {"ports": [{"name": "proxy-81", "port": 81, "targetPort": 1025}]}}),
            ["Programmed!Pending", "Programmed!Pending"],
        ),
    ] {
        world.give_address(service);
        assert_eq!(
            [
                remarks(&world.status(GATEWAY, "front")),
                remarks(&world.listener(0))
            ],
            expected
        );
    }
    assert_eq!(
        world.status(GATEWAY, "front")["addresses"],
        yaml("[{type: IPAddress, value: 192.0.2.1}]")
    );
}

#[test]
fn listener_serves_only_if_it_is_valid() {
    let (invalid, frontend) = (
        "Programmed!Invalid",
        "Accepted!NoValidCACertificate ResolvedRefs!",
    );
    let mut world = World::http();
    world.certify("tls");
    world.certify("other/tls");
    let https =
        yaml("{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}");
    for (change, authority, expected) in [
        ("{}", "{name: tls}", String::new()),
        (
            "{}",
            "{name: x}",
            format!("{frontend}InvalidCACertificateRef {invalid}"),
        ),
        (
            "{}",
            "{name: web, kind: Service}",
            format!("{frontend}InvalidCACertificateKind {invalid}"),
        ),
        (
            "{}",
            "{name: tls, namespace: other}",
            format!("{frontend}RefNotPermitted {invalid}"),
        ),
        ("{protocol: HTTP}", "{name: x}", String::new()),
        (
            "{tls: {certificateRefs: [{name: x}]}}",
            "{name: tls}",
            format!("ResolvedRefs!InvalidCertificateRef {invalid}"),
        ),
        (
            "{tls: {certificateRefs: [{name: x}, {name: tls}]}}",
            "{name: tls}",
            "ResolvedRefs!InvalidCertificateRef".to_owned(),
        ),
        (
            "{tls: {certificateRefs: [{name: tls, namespace: other}]}}",
            "{name: tls}",
            format!("ResolvedRefs!RefNotPermitted {invalid}"),
        ),
        (
            "{tls: {options: {a: b}}}",
            "{name: tls}",
            format!("Accepted!UnsupportedValue {invalid}"),
        ),
        (
            "{future: 1}",
            "{name: tls}",
            format!("Accepted!UnsupportedValue {invalid}"),
        ),
        (
            "{allowedRoutes: {kinds: [{kind: TCPRoute}]}}",
            "{name: tls}",
            format!("ResolvedRefs!InvalidRouteKinds {invalid}"),
        ),
        (
            "{allowedRoutes: {kinds: [{kind: TCPRoute}, {kind: HTTPRoute}]}}",
            "{name: tls}",
            "ResolvedRefs!InvalidRouteKinds".to_owned(),
        ),
    ] {
        let listeners = json!([patch::merge(&https, &yaml(change)).unwrap(), {"name": "b", "port": 80, "protocol": "HTTP"}]);
        let validation = json!({"caCertificateRefs": [yaml(authority)]});
        let more = json!({"tls": {"frontend": {"default": {"validation": validation}}}});
        world.gateway(&listeners.to_string(), &more.to_string());
        assert_eq!(
            remarks(&world.listener(0)),
            expected,
            "{change} {authority}"
        );
        let is_served = !expected.contains(invalid);
        assert_eq!(
            world.site("443/").is_some(),
            is_served,
            "{change} {authority}"
        );
        assert_eq!(
            matches!(world.port(Protocol::Tcp, 443), PortUse::Proxy(_)),
            is_served
        );
    }
}

#[test]
fn revocation_list_binds_only_the_authorities_beside_it() {
    let mut world = World::http();
    world.certify("tls");
    let validation = "{caCertificateRefs: [{name: tls}, {name: ca}]}";
    world.gateway(
        "[{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]",
        &json!({"tls": {"frontend": {"default": {"validation": yaml(validation)}}}}).to_string(),
    );
    let asked = |world: &World| world.site("443/").unwrap().client_authentication.clone();
    for object in [
        json!({"data": {"ca.crt": ROOT, "ca.crl": VERSION_1}}),
        json!({"data": {"ca.crt": ROOT}, "binaryData": {"ca.crl": ByteString(VERSION_1.into())}}),
    ] {
        world.put("ConfigMap", "ca", object);
        assert_eq!(remarks(&world.listener(0)), "");
        let revocations = asked(&world).unwrap().revocations.unwrap();
        assert_eq!(
            revocations.authorities,
            [revocations.lists[0].issuer.clone()]
        );
    }
    let broken = json!({"data": {"ca.crt": ROOT, "ca.crl": "<html>"}});
    world.put("ConfigMap", "ca", broken);
    assert_eq!(
        remarks(&world.listener(0)),
        "ResolvedRefs!InvalidCACertificateRef"
    );
    assert!(!asked(&world).unwrap().authorities_pem.contains(ROOT));

    world.put("ConfigMap", "ca", json!({"data": {"ca.crl": VERSION_1}}));
    assert!(world.site("443/").is_none(), "the list would be ignored");
    let status = world.listener(0).to_string();
    assert!(status.contains("beside its authority's ca.crt"), "{status}");
}

#[test]
fn gateway_without_a_usable_authority_serves_nothing_and_keeps_its_address() {
    let mut world = World::http();
    world.certify("tls");
    let broken = json!({"data": {"ca.crt": ROOT, "ca.crl": "<html>"}});
    world.put("ConfigMap", "ca", broken);
    world.gateway(
        "[{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]",
        "{tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca}]}}}}}",
    );
    world.route(HTTP_ROUTE, "r", "{}");
    assert_eq!(
        remarks(&world.status(GATEWAY, "front")),
        "Accepted!ListenersNotValid Programmed!Invalid ResolvedRefs!ListenersNotResolved"
    );
    assert!(world.site("443/").is_none());
    let port = world.port(Protocol::Tcp, 443);
    assert!(matches!(port, PortUse::Direct(backends) if backends.is_empty()));
}

#[test]
fn renewed_certificate_changes_only_its_own_item() {
    let mut world = World::new(
        "[{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]",
    );
    world.certify("tls");
    world.route(HTTP_ROUTE, "r", "{}");
    let before = world.plan.clone();
    world.certify("tls");
    assert_eq!(before.items.diff(&world.plan.items).count(), 1);
    assert_eq!(
        world.site("443/").unwrap().certificates,
        ["certificate/shop/tls"]
    );
}

#[test]
fn earlier_owner_wins_a_conflict_and_peers_both_lose() {
    let conflict =
        |reason: &str| format!("Accepted!{reason} Conflicted={reason} Programmed!{reason}");
    let own = "[{name: a, port: 80, protocol: HTTP, hostname: a.test}, {name: udp, port: 80, protocol: UDP}, \
        {name: b, port: 81, protocol: HTTP}, {name: c, port: 81, protocol: TCP}]";
    let mut world = World::new(own);
    let verdicts = [0, 1, 2, 3].map(|index| remarks(&world.listener(index)));
    assert_eq!(
        verdicts,
        [
            String::new(),
            String::new(),
            conflict("ProtocolConflict"),
            conflict("ProtocolConflict")
        ]
    );
    let young = "{parentRef: {name: front}, listeners: [{name: a, port: 80, protocol: HTTP, hostname: b.test}]}";
    let metadata = json!({"creationTimestamp": "2026-01-01T00:00:00Z"});
    world.put(
        LISTENER_SET,
        "a",
        json!({"metadata": metadata, "spec": yaml(young)}),
    );
    assert_eq!(
        remarks(&world.status(LISTENER_SET, "a")),
        "Accepted!NotAllowed Programmed!NotAllowed"
    );
    world.gateway(own, "{allowedListeners: {namespaces: {from: Same}}}");
    assert_eq!(remarks(&world.status(LISTENER_SET, "a")), "");
    let old = "{parentRef: {name: front}, listeners: [{name: a, port: 80, protocol: HTTP, hostname: a.test}, \
        {name: b, port: 80, protocol: TCP}, {name: c, port: 80, protocol: HTTP, hostname: b.test}]}";
    world.spec(LISTENER_SET, "b", old);
    let status = world.status(LISTENER_SET, "b");
    let verdicts = [0, 1, 2].map(|index: usize| remarks(&status["listeners"][index]));
    assert_eq!(
        verdicts,
        [
            conflict("HostnameConflict"),
            conflict("ProtocolConflict"),
            String::new()
        ]
    );
    assert_eq!(
        remarks(&world.status(LISTENER_SET, "a")),
        "Accepted!ListenersNotValid Programmed!ListenersNotValid"
    );
    assert_eq!(world.status(GATEWAY, "front")["attachedListenerSets"], 1);

    world.route(
        HTTP_ROUTE,
        "r",
        "{parentRefs: [{name: b, kind: ListenerSet, sectionName: c}]}",
    );
    assert_eq!(
        world.rule(ROUTE).attachments[0].site,
        "site/Gateway/shop/front/80/b.test"
    );
    world.spec(LISTENER_SET, "b", "{parentRef: {name: elsewhere}}");
    assert!(world.item(ROUTE).is_none() && world.status(LISTENER_SET, "b").is_null());
}

#[test]
fn tls_listeners_overlap_if_they_share_a_port_and_a_host() {
    for (protocol, hostnames, last_port, expected) in [
        ("TLS", ["a.test", "b.test", "c.test"], 443, [false; 3]),
        (
            "TLS",
            ["a.b.test", "a.example", "*.test"],
            443,
            [true, false, true],
        ),
        (
            "TLS",
            ["*.a.test", "test", "*.test"],
            443,
            [true, false, true],
        ),
        ("TLS", ["a.test", "b.test", ""], 443, [true; 3]),
        ("TLS", ["a.test", "b.test", ""], 444, [false; 3]),
        ("TLS", ["a.test", "a.test", ""], 443, [false; 3]),
        ("HTTP", ["a.test", "b.test", ""], 443, [false; 3]),
    ] {
        let listeners = [0, 1, 2].map(|index: usize| {
            let (name, hostname) = (format!("l{index}"), hostnames[index]);
            let port = if index == 2 { last_port } else { 443 };
            let tls = json!({"mode": "Passthrough"});
            json!({"name": name, "port": port, "protocol": protocol, "hostname": hostname, "tls": tls})
        });
        let world = World::new(&json!(listeners).to_string());
        let remark = "OverlappingTLSConfig=OverlappingHostnames";
        let found = [0, 1, 2].map(|index| remarks(&world.listener(index)).contains(remark));
        assert_eq!(found, expected, "{protocol} {hostnames:?} {last_port}");
    }
}

#[test]
fn route_attaches_by_name_port_namespace_and_host() {
    let mut world = World::new(
        "[{name: a, port: 80, protocol: HTTP, hostname: '*.shop.test'}, \
          {name: b, port: 81, protocol: HTTP, hostname: b.test, \
           allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: a}}}}}]",
    );
    for (kind, name, change, expected, counts) in [
        (HTTP_ROUTE, "r", "{}", "", [1, 0]),
        (GRPC_ROUTE, "other/r", "{}", "", [0, 1]),
        (HTTP_ROUTE, "r", "{hostnames: [x.y.shop.test]}", "", [1, 0]),
        (HTTP_ROUTE, "r", "{hostnames: ['*.test']}", "", [1, 0]),
        (
            HTTP_ROUTE,
            "r",
            "{hostnames: [shop.test, b.test]}",
            "Accepted!NoMatchingListenerHostname",
            [0, 0],
        ),
        (
            HTTP_ROUTE,
            "r",
            "{parentRefs: [{name: front, sectionName: a, port: 81}]}",
            "Accepted!NoMatchingParent",
            [0, 0],
        ),
        (
            HTTP_ROUTE,
            "r",
            "{parentRefs: [{name: front, port: 81}]}",
            "Accepted!NotAllowedByListeners",
            [0, 0],
        ),
        (
            HTTP_ROUTE,
            "tenant/r",
            "{}",
            "Accepted!NotAllowedByListeners",
            [0, 0],
        ),
        (
            TLS_ROUTE,
            "r",
            "{}",
            "Accepted!NotAllowedByListeners",
            [0, 0],
        ),
    ] {
        world.route(kind, name, change);
        assert_eq!(world.verdict(kind, name), expected, "{name} {change}");
        assert_eq!(
            [0, 1].map(|index| world.listener(index)["attachedRoutes"].take()),
            counts.map(|count: u32| json!(count))
        );
        assert_eq!(world.plan.upstreams.is_empty(), !expected.is_empty());
        world.put(kind, name, Value::Null);
    }
}

#[test]
fn unattached_route_is_told_what_to_check() {
    let mut world = World::new("[{name: http, port: 80, protocol: HTTP}]");
    let set = "{parentRef: {name: front}, listeners: [{name: a, port: 81, protocol: HTTP}]}";
    world.spec(LISTENER_SET, "more", set);
    for (kind, name, change, advice) in [
        (TCP_ROUTE, "r", "{}", "protocol"),
        (HTTP_ROUTE, "other/r", "{}", "allowedRoutes.namespaces"),
        (
            HTTP_ROUTE,
            "r",
            "{parentRefs: [{kind: ListenerSet, name: more}]}",
            "the parent is not accepted",
        ),
    ] {
        world.route(kind, name, change);
        let status = world.status(kind, name).to_string();
        assert!(status.contains(advice), "{status}");
    }
}

#[test]
fn backend_needs_a_grant_and_the_routes_vpc() {
    let mut world = World::http();
    let grant = "{from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}], \
        to: [{group: '', kind: Service, name: web}]}";
    world.spec("ReferenceGrant", "tenant/g", grant);
    world.spec("ReferenceGrant", "other/g", grant);
    for (backend, expected) in [
        ("{name: web, port: 82}", "ResolvedRefs!BackendNotFound"),
        ("{name: web, port: 443}", "ResolvedRefs!UnsupportedProtocol"),
        (
            "{name: web, port: 80, group: example.com}",
            "ResolvedRefs!InvalidKind",
        ),
        (
            "{name: db, port: 80, namespace: other}",
            "ResolvedRefs!RefNotPermitted",
        ),
        (
            "{name: web, port: 80, namespace: tenant}",
            "ResolvedRefs!RefNotPermitted",
        ),
        ("{name: web, port: 81, namespace: other}", ""),
    ] {
        world.route(
            HTTP_ROUTE,
            "r",
            &format!("{{rules: [{{backendRefs: [{backend}]}}]}}"),
        );
        assert_eq!(world.verdict(HTTP_ROUTE, "r"), expected, "{backend}");
        assert_eq!(
            world.upstream(ROUTE).is_some(),
            expected.is_empty(),
            "{backend}"
        );
    }
    assert!(world.upstream(ROUTE).unwrap().http2);
    world.put("ReferenceGrant", "other/g", Value::Null);
    assert_eq!(world.upstream(ROUTE), None);
}

#[test]
fn unsupported_part_is_named_and_guards_fail_closed() {
    let mut world = World::http();
    for (rule, named, status) in [
        (
            "{sessionPersistence: {}}",
            "spec.rules[0].sessionPersistence",
            None,
        ),
        (
            "{matches: [{path: {type: RegularExpression, value: '('}}]}",
            "spec.rules[0].matches[0].path",
            None,
        ),
        (
            "{filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Host]}}]}",
            "Host",
            None,
        ),
        (
            "{filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: '/a b'}}}]}",
            "replaceFullPath",
            None,
        ),
        (
            "{filters: [{type: RequestRedirect, requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: '/a b'}}}]}",
            "replacePrefixMatch",
            None,
        ),
        (
            "{filters: [{type: ExternalAuth, externalAuth: {backendRef: {name: web, port: 80}}}]}",
            "ExternalAuth",
            Some(500),
        ),
        (
            "{backendRefs: [{name: web, port: 80, filters: [{type: ExtensionRef}]}]}",
            "ExtensionRef",
            Some(500),
        ),
    ] {
        world.route(HTTP_ROUTE, "r", &format!("{{rules: [{rule}, {{}}]}}"));
        assert_eq!(world.verdict(HTTP_ROUTE, "r"), "Accepted!UnsupportedValue");
        assert!(
            world.status(HTTP_ROUTE, "r").to_string().contains(named),
            "{rule}"
        );
        assert_eq!(world.item(ROUTE).map(|_| world.rule(ROUTE).status), status);
        assert!(
            world.item("route/HTTPRoute/shop/r/1").is_none() && world.plan.upstreams.is_empty()
        );
    }
}

#[test]
fn filters_and_limits_reach_the_proxy() {
    let mut world = World::http();
    let rule = "{name: cart, timeouts: {request: 1m500ms}, retry: {codes: [503]}, backendRefs: [{name: web, port: 80, weight: 0}], \
        filters: [{type: RequestMirror, requestMirror: {backendRef: {name: web, port: 81}, percent: 20}}, \
                  {type: RequestMirror, requestMirror: {backendRef: {name: gone, port: 80}}}, \
                  {type: URLRewrite, urlRewrite: {hostname: a.test}}]}";
    world.route(HTTP_ROUTE, "r", &format!("{{rules: [{rule}]}}"));
    assert_eq!(
        world.verdict(HTTP_ROUTE, "r"),
        "ResolvedRefs!BackendNotFound"
    );
    let (route, filters) = (
        world.rule(ROUTE),
        world.rule(ROUTE).filters.as_ref().unwrap(),
    );
    let mirrors = Vec::from_iter(
        filters
            .mirrors
            .iter()
            .map(|own| (own.numerator, own.denominator)),
    );
    assert_eq!(mirrors, [(20, 100)]);
    assert_eq!(filters.rewrite.as_ref().unwrap().hostname, "a.test");
    assert_eq!(route.origin.as_ref().unwrap().rule, "cart");
    assert_eq!(route.timeouts.as_ref().unwrap().request_ms, 60_500);
    assert_eq!(route.retry.as_ref().unwrap().statuses, [503]);
    assert_eq!(route.targets[0].weight, 0);
}

#[test]
fn grpc_methods_become_paths() {
    let mut world = World::http();
    for (method, expected) in [
        (
            "{service: a.B, method: C}",
            Path::Exact("/a.B/C".to_owned()),
        ),
        ("{service: .a.B}", Path::Prefix("/a.B".to_owned())),
        ("{method: C}", Path::Pattern("/.+/C".to_owned())),
        (
            "{type: RegularExpression, service: '^a|b$'}",
            Path::Pattern("/(?:a|b)/(?:[^/]+)".to_owned()),
        ),
    ] {
        world.route(
            GRPC_ROUTE,
            "r",
            &format!("{{rules: [{{matches: [{{method: {method}}}]}}]}}"),
        );
        let route = world.rule("route/GRPCRoute/shop/r/0");
        assert!(route.grpc);
        assert_eq!(route.matches[0].path, Some(expected));
    }
}

#[test]
fn oldest_direct_route_gets_the_port() {
    let mut world = World::new(
        "[{name: t, port: 53, protocol: TCP, allowedRoutes: {namespaces: {from: All}}}, {name: u, port: 53, protocol: UDP}]",
    );
    let backends = |world: &World, protocol| {
        let PortUse::Direct(backends) = world.port(protocol, 53) else {
            panic!("the port is the proxy's")
        };
        let backends = backends
            .iter()
            .map(|(port, weight)| format!("{}*{weight}", port.port_name));
        Vec::from_iter(backends).join(" ")
    };
    world.route(
        UDP_ROUTE,
        "r",
        "{rules: [{backendRefs: [{name: web, port: 53}]}]}",
    );
    world.route(TCP_ROUTE, "tenant/r", "{}");
    assert_eq!(
        world.verdict(TCP_ROUTE, "tenant/r"),
        "Accepted!NotAllowedByListeners"
    );
    assert_eq!(
        [
            backends(&world, Protocol::Tcp),
            backends(&world, Protocol::Udp)
        ],
        ["", "dns*1"]
    );
    let spec =
        yaml("{parentRefs: [{name: front}], rules: [{backendRefs: [{name: web, port: 443}]}]}");
    world.put(
        TCP_ROUTE,
        "a",
        json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": spec}),
    );
    let weighted = "[{name: web, port: 80, weight: 7}, {name: web, port: 81, weight: 3}, {name: web, port: 443, weight: 0}]";
    world.route(
        TCP_ROUTE,
        "b",
        &format!("{{rules: [{{backendRefs: {weighted}}}]}}"),
    );
    assert_eq!(backends(&world, Protocol::Tcp), "h2*3 http*7");
    assert_eq!(world.listener(0)["attachedRoutes"], 2);
    world.put(TCP_ROUTE, "b", Value::Null);
    assert_eq!(backends(&world, Protocol::Tcp), "tls*1");
    assert!(world.plan.items.is_empty());
}

#[test]
fn policy_for_the_port_wins_and_an_invalid_one_fails_closed() {
    let mut world = World::http();
    let policy = |section: Option<&str>, hostname: &str| {
        json!({"spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": "web", "sectionName": section}],
            "validation": {"hostname": hostname, "caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}]},
        }})
    };
    let verdict = |world: &World, name: &str| remarks(&world.status(POLICY, name)["ancestors"][0]);
    let tls = |world: &World| {
        world
            .upstream(ROUTE)
            .map(|upstream| upstream.tls.clone().unwrap())
    };
    world.put(POLICY, "a", policy(None, "a.test"));
    assert!(world.status(POLICY, "a").is_null());
    world.route(HTTP_ROUTE, "r", "{}");
    assert_eq!(
        verdict(&world, "a"),
        "Accepted!NoValidCACertificate ResolvedRefs!InvalidCACertificateRef"
    );
    assert_eq!(tls(&world), None);
    let unusable = "ResolvedRefs!UnsupportedProtocol";
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), unusable);
    world.certify("ca");
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), "");
    for (name, section, expected, server) in [
        ("b", None, "Accepted!Conflicted", "a"),
        ("c", Some("gone"), "Accepted!TargetNotFound", "a"),
        ("d", Some("http"), "", "d"),
    ] {
        world.put(POLICY, name, policy(section, &format!("{name}.test")));
        assert_eq!(verdict(&world, name), expected);
        assert_eq!(tls(&world).unwrap().server_name, format!("{server}.test"));
    }
    world.put(POLICY, "a", Value::Null);
    assert_eq!(verdict(&world, "b"), "");
    let http = "[{name: http, port: 80, protocol: HTTP}]";
    world.gateway(http, "{tls: {backend: {clientCertificateRef: {name: ca}}}}");
    assert_eq!(
        tls(&world).unwrap().client_certificate,
        "certificate/shop/ca"
    );
    world.put("Secret", "ca", Value::Null);
    assert_eq!(tls(&world), None);
    assert_eq!(world.verdict(HTTP_ROUTE, "r"), unusable);

    world.gateway(
        "[{name: tls, port: 443, protocol: TLS, tls: {mode: Passthrough}}]",
        "{}",
    );
    world.route(TLS_ROUTE, "r", "{}");
    assert_eq!(world.upstream("route/TLSRoute/shop/r/0").unwrap().tls, None);
}

#[test]
fn one_changed_route_compiles_no_other() {
    let mut world = World::http();
    let route = |path: &str| {
        let rule = json!({"matches": [{"path": {"value": path}}], "backendRefs": [{"name": "web", "port": 80}]});
        json!({"spec": {"parentRefs": [{"name": "front"}], "rules": [rule]}})
    };
    for number in 0..100 {
        world.store(HTTP_ROUTE, &format!("r{number}"), route("/"));
    }
    let (mut gateways, mut draft) = (Gateways::default(), Draft::default());
    let rights = Arc::default();
    let mut update = |before: &Cache, now: &Cache, draft: &mut Draft| {
        let work = gateways.read_changes(Changes { before, now }, &rights, draft);
        gateways.update(Changes { before, now }, work, Vec::new(), draft);
    };
    update(&Cache::default(), &world.cache, &mut draft);
    // A route that is compiled again gets its status back.
    draft.plan.statuses.clear();
    let before = world.cache.clone();
    world.store(HTTP_ROUTE, "r1", route("/new"));
    world.store("Secret", "unrelated", json!({}));
    update(&before, &world.cache, &mut draft);
    let names = Vec::from_iter(
        draft
            .plan
            .statuses
            .keys()
            .map(|source| source.name.name.as_str()),
    );
    assert_eq!(names, ["front", "r1"]);
}

#[test]
fn listener_that_awaits_its_certificate_answers_only_challenges() {
    let secure = |host: &str, port: u16| {
        let tls = json!({"certificateRefs": [{"name": "tls"}]});
        json!({"name": format!("p{port}"), "port": port, "protocol": "HTTPS", "hostname": host, "tls": tls})
    };
    let metadata = json!({"annotations": {"net.fairlead.io/acme": "true"}});
    let ordered = |world: &World, namespace: &str| {
        let certificate_requests = world.plan.certificate_requests_of(namespace);
        Vec::from_iter(certificate_requests.flat_map(|(_, it)| it.secrets["tls"].served.clone()))
    };
    let mut world = World::http();
    let spec = json!({
        "gatewayClassName": "fairlead", "listeners": [secure("a.test", 443)],
        "allowedListeners": {"namespaces": {"from": "All"}},
    });
    world.put(GATEWAY, "front", json!({"spec": spec}));
    assert_eq!(*world.port(Protocol::Tcp, 443), PortUse::Direct(Vec::new()));
    world.put(
        GATEWAY,
        "front",
        json!({"metadata": metadata, "spec": spec}),
    );
    assert_eq!(ordered(&world, "shop"), ["a.test"]);
    assert!(matches!(world.port(Protocol::Tcp, 443), PortUse::Proxy(_)));
    assert_eq!(world.site("443/a.test"), None);

    let listeners = [
        secure("a.test", 443),
        secure("a.test", 444),
        secure("b.test", 445),
        secure("*.test", 446),
    ];
    let set = json!({"parentRef": {"name": "front", "namespace": "shop"}, "listeners": listeners});
    world.put(
        LISTENER_SET,
        "other/more",
        json!({"metadata": metadata, "spec": set}),
    );
    assert_eq!(ordered(&world, "other"), ["b.test"]);
    assert!(matches!(world.port(Protocol::Tcp, 445), PortUse::Proxy(_)));

    world.certify("tls");
    assert!(world.site("443/a.test").is_some());
    assert_eq!(ordered(&world, "shop"), ["a.test"]);
    world.put(GATEWAY, "front", Value::Null);
    assert!(world.plan.certificate_requests.is_empty());
}

fn make_tenant(world: &mut World, name: &str, hosts: &str) {
    let metadata = json!({"labels": {"fairlead.io/tenant": "true"}, "annotations": {"fairlead.io/hosts": hosts}});
    world.put("Namespace", name, json!({"metadata": metadata}));
}

#[test]
fn route_gets_only_granted_hosts_of_a_gateway_in_another_namespace() {
    let mut world = World::http();
    world.route(HTTP_ROUTE, "other/r", "{}");
    assert_eq!(world.verdict(HTTP_ROUTE, "other/r"), "");
    make_tenant(&mut world, "/other", "*.other.example");
    let refused = "Accepted!NotAllowedByListeners";
    assert_eq!(world.verdict(HTTP_ROUTE, "other/r"), refused);
    for (route, hostnames, expected) in [
        ("other/r", "[a.other.example]", ""),
        ("other/r", "[a.other.example, shop.example]", refused),
        ("other/r", "['*.example']", refused),
        ("tenant/r", "[a.other.example]", refused),
        ("tenant/r", "[shop.example]", ""),
        ("shop/r", "[a.other.example]", ""),
    ] {
        world.route(HTTP_ROUTE, route, &format!("{{hostnames: {hostnames}}}"));
        assert_eq!(
            world.verdict(HTTP_ROUTE, route),
            expected,
            "{route} {hostnames}"
        );
    }
}

#[test]
fn tenants_wildcard_ends_when_a_host_below_it_goes_to_another() {
    let mut world = World::http();
    make_tenant(&mut world, "/other", "*.apps.example");
    world.route(HTTP_ROUTE, "other/r", "{hostnames: ['*.apps.example']}");
    assert_eq!(world.verdict(HTTP_ROUTE, "other/r"), "");
    make_tenant(&mut world, "/tenant", "pay.apps.example");
    let verdict = world.verdict(HTTP_ROUTE, "other/r");
    assert_eq!(verdict, "Accepted!NotAllowedByListeners");
}

#[test]
fn listener_set_does_not_hold_a_host_that_is_granted_to_another_namespace() {
    let mut world = World::http();
    let listeners = "[{name: http, port: 80, protocol: HTTP}]";
    world.gateway(listeners, "{allowedListeners: {namespaces: {from: All}}}");
    let spec = "{parentRef: {name: front, namespace: shop}, \
        listeners: [{name: a, port: 80, protocol: HTTP, hostname: a.example}]}";
    world.spec(LISTENER_SET, "other/set", spec);
    world.spec(LISTENER_SET, "tenant/set", spec);
    let is_accepted = |world: &World, name: &str| {
        world.status(LISTENER_SET, name)["conditions"][0]["status"] == "True"
    };
    assert!(is_accepted(&world, "other/set") && !is_accepted(&world, "tenant/set"));
    make_tenant(&mut world, "/tenant", "a.example");
    assert!(!is_accepted(&world, "other/set") && is_accepted(&world, "tenant/set"));
}

#[test]
fn route_beyond_its_tenants_budget_says_so_and_returns_when_there_is_capacity() {
    let mut world = World::http();
    make_tenant(&mut world, "/shop", "");
    let matches = json!([{"headers": [{"name": "a", "value": "x".repeat(17 << 20)}]}]);
    for name in ["a", "b"] {
        let spec = json!({"parentRefs": [{"name": "front"}], "rules": [{"matches": matches}]});
        world.store(HTTP_ROUTE, name, json!({"spec": spec}));
    }
    world.route(HTTP_ROUTE, "other/r", "{}");
    let verdicts = ["a", "b", "other/r"].map(|name| world.verdict(HTTP_ROUTE, name));
    assert_eq!(verdicts, ["", "Accepted!OverBudget", ""]);
    assert!(world.item("route/HTTPRoute/shop/b/0").is_none());
    assert_eq!(world.plan.notices.len(), 1);
    world.put(HTTP_ROUTE, "a", Value::Null);
    assert_eq!(world.verdict(HTTP_ROUTE, "b"), "");
    assert!(world.plan.notices.is_empty());
}

#[test]
fn grpc_call_may_be_silent_for_an_hour() {
    let mut world = World::http();
    world.route(GRPC_ROUTE, "r", "{rules: [{}]}");
    let route = format!("{:?}", world.item("route/GRPCRoute/shop/r/0"));
    assert!(route.contains("idle_ms: 3600000"), "{route}");
}
