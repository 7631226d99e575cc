//! What the user of a node's certificate may do.

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::{
    fixture::{Client, Server, Setting, TIMEOUT},
    objects::pod,
    rbac::{assert_refused, grant},
};

const DEFAULT: &str = "/api/v1/namespaces/default";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// Creates the nodes `a` and `b`, each with a pod, a Secret and an account of its name. Returns the client of `a`.
async fn two_nodes(server: &Server) -> Client {
    let admin = server.admin();
    let namespace = named("kube-node-lease");
    admin
        .post("/api/v1/namespaces", &namespace)
        .await
        .expect(201);
    for name in ["a", "b"] {
        admin.post("/api/v1/nodes", &named(name)).await.expect(201);
        let mut pod = pod(name);
        let spec = &mut pod["spec"];
        spec["nodeName"] = name.into();
        spec["serviceAccountName"] = name.into();
        spec["containers"][0]["envFrom"] = json!([{"secretRef": {"name": name}}]);
        let token = json!({"serviceAccountToken": {"path": "t", "audience": "vault"}});
        spec["volumes"] = json!([{"name": "v", "projected": {"sources": [token]}}]);
        for (kind, object) in [
            ("secrets", named(name)),
            ("serviceaccounts", named(name)),
            ("pods", pod),
        ] {
            admin
                .post(&format!("{DEFAULT}/{kind}"), &object)
                .await
                .expect(201);
        }
    }
    server.client("system:node:a", Some("system:nodes"))
}

#[tokio::test]
async fn node_reads_only_what_concerns_it() {
    let server = Server::start().await;
    let node = two_nodes(&server).await;
    let unrelated = "no relationship found between node 'a' and this object";
    for (path, refusal) in [
        ("~/secrets/a", None),
        ("~/secrets?fieldSelector=metadata.name=a", None),
        ("~/secrets/b", Some(unrelated)),
        ("~/configmaps/a", Some(unrelated)),
        ("~/secrets", Some("No Object name found")),
        (
            "/api/v1/secrets?fieldSelector=metadata.name=a",
            Some("namespaced object"),
        ),
        ("~/serviceaccounts/a", None),
        ("~/serviceaccounts/b", Some(unrelated)),
        ("~/pods/a", None),
        ("~/pods/b", Some(unrelated)),
        ("~/pods/b?fieldSelector=spec.nodeName=a", Some(unrelated)),
        (
            "~/pods/b?watch=true&fieldSelector=spec.nodeName=a",
            Some(unrelated),
        ),
        ("~/pods/a/log", Some("pods/log")),
        ("/api/v1/pods?fieldSelector=spec.nodeName=a", None),
        (
            "/api/v1/pods?fieldSelector=spec.nodeName!=a",
            Some("field selector"),
        ),
        ("/api/v1/pods", Some("field selector")),
        ("/api/v1/nodes/a", None),
        ("/api/v1/nodes/b", Some("only its own Node")),
        ("/api/v1/nodes", Some("cannot read all nodes")),
        ("/api/v1/services", None),
        ("/apis/apps/v1/deployments", Some("cannot list")),
    ] {
        let response = node.get(&path.replace('~', DEFAULT)).await;
        match refusal {
            Some(says) => assert_refused(response, 403, says),
            None => drop(response.expect(200)),
        }
    }
    let outsider = server.client("system:node:a", None);
    outsider.get("/api/v1/nodes/a").await.expect(403);
    for (name, allowed) in [("a", true), ("b", false)] {
        let asked =
            json!({"verb": "get", "resource": "secrets", "namespace": "default", "name": name});
        let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
        let response = node
            .post(path, &json!({"spec": {"resourceAttributes": asked}}))
            .await;
        assert_eq!(response.expect(201)["status"]["allowed"], allowed);
    }
}

#[tokio::test]
async fn nodes_watch_on_a_secret_ends_with_its_last_pod() {
    let server = Server::start().await;
    let (node, admin) = (two_nodes(&server).await, server.admin());
    let secret = format!("{DEFAULT}/secrets/a");
    let selected = format!("{DEFAULT}/secrets?watch=true&fieldSelector=metadata.name=a");
    let mut watches = [
        node.watch(&format!("{secret}?watch=true")).await,
        node.watch(&selected).await,
    ];
    let change = |value: &str| json!({"data": {"key": value}});
    admin
        .patch(&secret, "merge", &change("b2xk"))
        .await
        .expect(200);
    for watch in &mut watches {
        assert_eq!(watch.next_named().await.0, "ADDED");
        assert_eq!(watch.next_named().await.0, "MODIFIED");
    }
    let pod = format!("{DEFAULT}/pods/a?gracePeriodSeconds=0");
    admin.delete(&pod).await.expect(200);
    admin
        .patch(&secret, "merge", &change("bmV3"))
        .await
        .expect(200);
    for watch in &mut watches {
        assert_eq!(watch.next().await.unwrap()["object"]["code"], 403);
        assert_eq!(watch.next().await, None);
    }
}

#[tokio::test]
async fn node_writes_only_its_own_objects_whatever_its_roles() {
    let server = Server::start().await;
    let node = two_nodes(&server).await;
    let rule = json!({"verbs": ["*"], "apiGroups": [""], "resources": ["pods", "nodes"]});
    grant(&server, "system:node:a", rule).await;
    let labelled = |key: &str| json!({"metadata": {"labels": {key: "x"}}});
    let status = json!({"status": {"message": "x"}});
    let taints = json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
    for (path, patch, refusal) in [
        ("/api/v1/nodes/a", labelled("disk"), None),
        (
            "/api/v1/nodes/a",
            labelled("node-role.kubernetes.io/x"),
            Some("modify labels"),
        ),
        ("/api/v1/nodes/a", taints, Some("modify taints")),
        (
            "/api/v1/nodes/a",
            json!({"spec": {"podCIDR": "10.0.0.0/8", "podCIDRs": ["10.0.0.0/8"]}}),
            Some("podCIDRs"),
        ),
        (
            "/api/v1/nodes/a",
            json!({"metadata": {"finalizers": ["example.com/stay"]}}),
            Some("modify finalizers"),
        ),
        (
            "/api/v1/nodes/a",
            json!({"metadata": {"annotations": {"net.fairlead.io/public-keys": "x"}}}),
            Some("modify annotations"),
        ),
        (
            "/api/v1/nodes/a/status",
            json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.2"}]}}),
            Some("modify status.addresses"),
        ),
        (
            "~/pods/a/status",
            json!({"status": {"podIP": "10.244.2.5", "podIPs": [{"ip": "10.244.2.5"}]}}),
            Some("outside the node's ranges"),
        ),
        (
            "/api/v1/nodes/b",
            labelled("disk"),
            Some("modify node \"b\""),
        ),
        (
            "/api/v1/nodes/b/status",
            json!({}),
            Some("modify node \"b\""),
        ),
        ("~/pods/a/status", status.clone(), None),
        (
            "~/pods/a/status",
            labelled("app2"),
            Some("cannot update labels"),
        ),
        (
            "~/pods/b/status",
            status,
            Some("spec.nodeName set to itself"),
        ),
        ("~/pods/a", labelled("app2"), Some("cannot patch pods")),
    ] {
        let response = node
            .patch(&path.replace('~', DEFAULT), "merge", &patch)
            .await;
        match refusal {
            Some(says) => assert_refused(response, 403, says),
            None => drop(response.expect(200)),
        }
    }
    let pods = format!("{DEFAULT}/pods");
    node.post(LEASES, &named("a")).await.expect(201);
    for (path, body) in [
        (LEASES, named("b")),
        ("/api/v1/nodes", named("c")),
        (&pods, pod("c")),
        (&format!("{pods}/b/eviction"), named("b")),
    ] {
        node.post(path, &body).await.expect(403);
    }
    for (name, code) in [("", 403), ("/b", 403), ("/a", 200)] {
        node.delete(&format!("{pods}{name}")).await.expect(code);
    }
}

#[tokio::test]
async fn node_cannot_remove_a_foreign_pod_that_appears_during_its_request() {
    let server = Server::start().await;
    let (node, admin) = (two_nodes(&server).await, server.admin());
    let pods = format!("{DEFAULT}/pods");
    for (method, name, subresource) in [("DELETE", "c", ""), ("POST", "d", "/eviction")] {
        let head = format!(
            "{method} {pods}/{name}{subresource} HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\n\
             Content-Type: application/json\r\nContent-Length: 2\r\n\r\n"
        );
        let mut stream = BufReader::new(node.connect().await);
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = String::new();
        while !response.ends_with("\r\n\r\n") {
            let read = timeout(TIMEOUT, stream.read_line(&mut response)).await;
            assert_ne!(read.unwrap().unwrap(), 0, "{response}");
        }
        assert!(response.contains(" 100 "), "{response}");

        let mut foreign = pod(name);
        foreign["spec"]["nodeName"] = "b".into();
        admin.post(&pods, &foreign).await.expect(201);
        stream.write_all(b"{}").await.unwrap();
        stream.flush().await.unwrap();
        response.clear();
        let read = timeout(TIMEOUT, stream.read_line(&mut response)).await;
        read.unwrap().unwrap();
        assert!(response.contains(" 403 "), "{method}: {response}");
        let stored = admin.get(&format!("{pods}/{name}")).await.expect(200);
        assert!(stored["metadata"]["deletionTimestamp"].is_null());
    }
}

#[tokio::test]
async fn node_records_events_only_about_its_own() {
    let server = Server::start().await;
    let node = two_nodes(&server).await;
    for (kind, name, code) in [("Pod", "a", 201), ("Pod", "b", 403), ("Secret", "a", 403)] {
        let about = json!({"kind": kind, "namespace": "default", "name": name});
        let event = json!({"metadata": {"generateName": "e"}, "involvedObject": about});
        node.post(&format!("{DEFAULT}/events"), &event)
            .await
            .expect(code);
    }
    let about = json!({"kind": "Pod", "namespace": "default", "name": "a"});
    let held = json!({"metadata": {"name": "e", "finalizers": ["example.com/hold"]}, "involvedObject": about});
    let events = format!("{DEFAULT}/events");
    node.post(&events, &held).await.expect(403);
}

#[tokio::test]
async fn node_cannot_take_the_last_finalizer_of_a_deleted_object() {
    let server = Server::start().await;
    let (node, admin) = (two_nodes(&server).await, server.admin());
    let held = json!({"metadata": {"finalizers": ["example.com/hold"]}});
    let released = json!({"metadata": {"finalizers": null}});
    for path in ["/api/v1/namespaces/default/pods/a", "/api/v1/nodes/a"] {
        admin.patch(path, "merge", &held).await.expect(200);
        let (at_once, status) = (
            format!("{path}?gracePeriodSeconds=0"),
            format!("{path}/status"),
        );
        admin.delete(&at_once).await.expect(200);
        let response = node.patch(&status, "merge", &released).await;
        assert_refused(response, 403, "finalizers");
        admin.get(path).await.expect(200);
    }
}

#[tokio::test]
async fn node_cannot_grow_an_object_by_its_managed_fields() {
    let server = Server::start().await;
    let node = two_nodes(&server).await;
    let status = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "status": {"message": "m"}});
    let mut counts = Vec::new();
    for manager in ["one", "two"] {
        let path = format!("{DEFAULT}/pods/a/status?fieldManager={manager}");
        let headers = [("content-type", "application/apply-patch+yaml")];
        let response = node
            .send("PATCH", &path, &headers, &status.to_string())
            .await;
        let pod = response.expect(200);
        counts.push(pod["metadata"]["managedFields"].as_array().unwrap().len());
    }
    assert_eq!(counts[0], counts[1]);

    let path = format!("{LEASES}/a");
    let mut lease = node.post(LEASES, &named("a")).await.expect(201);
    lease["metadata"]["managedFields"] = json!([{
        "manager": "m", "operation": "Apply", "apiVersion": "coordination.k8s.io/v1", "fieldsType": "FieldsV1",
        "fieldsV1": {"f:metadata": {"f:annotations": {format!("f:{}", "x".repeat(300 << 10)): {}}}},
    }]);
    lease["spec"] = json!({"holderIdentity": "a"});
    assert_refused(node.put(&path, &lease).await, 403, "larger than 256 KiB");
}

#[tokio::test]
async fn node_cannot_add_large_statuses_without_end() {
    let limits = fairlead_store::Limits {
        quota_bytes: 8 << 20,
        ..Default::default()
    };
    let setting = Setting {
        limits,
        ..Setting::default()
    };
    let server = Server::with(setting).await;
    let node = two_nodes(&server).await;
    let path = format!("{DEFAULT}/pods/a/status");
    let status = |kib: usize| json!({"status": {"message": "x".repeat(kib << 10)}});
    node.patch(&path, "merge", &status(200)).await.expect(200);
    let response = node.patch(&path, "merge", &status(220)).await;
    assert_refused(response, 403, "192 KiB in sum");
}

#[tokio::test]
async fn registry_learns_whether_a_peer_needs_an_image() {
    use fairlead_api::peer_review::PATH;
    use fairlead_pki::{Authority, Subject, Usage};
    use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

    let server = Server::start().await;
    let node = two_nodes(&server).await;
    let mut private = pod("private");
    private["spec"]["nodeName"] = "b".into();
    private["spec"]["containers"][0]["image"] = "registry.example/team/app:1".into();
    let pods = format!("{DEFAULT}/pods");
    server.admin().post(&pods, &private).await.expect(201);
    let authority = Authority::generate("test").unwrap();
    let question = |peer: &str| {
        let subject = Subject {
            common_name: &format!("system:node:{peer}"),
            organization: Some("system:nodes"),
            names: &[],
        };
        let pem = authority
            .issue(&subject, Usage::Client)
            .unwrap()
            .certificate_pem;
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        json!({"certificate": der.to_vec(), "location": "registry.example/team/app"})
    };
    for (peer, is_needed) in [("a", false), ("b", true)] {
        let verdict = node.post(PATH, &question(peer)).await.expect(200);
        assert_eq!(verdict, json!({"refusal": null, "isNeeded": is_needed}));
    }
    let user = server.client("jane", None);
    user.post(PATH, &question("b")).await.expect(403);

    fairlead_credentials::nodes::tie_all(&server.store)
        .await
        .unwrap();
    server.admin().delete("/api/v1/nodes/b").await.expect(200);
    let verdict = node.post(PATH, &question("b")).await.expect(200);
    assert!(verdict["refusal"].as_str().unwrap().contains("was deleted"));
}

#[tokio::test]
async fn node_gets_only_tokens_that_its_pods_mount() {
    let server = Server::start().await;
    let node = two_nodes(&server).await;
    for (account, pod, audience, code) in [
        ("a", "a", "vault", 201),
        ("a", "a", "other", 403),
        ("a", "b", "vault", 403),
        ("b", "b", "vault", 403),
        ("a", "", "vault", 403),
    ] {
        let stored = server
            .admin()
            .get(&format!("{DEFAULT}/pods/{pod}"))
            .await
            .body;
        let uid = &stored["metadata"]["uid"];
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid});
        let request = json!({"spec": {"audiences": [audience], "boundObjectRef": bound}});
        let path = format!("{DEFAULT}/serviceaccounts/{account}/token");
        node.post(&path, &request).await.expect(code);
        let mut longer = request;
        longer["spec"]["expirationSeconds"] = 3601.into();
        node.post(&path, &longer).await.expect(403);
    }
}

#[tokio::test]
async fn node_reads_the_volumes_and_driver_secrets_of_its_pods() {
    let server = Server::start().await;
    let (node, admin) = (two_nodes(&server).await, server.admin());
    let size = json!({"storage": "1Gi"});
    for (name, code) in [("a", 200), ("b", 403)] {
        let own = format!("db-{name}");
        let (claim, modes) = (format!("{own}-v"), json!(["ReadWriteOnce"]));
        let demand = json!({"accessModes": modes, "resources": {"requests": size}});
        let mut pod = pod(&own);
        pod["spec"]["nodeName"] = name.into();
        pod["spec"]["volumes"] =
            json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": demand}}}]);
        admin
            .post(&format!("{DEFAULT}/pods"), &pod)
            .await
            .expect(201);
        let reference = json!({"namespace": "default", "name": claim});
        let source = json!({"driver": "d", "volumeHandle": "h", "nodeStageSecretRef": reference});
        let offer =
            json!({"accessModes": modes, "capacity": size, "claimRef": reference, "csi": source});
        let metadata = json!({"name": claim});
        for (path, object) in [
            (
                format!("{DEFAULT}/persistentvolumeclaims"),
                json!({"metadata": metadata, "spec": demand}),
            ),
            (
                "/api/v1/persistentvolumes".to_owned(),
                json!({"metadata": metadata, "spec": offer}),
            ),
            (format!("{DEFAULT}/secrets"), named(&claim)),
        ] {
            admin.post(&path, &object).await.expect(201);
            node.get(&format!("{path}/{claim}")).await.expect(code);
        }
    }
    let claim = format!("{DEFAULT}/persistentvolumeclaims/db-a-v");
    let claim = admin.get(&claim).await.expect(200);
    let (volume, secret) = (
        "/api/v1/persistentvolumes/db-a-v",
        format!("{DEFAULT}/secrets/db-a-v"),
    );
    for (uid, code) in [(&claim["metadata"]["uid"], 200), (&json!("former"), 403)] {
        let bound = json!({"spec": {"claimRef": {"uid": uid}}});
        admin.patch(volume, "merge", &bound).await.expect(200);
        node.get(volume).await.expect(code);
        node.get(&secret).await.expect(code);
    }
}

#[tokio::test]
async fn node_has_only_its_pods_resource_claims_and_its_own_slices() {
    const GROUP: &str = "/apis/resource.k8s.io/v1";
    let server = Server::start().await;
    let (node, admin) = (two_nodes(&server).await, server.admin());
    let mut claiming = pod("claiming");
    claiming["spec"]["nodeName"] = "a".into();
    claiming["spec"]["resourceClaims"] = json!([
        {"name": "a", "resourceClaimName": "named"}, {"name": "b", "resourceClaimTemplateName": "t"},
    ]);
    let pods = format!("{DEFAULT}/pods");
    admin.post(&pods, &claiming).await.expect(201);
    let status = format!("{pods}/claiming/status");
    let given = |name: &str| json!({"status": {"resourceClaimStatuses": [{"name": "b", "resourceClaimName": name}]}});
    admin
        .patch(&status, "merge", &given("made"))
        .await
        .expect(200);
    let response = node.patch(&status, "merge", &given("other")).await;
    assert_refused(response, 403, "cannot update resource claim statuses");
    let claims = format!("{GROUP}/namespaces/default/resourceclaims");
    for (name, code) in [("named", 200), ("made", 200), ("other", 403)] {
        admin.post(&claims, &named(name)).await.expect(201);
        node.get(&format!("{claims}/{name}")).await.expect(code);
    }

    let rule =
        json!({"verbs": ["*"], "apiGroups": ["resource.k8s.io"], "resources": ["resourceslices"]});
    grant(&server, "system:node:a", rule).await;
    let slices = format!("{GROUP}/resourceslices");
    for (name, codes) in [("a", [201, 200]), ("b", [403, 403])] {
        let mut slice = named(name);
        slice["spec"] = json!({"driver": "a.io", "nodeName": name, "pool": {"name": name, "resourceSliceCount": 1}});
        node.post(&slices, &slice).await.expect(codes[0]);
        admin.post(&slices, &slice).await;
        node.delete(&format!("{slices}/{name}"))
            .await
            .expect(codes[1]);
    }
}
