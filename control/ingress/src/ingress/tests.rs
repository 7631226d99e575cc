//! Requests are followed through the proxy's own routing. Every plan is compared with one that is compiled at once.

mod annotations;
mod class_settings;
mod client_checks;
mod granted_secrets;
mod ingress_routes;
mod middlewares;
mod mistakes;
mod moving_in;
mod new_paths;
mod separation;
mod sign_in;

use std::sync::Arc;

use fairlead_api::{kinds, patch};
use fairlead_objects::{Cache, Object, ObjectName, Serialized, Table};
use fairlead_pki::{Authority, Leaf, Subject, Usage};
use fairlead_proto_proxy::{Route, Site, item};
use fairlead_routing::{Question, explain};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::source;
use crate::{
    Compiler, IngressServiceName, Plan,
    authorities::tests::{ROOT, VERSION_1},
};

const HOST: &str = "shop.example";

/// It starts with the class `ours`, and the Services `web`, `api` and `new` in `shop` and `bank`.
struct World {
    cache: Cache,
    compiler: Compiler,
    clock: u32,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            cache: Cache::default(),
            compiler: Compiler::default(),
            clock: 0,
        };
        world.class("ours", "fairlead.io/proxy");
        for namespace in ["shop", "bank"] {
            for name in ["web", "api", "new"] {
                let spec = json!({"ports": [{"name": "http", "port": 80}]});
                world.service(&format!("{namespace}/{name}"), spec);
            }
        }
        world
    }

    fn class(&mut self, name: &str, controller: &str) {
        let class = json!({"spec": {"controller": controller}});
        put(&mut self.cache.ingress_classes, name, class);
    }

    fn service(&mut self, name: &str, spec: Value) {
        put(&mut self.cache.services, name, json!({"spec": spec}));
    }

    fn settings(&mut self, spec: Value) {
        let settings = json!({"spec": spec});
        put(&mut self.cache.proxy_settings, "default", settings);
    }

    fn secret(&mut self, name: &str, entries: &[(&str, &str)]) {
        let encoded = |text: &str| json!(ByteString(text.into()));
        let data = Value::from_iter(entries.iter().map(|(key, text)| (*key, encoded(text))));
        let json = Serialized(json!({"data": data}).to_string().into());
        let key = named(name).key(&kinds::SECRET);
        self.cache.others.set(&key, Some(Arc::new(json)));
    }

    fn tls_secret(&mut self, name: &str) {
        let leaf = leaf();
        let chain = leaf.certificate_pem.as_str();
        let key = leaf.key_pem.as_str();
        let entries = [("tls.crt", chain), ("tls.key", key), ("ca.crt", chain)];
        self.secret(name, &entries);
    }

    /// Each call makes a younger Ingress. The annotations lack their prefix.
    fn ingress(&mut self, name: &str, annotations: Value, spec: Value) {
        self.clock += 1;
        let (minutes, seconds) = (self.clock / 60, self.clock % 60);
        let annotations = annotations.as_object().unwrap().iter();
        let annotations = annotations
            .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), value.clone()));
        let ingress = json!({
            "metadata": {
                "annotations": Value::from_iter(annotations),
                "creationTimestamp": format!("2026-01-01T00:{minutes:02}:{seconds:02}Z"),
            },
            "spec": patch::merge(&json!({"ingressClassName": "ours"}), &spec).unwrap(),
        });
        put(&mut self.cache.ingresses, name, ingress);
    }

    #[track_caller]
    fn plan(&mut self) -> Plan {
        let plan = self.compiler.update(&self.cache).clone();
        assert_eq!(&plan, Compiler::default().update(&self.cache));
        plan
    }

    /// A status, or each target as `SERVICE WEIGHT PATH`.
    #[track_caller]
    fn ask(&mut self, url: &str, headers: &[(&str, &str)]) -> String {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let question = Question {
            url: url.to_owned(),
            headers: headers.iter().map(owned).collect(),
            client: Some([192, 0, 2, 1].into()),
            ..Question::default()
        };
        let plan = self.plan();
        let account = explain(plan.items.values().map(|item| &**item), &question).unwrap();
        // The plan has no endpoints yet, so a request that reaches its targets gets 503.
        if account.targets.is_empty() || account.status.is_some_and(|status| status != 503) {
            return account.status.unwrap_or(0).to_string();
        }
        let targets = account.targets.iter().map(|target| {
            let port = plan.upstreams.get(&target.upstream.key);
            let service = port.map_or("nobody".to_owned(), |port| port.service.to_string());
            format!("{service} {} {}", target.weight, target.path)
        });
        Vec::from_iter(targets).join(", ")
    }

    #[track_caller]
    fn expect(&mut self, cases: &[(&str, &str)]) {
        for (url, expected) in cases {
            assert_eq!(self.ask(url, &[]), *expected, "{url}");
        }
    }

    /// The reasons of an Ingress's notices.
    #[track_caller]
    fn reasons(&mut self, name: &str) -> Vec<&'static str> {
        let plan = self.plan();
        let notices = plan.notices.get(&source(&named(name)));
        let notices = notices.into_iter().flatten();
        notices.map(|notice| notice.reason).collect()
    }

    /// The message of an Ingress's first notice.
    #[track_caller]
    fn message(&mut self, name: &str) -> String {
        let plan = self.plan();
        let notices = plan.notices.get(&source(&named(name)));
        let first = notices.into_iter().flatten().next();
        first.unwrap().message.clone()
    }

    #[track_caller]
    fn item(&mut self, key: &str) -> item::Value {
        self.plan().items[key].value.clone().unwrap()
    }

    #[track_caller]
    fn route(&mut self, name: &str) -> Route {
        match self.item(&format!("route/Ingress/{name}/0.0")) {
            item::Value::Route(route) => route,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn secure_site(&mut self, host: &str) -> Site {
        match self.item(&format!("site/IngressClass/ours/443/{host}")) {
            item::Value::Site(site) => site,
            other => panic!("{other:?}"),
        }
    }
}

fn named(name: &str) -> ObjectName {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    ObjectName::new(namespace, name)
}

fn put<K: Object>(table: &mut Table<K>, name: &str, mut object: Value) {
    let name = named(name);
    object["metadata"]["name"] = json!(name.name);
    object["metadata"]["namespace"] = json!(name.namespace());
    let object = serde_json::from_value(object).unwrap();
    table.set(name, Some(Arc::new(object)));
}

fn leaf() -> Leaf {
    let subject = Subject {
        common_name: HOST,
        organization: None,
        names: &[HOST.to_owned()],
    };
    let authority = Authority::generate("test").unwrap();
    authority.issue(&subject, Usage::Server).unwrap()
}

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn rule(host: &str, kind: &str, path: &str, service: &str) -> Value {
    let path = json!({"pathType": kind, "path": path, "backend": backend(service)});
    json!({"host": host, "http": {"paths": [path]}})
}

/// A spec with one prefix of `HOST`.
fn prefix(path: &str, service: &str) -> Value {
    json!({"rules": [rule(HOST, "Prefix", path, service)]})
}

fn with_tls(mut spec: Value, secret: &str) -> Value {
    spec["tls"] = json!([{"hosts": [HOST], "secretName": secret}]);
    spec
}

#[test]
fn hosts_and_paths_match_as_kubernetes_defines() {
    let mut world = World::new();
    let rules = [
        rule(HOST, "Prefix", "/a/", "web"),
        rule(HOST, "Exact", "/a/b", "api"),
        rule(HOST, "ImplementationSpecific", "/c", "api"),
        rule(HOST, "Prefix", "/d", "absent"),
        rule("*.example", "Prefix", "/", "api"),
    ];
    let spec = json!({"rules": rules, "defaultBackend": backend("new")});
    world.ingress("shop/a", json!({}), spec);
    world.expect(&[
        ("http://shop.example/a", "shop/web 1 /a"),
        ("https://shop.example/a/b", "shop/api 1 /a/b"),
        ("http://shop.example/a/b/", "shop/web 1 /a/b/"),
        ("http://shop.example/ab", "shop/new 1 /ab"),
        ("http://shop.example/cd", "shop/api 1 /cd"),
        ("http://shop.example/d", "nobody 1 /d"),
        ("http://one.example/", "shop/api 1 /"),
        ("http://two.one.example/", "404"),
    ]);
    assert_eq!(world.reasons("shop/a"), ["BadBackend"]);
    let spec = json!({"defaultBackend": backend("web")});
    world.ingress("bank/b", json!({}), spec);
    world.expect(&[("http://two.one.example/", "bank/web 1 /")]);
}

#[test]
fn only_ingresses_of_our_classes_are_served() {
    let mut world = World::new();
    world.class("nginx", "k8s.io/ingress-nginx");
    let mut spec = prefix("/", "web");
    spec["ingressClassName"] = Value::Null;
    world.ingress("shop/classless", json!({}), spec.clone());
    let metadata = json!({"annotations": {"kubernetes.io/ingress.class": "nginx"}});
    let old = json!({"metadata": metadata, "spec": spec});
    put(&mut world.cache.ingresses, "shop/old", old);
    assert_eq!(world.plan(), Plan::default());
    world.class("nginx", "fairlead.io/proxy");
    let plan = world.plan();
    let ingress_service = IngressServiceName::Class("nginx".into());
    assert!(plan.ingress_services.keys().eq([&ingress_service]));
    assert!(plan.statuses.keys().eq([&source(&named("shop/old"))]));
    assert!(plan.items.contains_key("settings"));
    world.cache.ingress_classes.set(named("nginx"), None);
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn status_has_the_vip_unless_the_ingress_is_refused() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), prefix("/a", "web"));
    world.ingress(
        "shop/b",
        json!({"auth-type": "digest"}),
        prefix("/b", "web"),
    );
    world.plan();
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}});
    let owner = json!({"apiVersion": "v1", "kind": "IngressClass", "name": "ours", "uid": "u", "controller": true});
    let labels = json!({"net.fairlead.io/entrance": "true"});
    let metadata = json!({"labels": labels, "ownerReferences": [owner]});
    let service = json!({"metadata": metadata, "status": status});
    put(
        &mut world.cache.services,
        "kube-system/ingress-ours",
        service,
    );
    let plan = world.plan();
    let of = |name| &*plan.statuses[&source(&named(name))];
    assert_eq!(of("shop/a"), &status);
    assert_eq!(of("shop/b"), &json!({"loadBalancer": {}}));
}

#[test]
fn pattern_rewrites_and_ranks_by_its_own_length() {
    let mut world = World::new();
    let rules = [
        rule(HOST, "ImplementationSpecific", "/api(/|$)(.*)", "api"),
        rule(HOST, "ImplementationSpecific", "/()(.*)", "web"),
    ];
    let annotations = json!({"rewrite-target": "/$2"});
    world.ingress("shop/a", annotations, json!({"rules": rules}));
    let annotations = json!({"allowlist-source-range": "10.0.0.0/8"});
    world.ingress("shop/b", annotations, prefix("/internal", "new"));
    world.expect(&[
        ("http://shop.example/API/a?b", "shop/api 1 /a?b"),
        ("http://shop.example/apis", "shop/web 1 /apis"),
        ("http://shop.example/internal/a", "403"),
    ]);
}

#[test]
fn refused_path_does_not_fall_through() {
    for (annotations, path) in [
        (
            json!({"configuration-snippet": "auth_request /a;"}),
            "/admin",
        ),
        (json!({"whitelist-source-range": "office"}), "/admin"),
        (json!({"auth-type": "basic", "auth-secret": "a"}), "/admin"),
        (json!({"auth-url": "http://absent.shop.svc"}), "/admin"),
        (json!({"ssl-passthrough": "true"}), "/admin"),
        (
            json!({"use-regex": "true", "limit-rps": "1"}),
            "/admin(?!a)",
        ),
    ] {
        let mut world = World::new();
        world.ingress("shop/open", json!({}), prefix("/", "web"));
        world.ingress("shop/closed", annotations.clone(), prefix(path, "api"));
        world.expect(&[
            ("https://shop.example/admin/b", "503"),
            ("http://shop.example/admin/b", "503"),
            ("https://shop.example/cart", "shop/web 1 /cart"),
        ]);
        assert_eq!(world.reasons("shop/closed").len(), 1, "{annotations}");
        assert!(world.reasons("shop/open").is_empty());
    }
}

#[test]
fn oldest_ingress_wins_a_path_until_it_is_deleted() {
    let mut world = World::new();
    world.ingress("shop/old", json!({}), prefix("/a", "web"));
    world.ingress("bank/young", json!({}), prefix("/a/", "web"));
    world.expect(&[("http://shop.example/a/", "shop/web 1 /a/")]);
    assert_eq!(world.reasons("bank/young"), ["Conflict"]);
    world.cache.ingresses.set(named("shop/old"), None);
    world.expect(&[("http://shop.example/a/", "bank/web 1 /a/")]);
    assert!(world.reasons("bank/young").is_empty());
}

#[test]
fn trace_names_a_cause_and_the_command_that_tells_more() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), with_tls(prefix("/a", "absent"), "tls"));
    world.ingress("shop/b", json!({"limit-rsp": "5"}), prefix("/b", "web"));
    world.class("second", "fairlead.io/proxy");
    let mut twin = prefix("/a", "web");
    twin["ingressClassName"] = json!("second");
    let mut told = |twin: Option<Value>, path: &str| {
        if let Some(spec) = twin {
            world.ingress("shop/twin", json!({}), spec);
        }
        let question = Question {
            url: format!("https://{HOST}{path}"),
            ..Question::default()
        };
        let plan = world.plan();
        let account = explain(plan.items.values().map(|item| &**item), &question).unwrap();
        format!("{} {}", account.hints.join(" "), account.outcome)
    };
    for (path, expected) in [
        (
            "/a",
            "may not be used; see `kubectl -n shop describe ingress a`",
        ),
        (
            "/a",
            "or rejected; see `kubectl -n shop describe ingress a`",
        ),
        (
            "/b",
            "is not served; see `kubectl -n shop describe ingress b`",
        ),
    ] {
        let text = told(None, path);
        assert!(text.contains(expected) && !text.contains("--vip"), "{text}");
    }
    assert!(told(Some(twin), "/a").contains("2 listeners serve this URL"));
}

#[test]
fn certificate_follows_its_secret() {
    let mut world = World::new();
    world.ingress("shop/a", json!({}), with_tls(prefix("/", "web"), "tls"));
    let solver = prefix("/.well-known/acme-challenge/t", "api");
    world.ingress("shop/solver", json!({}), solver);
    assert_eq!(world.reasons("shop/a"), ["BadCertificate"]);
    world.expect(&[
        ("http://shop.example/", "308"),
        (
            "http://shop.example/.well-known/acme-challenge/t",
            "shop/api 1 /.well-known/acme-challenge/t",
        ),
    ]);
    world.tls_secret("shop/tls");
    assert_eq!(
        world.secure_site(HOST).certificates,
        ["certificate/shop/tls"]
    );
    let first = world.item("certificate/shop/tls");
    world.tls_secret("shop/tls");
    assert_ne!(world.item("certificate/shop/tls"), first);

    let (chain, key) = (leaf().certificate_pem, leaf().key_pem);
    world.secret("shop/tls", &[("tls.crt", &chain), ("tls.key", &key)]);
    assert_eq!(world.reasons("shop/a"), ["BadCertificate"]);
    assert!(!world.plan().items.contains_key("certificate/shop/tls"));
    world.settings(json!({"defaultCertificate": {"namespace": "bank", "name": "all"}}));
    assert!(world.secure_site("").certificates.is_empty());
    world.tls_secret("bank/all");
    assert_eq!(world.secure_site("").certificates, ["certificate/bank/all"]);
}

#[test]
fn another_namespace_cannot_change_a_hosts_tls() {
    let mut world = World::new();
    world.tls_secret("shop/tls");
    world.tls_secret("bank/tls");
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    let annotations = json!({"auth-tls-secret": "tls"});
    world.ingress("bank/b", annotations, with_tls(prefix("/b", "web"), "tls"));
    world.expect(&[
        ("http://shop.example/", "shop/web 1 /"),
        ("https://shop.example/b", "503"),
    ]);
    world.ingress("shop/c", json!({}), with_tls(prefix("/c", "web"), "tls"));
    let site = world.secure_site(HOST);
    assert_eq!(site.certificates, ["certificate/shop/tls"]);
    assert_eq!(site.client_authentication, None);
    assert_eq!(world.reasons("bank/b"), ["Conflict", "Conflict"]);
    assert!(!world.plan().items.contains_key("certificate/bank/tls"));
}

#[test]
fn unreadable_revocation_list_closes_the_whole_host() {
    let mut world = World::new();
    let annotations = json!({"auth-tls-secret": "ca"});
    world.ingress("shop/a", annotations, prefix("/a", "web"));
    world.ingress("shop/b", json!({}), prefix("/b", "api"));
    let revocations = |world: &mut World| {
        let asked = world.secure_site(HOST).client_authentication.unwrap();
        let revocations = asked.revocations?;
        Some((revocations.authorities.len(), revocations.lists.len()))
    };
    world.secret("shop/ca", &[("ca.crt", ROOT)]);
    assert_eq!(revocations(&mut world), None);
    world.secret("shop/ca", &[("ca.crt", ROOT), ("ca.crl", VERSION_1)]);
    assert_eq!(revocations(&mut world), Some((1, 1)));
    world.expect(&[("https://shop.example/a", "shop/web 1 /a")]);

    world.secret("shop/ca", &[("ca.crt", ROOT), ("ca.crl", "<html>")]);
    assert_eq!(revocations(&mut world), Some((1, 0)));
    world.expect(&[
        ("https://shop.example/a", "503"),
        ("http://shop.example/b", "308"),
    ]);
    assert_eq!(world.reasons("shop/a"), ["NotServed"]);
    let message = world.message("shop/a");
    assert!(message.contains("Secret shop/ca: ca.crl must"), "{message}");
}

#[test]
fn revocation_list_applies_to_verified_pods() {
    let mut world = World::new();
    let annotations =
        json!({"backend-protocol": "HTTPS", "proxy-ssl-secret": "ca", "proxy-ssl-verify": "on"});
    world.ingress("shop/a", annotations, prefix("/", "web"));
    world.secret("shop/ca", &[("ca.crt", ROOT), ("ca.crl", VERSION_1)]);
    let key = world.route("shop/a").targets.remove(0).upstream;
    let item::Value::Upstream(upstream) = world.item(&key) else {
        panic!("{key} is no upstream");
    };
    assert_eq!(upstream.tls.unwrap().revocations.unwrap().lists.len(), 1);
    world.secret("shop/ca", &[("ca.crt", ROOT), ("ca.crl", "")]);
    world.expect(&[("http://shop.example/", "503")]);
}

#[test]
fn oldest_ingress_decides_the_error_page_and_stops_no_other() {
    const PAGE: &str = "https://help.example/";
    let mut world = World::new();
    world.tls_secret("shop/ca");
    let annotations = json!({"auth-tls-secret": "ca", "auth-tls-error-page": PAGE});
    world.ingress("shop/a", annotations, prefix("/a", "web"));
    world.ingress(
        "shop/b",
        json!({"auth-tls-secret": "ca"}),
        prefix("/b", "api"),
    );
    let asked = world.secure_site(HOST).client_authentication.unwrap();
    assert_eq!((asked.error_page.as_str(), asked.optional), (PAGE, false));
    world.expect(&[
        ("http://shop.example/a", "308"),
        ("https://shop.example/b", "shop/api 1 /b"),
    ]);
}

#[test]
fn host_with_client_certificates_serves_no_plain_http() {
    let mut world = World::new();
    world.tls_secret("shop/ca");
    let annotations = json!({"auth-tls-secret": "shop/ca", "ssl-redirect": "false"});
    world.ingress("shop/a", annotations, prefix("/a", "web"));
    world.ingress("shop/b", json!({}), prefix("/b", "api"));
    assert!(
        !world
            .secure_site(HOST)
            .client_authentication
            .unwrap()
            .optional
    );
    world.expect(&[
        ("http://shop.example/a", "308"),
        ("http://shop.example/b", "308"),
        ("https://shop.example/b", "shop/api 1 /b"),
    ]);
}

#[test]
fn passthrough_takes_the_whole_host() {
    let mut world = World::new();
    let annotations = json!({"ssl-passthrough": "true", "backend-protocol": "HTTPS"});
    world.ingress("shop/a", annotations, prefix("/", "web"));
    world.ingress("shop/b", json!({}), prefix("/b", "api"));
    let response = world.ask("https://shop.example/b", &[]);
    assert!(response.starts_with("shop/web 1"), "{response}");
    world.expect(&[("http://shop.example/b", "308")]);
    assert!(world.plan().upstreams.keys().eq(["upstream/shop/web/http"]));
    assert_eq!(world.reasons("shop/b"), ["Conflict"]);
}

#[test]
fn canary_goes_by_header_then_cookie_then_weight() {
    let mut world = World::new();
    let annotations = json!({
        "canary": "true", "canary-weight": "30", "canary-by-header": "a", "canary-by-cookie": "b",
    });
    world.ingress("bank/foreign", annotations.clone(), prefix("/", "new"));
    world.ingress("shop/canary", annotations.clone(), prefix("/", "new"));
    world.expect(&[("http://shop.example/", "404")]);
    world.ingress("shop/main", json!({}), prefix("/", "web"));
    for (header, cookie, expected) in [
        ("other", "b=other", "shop/web 70 /, shop/new 30 /"),
        ("other", "b=always", "shop/new 1 /"),
        ("never", "b=always", "shop/web 1 /"),
        ("always", "b=never", "shop/new 1 /"),
    ] {
        let headers = [("a", header), ("cookie", cookie)];
        assert_eq!(world.ask("http://shop.example/", &headers), expected);
    }
    assert!(world.reasons("shop/canary").is_empty());
    assert_eq!(world.reasons("bank/foreign"), ["Conflict"]);

    let guard = json!({"denylist-source-range": "192.0.2.0/24"});
    let guarded = patch::merge(&annotations, &guard).unwrap();
    world.ingress("shop/canary", guarded, prefix("/", "new"));
    world.expect(&[("http://shop.example/", "shop/web 1 /")]);
    world.ingress("shop/main", guard, prefix("/", "web"));
    assert_eq!(world.ask("http://shop.example/", &[("a", "always")]), "403");
}

#[test]
fn canary_without_a_path_harms_nobody() {
    let mut world = World::new();
    let (canary, bare) = (
        json!({"canary": "true"}),
        json!({"rules": [{"host": HOST}]}),
    );
    world.ingress("shop/canary", canary.clone(), bare.clone());
    world.expect(&[("http://shop.example/", "404")]);
    world.ingress("shop/main", json!({}), prefix("/", "web"));
    world.expect(&[("http://shop.example/", "shop/web 1 /")]);
    world.cache.ingresses.set(named("shop/main"), None);
    world.expect(&[("http://shop.example/", "404")]);
    world.ingress("shop/canary", canary, bare);
    world.expect(&[("http://shop.example/", "404")]);
}

#[test]
fn annotations_imply_redirects_and_aliases() {
    let mut world = World::new();
    let annotations =
        json!({"app-root": "/a", "from-to-www-redirect": "true", "server-alias": "b.example"});
    world.ingress("shop/a", annotations, prefix("/", "web"));
    let annotations = json!({"permanent-redirect": "https://c.example$request_uri"});
    world.ingress("shop/b", annotations, prefix("/moved", "absent"));
    world.expect(&[
        ("http://shop.example/", "302"),
        ("http://shop.example/moved", "301"),
        ("http://www.shop.example/a", "308"),
        ("http://b.example/a", "shop/web 1 /a"),
    ]);
    assert!(world.plan().notices.is_empty());
}

#[test]
fn references_stay_within_their_bounds() {
    let mut world = World::new();
    let alias = |host| json!({"type": "ExternalName", "externalName": host});
    world.ingress("shop/a", json!({}), prefix("/", "alias"));
    for (host, expected) in [
        ("api.shop.svc.cluster.local.", "shop/api 1 /"),
        ("api.bank.svc.cluster.local", "nobody 1 /"),
    ] {
        world.service("shop/alias", alias(host));
        world.expect(&[("http://shop.example/", expected)]);
    }
    world.service("shop/alias", alias("login.example"));
    for (name, url) in [
        ("shop/inside", "http://api.bank.svc/auth"),
        ("shop/outside", "https://login.example/auth"),
    ] {
        let spec = prefix(&format!("/{name}"), "web");
        world.ingress(name, json!({"auth-url": url}), spec);
    }
    let reasons = |world: &mut World| {
        ["shop/a", "shop/inside", "shop/outside"].map(|name| world.reasons(name).concat())
    };
    assert_eq!(reasons(&mut world), ["BadBackend", "", "NotServed"]);
    world.settings(json!({"externalHosts": ["*.example"]}));
    assert_eq!(reasons(&mut world), ["", "", ""]);
    let forward = world.route("shop/outside").guards.unwrap().forward.unwrap();
    let item::Value::Upstream(upstream) = world.item(&forward.upstream) else {
        panic!("no upstream");
    };
    assert_eq!(upstream.external, "login.example:443");
    assert!(upstream.tls.unwrap().system_authorities);
    let tenant = json!({"metadata": {"labels": {"net.fairlead.io/vpc": "red"}}});
    put(&mut world.cache.namespaces, "shop", tenant);
    assert_eq!(
        reasons(&mut world),
        ["BadBackend", "NotServed", "NotServed"]
    );
}

#[test]
fn annotations_reach_the_route() {
    let mut world = World::new();
    world.secret("shop/users", &[("auth", "# staff\nann:{SHA}a\n")]);
    let mut annotations = json!({
        "auth-type": "basic", "auth-secret": "users", "proxy-body-size": "2k", "limit-rpm": "9",
        "proxy-read-timeout": "120", "proxy-send-timeout": "30", "affinity": "cookie",
        "proxy-next-upstream": "error http_502", "backend-protocol": "GRPC", "enable-cors": "true",
    });
    world.ingress("shop/a", annotations.clone(), prefix("/", "web"));
    let route = world.route("shop/a");
    let (guards, retry) = (route.guards.unwrap(), route.retry.unwrap());
    assert_eq!(guards.basic.unwrap().users, ["ann:{SHA}a"]);
    assert_eq!(guards.body_bytes_max, 2048);
    assert_eq!(guards.rate_limit.unwrap().per_minute, 9);
    assert_eq!(route.timeouts.unwrap().idle_ms, 120_000);
    assert_eq!((retry.attempts, retry.statuses), (2, vec![502]));
    assert_eq!(route.affinity.unwrap().cookie, "INGRESSCOOKIE");
    assert!(route.grpc);
    assert!(!route.filters.unwrap().cors.unwrap().credentials);
    annotations["cors-allow-origin"] = json!("https://a.example");
    world.ingress("shop/a", annotations, prefix("/", "web"));
    assert!(
        world
            .route("shop/a")
            .filters
            .unwrap()
            .cors
            .unwrap()
            .credentials
    );
}

#[test]
fn byte_order_mark_in_a_secret_is_skipped() {
    let (mut world, leaf) = (World::new(), leaf());
    let chain = format!("\u{feff}{}", leaf.certificate_pem.as_str());
    let entries = [
        ("tls.crt", chain.as_str()),
        ("tls.key", leaf.key_pem.as_str()),
        ("auth", "\u{feff}ann:{SHA}a\r\n"),
    ];
    world.secret("shop/all", &entries);
    let basic = json!({"auth-type": "basic", "auth-secret": "all"});
    world.ingress("shop/a", basic, with_tls(prefix("/", "web"), "all"));
    assert!(world.reasons("shop/a").is_empty());
    let basic = json!({"auth-type": "basic", "auth-secret": "all"});
    world.ingress("shop/a", basic, prefix("/", "web"));
    let guards = world.route("shop/a").guards.unwrap();
    assert_eq!(guards.basic.unwrap().users, ["ann:{SHA}a"]);
}

#[test]
fn binary_entry_of_a_secret_is_not_called_missing() {
    let mut world = World::new();
    let secret = json!({"data": {"tls.crt": ByteString(vec![0x30, 0x82])}});
    let json = Serialized(secret.to_string().into());
    let key = named("shop/der").key(&kinds::SECRET);
    world.cache.others.set(&key, Some(Arc::new(json)));
    world.ingress("shop/a", json!({}), with_tls(prefix("/", "web"), "der"));
    let message = world.message("shop/a");
    assert!(message.contains("tls.crt must be text"), "{message}");
}

#[test]
fn wrong_port_is_told_with_the_ports_that_exist() {
    let mut world = World::new();
    let ports = json!([{"port": 81}, {"port": 80, "protocol": "UDP"}, {"port": 82}]);
    world.service("shop/web", json!({"ports": ports}));
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    let message = world.message("shop/a");
    assert!(message.ends_with("such as 81 or 82"), "{message}");
}

#[test]
fn what_an_ingress_repeats_is_bounded() {
    let spec = |count: usize| {
        let rules = (0..count).map(|at| rule(HOST, "Prefix", &format!("/{at}"), "web"));
        json!({"rules": Vec::from_iter(rules)})
    };
    let mut world = World::new();
    let users = format!("ann:{}", "a".repeat(100_000));
    world.secret("shop/users", &[("auth", &users)]);
    let basic = json!({"auth-type": "basic", "auth-secret": "users"});
    let aliases = Vec::from_iter((0..200).map(|at| format!("a{at}.example"))).join(",");
    let aliases = json!({"server-alias": aliases});
    for (annotations, reason) in [(basic, "NotServed"), (aliases, "Ignored")] {
        world.ingress("shop/a", annotations.clone(), spec(2));
        assert!(world.reasons("shop/a").is_empty());
        world.ingress("shop/a", annotations, spec(200));
        assert_eq!(world.reasons("shop/a"), [reason]);
    }

    let basic = json!({"auth-type": "basic", "auth-secret": "users"});
    world.ingress("shop/a", basic, spec(40));
    for (key, reasons) in [("canary-weight", ""), ("canary-by-cookie", "Conflict")] {
        world.ingress("shop/b", json!({"canary": "true", key: "1"}), spec(1));
        assert_eq!(world.reasons("shop/b").concat(), reasons);
    }

    let rules = Vec::from_iter((0..400).map(|at| json!({"host": format!("a{at}.example")})));
    let tls = vec![json!({}); 400];
    world.ingress("shop/c", json!({}), json!({"rules": rules, "tls": tls}));
    assert_eq!(world.reasons("shop/c"), ["NotServed"]);
}

#[test]
fn pattern_for_more_than_challenges_gets_no_plain_http() {
    let mut world = World::new();
    world.tls_secret("shop/ca");
    let annotations = json!({"auth-tls-secret": "ca", "use-regex": "true"});
    let path = "/.well-known/acme-challenge|/admin";
    let rules = [rule(HOST, "ImplementationSpecific", path, "web")];
    world.ingress("shop/a", annotations, json!({"rules": rules}));
    world.expect(&[("http://shop.example/admin", "308")]);
}

#[test]
fn invalid_pattern_closes_all_that_it_could_match() {
    for (pattern, path, expected) in [
        ("/admin(?!x)", "/ADMIN", "503"),
        ("/(?!x)", "/admin", "503"),
        ("/a(?!x)|/b", "/b", "503"),
        ("/a(?!x)(/|$)", "/b", "shop/web 1 /b"),
    ] {
        let mut world = World::new();
        world.ingress("shop/open", json!({}), prefix("/", "web"));
        let annotations = json!({"use-regex": "true", "limit-rps": "1"});
        world.ingress("shop/closed", annotations, prefix(pattern, "api"));
        let response = world.ask(&format!("http://{HOST}{path}"), &[]);
        assert_eq!(response, expected, "{pattern}");
    }
}

#[test]
fn only_the_owner_of_a_host_gets_its_challenges() {
    let token = "/.well-known/acme-challenge/t";
    let url = format!("http://{HOST}{token}");
    for (kind, path, is_pattern) in [
        ("Exact", token, "false"),
        ("Exact", "/%2Ewell-known/acme-challenge/t", "false"),
        ("Prefix", "/.well-known", "false"),
        ("Prefix", "/", "false"),
        ("ImplementationSpecific", "/a|/.*/t", "true"),
    ] {
        let mut world = World::new();
        world.ingress("shop/a", json!({}), prefix("/cart", "web"));
        let spec = json!({"rules": [rule(HOST, kind, path, "web")]});
        world.ingress("bank/b", json!({"use-regex": is_pattern}), spec);
        assert_eq!(world.ask(&url, &[]), "404", "{path}");
        let spec = json!({"rules": [rule(HOST, "Exact", token, "api")]});
        world.ingress("shop/solver", json!({}), spec);
        assert_eq!(
            world.ask(&url, &[]),
            format!("shop/api 1 {token}"),
            "{path}"
        );
    }
}

#[test]
fn second_address_of_a_class_is_not_dropped_in_silence() {
    let mut world = World::new();
    let annotations = json!({"net.fairlead.io/addresses": "192.0.2.1,2001:db8::1"});
    let spec = json!({"controller": "fairlead.io/proxy"});
    let class = json!({"metadata": {"annotations": annotations}, "spec": spec});
    put(&mut world.cache.ingress_classes, "ours", class);
    world.ingress("shop/a", json!({}), prefix("/", "web"));
    let plan = world.plan();
    let mut notices = plan.notices.values().flatten();
    assert!(notices.any(|notice| notice.message.ends_with("remove 2001:db8::1")));
}

#[test]
fn challenge_counts_only_from_kube_system() {
    let mut world = World::new();
    world.ingress(
        "shop/a",
        json!({"force-ssl-redirect": "true"}),
        prefix("/", "web"),
    );
    let entries = [
        ("hostname", HOST),
        ("token", "t"),
        ("keyAuthorization", "t.k"),
    ];
    for (namespace, expected) in [("shop", "308"), ("kube-system", "200")] {
        world.secret(&format!("{namespace}/fairlead-acme-challenge-a"), &entries);
        world.expect(&[("http://shop.example/.well-known/acme-challenge/t", expected)]);
    }
    world.secret("kube-system/fairlead-acme-challenge-a", &[]);
    world.expect(&[("http://shop.example/.well-known/acme-challenge/t", "308")]);
}

#[test]
fn plan_does_not_depend_on_the_history() {
    let mut world = World::new();
    let mut state = 29_u64;
    let mut below = |bound: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let annotations = [
        json!({}),
        json!({"canary": "true", "canary-by-header": "a"}),
        json!({"ssl-passthrough": "true"}),
        json!({"auth-tls-secret": "tls"}),
        json!({"server-snippet": "a"}),
        json!({"server-snippet": "location /a { deny all; } add_header a b;"}),
        json!({"server-alias": "b.example", "app-root": "/a"}),
    ];
    for _ in 0..400 {
        let namespace = ["shop", "bank"][below(2)];
        let name = format!("{namespace}/{}", below(3));
        match below(12) {
            0 | 1 => drop(world.cache.ingresses.set(named(&name), None)),
            2 => world.tls_secret(&format!("{namespace}/tls")),
            3 => world.secret(&format!("{namespace}/tls"), &[]),
            4 => {
                let spec = json!({"ports": [{"port": 80 + below(2)}]});
                world.service(&format!("{namespace}/web"), spec);
            }
            5 => world.class(
                "ours",
                ["a.example/b", "fairlead.io/proxy"][below(4).min(1)],
            ),
            6 => {
                let secret = json!({"namespace": namespace, "name": "tls"});
                world.settings(json!({"defaultCertificate": secret}));
            }
            _ => {
                let (host, path) = (["", HOST, "b.example"][below(3)], ["/", "/a"][below(2)]);
                let mut spec = json!({"rules": [rule(host, "Prefix", path, "web")]});
                if below(2) == 0 {
                    spec = with_tls(spec, "tls");
                }
                world.ingress(&name, annotations[below(annotations.len())].clone(), spec);
            }
        }
        if below(2) == 0 {
            world.plan();
        }
    }
    world.cache.ingresses = Table::default();
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn wildcard_is_requested_if_it_covers_a_rule_and_zones_exist() {
    let mut world = World::new();
    let tls = json!([{"hosts": ["*.a.test", "*.b.test"], "secretName": "tls"}]);
    let spec = json!({"rules": [{"host": "x.a.test"}], "tls": tls});
    world.ingress("shop/web", json!({}), spec);
    for (zones, expected) in [(json!([]), ""), (json!([{"name": "test"}]), "*.a.test")] {
        world.settings(json!({"acme": {"scope": "All", "dnsZones": zones}}));
        let plan = world.plan();
        let hosts = plan.certificate_requests[&source(&named("shop/web"))].secrets["tls"].clone();
        assert_eq!(Vec::from_iter(hosts.served).join(" "), expected);
    }
}

#[test]
fn only_hosts_that_an_ingress_serves_are_ordered() {
    let spec = |rules: &[&str], listed: &[&str], secret: &str| {
        let rules = Vec::from_iter(rules.iter().map(|host| json!({"host": host})));
        json!({"rules": rules, "tls": [{"hosts": listed, "secretName": secret}]})
    };
    // The hosts that are ordered, and the number of those that are not.
    let ordered = |world: &mut World, name: &str| {
        let plan = world.plan();
        let hosts = plan.certificate_requests[&source(&named(name))].secrets["tls"].clone();
        (Vec::from_iter(hosts.served).join(" "), hosts.withheld.len())
    };
    let mut world = World::new();
    world.tls_secret("shop/own");
    world.ingress(
        "bank/old",
        json!({}),
        json!({"rules": [{"host": "bank.test"}]}),
    );
    world.ingress("shop/old", json!({}), spec(&["old.test"], &[], "own"));
    let rules = ["a.test", "bank.test", "old.test", "*.a.test"];
    world.ingress("shop/web", json!({}), spec(&rules, &[], "tls"));
    assert!(world.plan().certificate_requests.is_empty());
    assert_eq!(world.reasons("shop/web"), ["BadCertificate"]);

    world.settings(json!({"acme": {"scope": "All"}}));
    assert_eq!(ordered(&mut world, "shop/web"), ("a.test".to_owned(), 3));
    assert!(world.reasons("shop/web").is_empty());
    world.ingress("bank/old", json!({}), json!({"ingressClassName": "theirs"}));
    assert_eq!(
        ordered(&mut world, "shop/web"),
        ("a.test bank.test".to_owned(), 2)
    );
    world.ingress(
        "shop/web",
        json!({}),
        spec(&rules, &["a.test", "unserved.test"], "tls"),
    );
    assert_eq!(ordered(&mut world, "shop/web"), ("a.test".to_owned(), 1));
}
