//! Fields, kinds and annotations that some machine does not know. The tests' table calls some old ones new.

mod record;

use fairlead_apiserver::Additions;
use fairlead_store::{Expect, Key, MemberId, Op, RevisionedBytes, Store, Timing, Transaction};
use futures::StreamExt;
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Client, Server, Setting},
    objects::pod,
};

const OWN: &str = env!("CARGO_PKG_VERSION");
const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const TRIGGERS: &str = "/apis/net.fairlead.io/v1alpha1/namespaces/default/triggers";
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";
const LISTS: &str = "/apis/net.fairlead.io/v1alpha1/prefixlists";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

const TABLE: &str = "
    NEW fairlead.v1alpha1.TriggerPoll range
    NEW core.v1.Container imagePullPolicy=Never
    NEW core.v1.Container stdin
    NEW core.v1.PodSpec hostUsers
    NEW HTTPRoute.gateway.networking.k8s.io/spec.rules timeouts
    NEW kind net.fairlead.io/v1alpha1/PrefixList
    NEW key example.io/new
    NEW key example.io/mode=fast
";

/// The release that is so many minor ones behind this one.
fn behind(minors: u32) -> String {
    let own: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
    format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), own - minors)
}

fn setting(release: &str) -> Setting {
    Setting {
        additions: Additions::parse(&TABLE.replace("NEW", release)).unwrap(),
        ..Setting::default()
    }
}

fn node(name: &str, kubelet_version: &str) -> Value {
    json!({"metadata": {"name": name}, "status": {"nodeInfo": {"kubeletVersion": kubelet_version}}})
}

fn agent(name: &str, release: &str) -> Value {
    node(name, &format!("v1.37.0+fairlead-{release}"))
}

async fn add_old_node(client: &Client) {
    client
        .post(NODES, &agent("old", &behind(1)))
        .await
        .expect(201);
}

fn trigger(name: &str, poll: &Value) -> Value {
    let spec = json!({
        "serviceAccountName": "default", "poll": poll, "image": {"repository": "registry.example/web"},
        "actions": [{"restart": {"kind": "Deployment", "name": "web"}}],
    });
    json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": "Trigger", "metadata": {"name": name}, "spec": spec})
}

fn annotated(key: &str, value: &str) -> Value {
    json!({"metadata": {"name": "m", "annotations": {key: value}}})
}

async fn apply(client: &Client, path: &str, object: &Value) -> ApiResponse {
    let headers = [("content-type", "application/apply-patch+yaml")];
    let path = format!("{path}?fieldManager=test&force=true");
    client
        .send("PATCH", &path, &headers, &object.to_string())
        .await
}

/// The fields that a refusal of the gate names.
#[track_caller]
fn refused_fields(response: ApiResponse) -> String {
    let status = response.expect(422);
    let causes = status["details"]["causes"].as_array().unwrap().iter();
    let fields = causes.map(|cause| {
        assert!(
            cause["message"]
                .as_str()
                .unwrap()
                .contains("needs Fairlead"),
            "{status}"
        );
        cause["field"].as_str().unwrap()
    });
    fields.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn every_verb_on_every_member_waits_for_the_last_node() {
    let leader = Server::with(setting(OWN)).await;
    let follower = Server::without_leader(Setting {
        realm: leader.realm.clone(),
        member: MemberId(2),
        ..setting(OWN)
    })
    .await;
    follower.join(&leader).await;
    let (admin, range) = (leader.admin(), json!({"range": "1.4.x"}));
    add_old_node(&admin).await;
    let stored = admin
        .post(TRIGGERS, &trigger("a", &json!({})))
        .await
        .expect(201);
    let mut changed = stored.clone();
    changed["spec"]["poll"]["range"] = range["range"].clone();
    let [a, b] = ["a", "b"].map(|name| format!("{TRIGGERS}/{name}"));
    for client in [leader.admin(), follower.admin()] {
        for response in [
            client.post(TRIGGERS, &trigger("b", &range)).await,
            client
                .post(&format!("{TRIGGERS}?dryRun=All"), &trigger("b", &range))
                .await,
            client.put(&a, &changed).await,
            client
                .patch(&a, "merge", &json!({"spec": {"poll": range}}))
                .await,
            apply(&client, &a, &trigger("a", &range)).await,
            apply(&client, &b, &trigger("b", &range)).await,
        ] {
            let remedy = format!(
                "needs Fairlead {OWN} on all members and nodes: upgrade node old ({}),",
                behind(1)
            );
            assert!(response.text.contains(&remedy), "{}", response.text);
            assert_eq!(refused_fields(response), "spec.poll.range");
        }
    }
    assert_eq!(admin.get(&a).await.expect(200), stored);

    let upgraded = json!({"status": agent("old", OWN)["status"]});
    admin
        .patch(&format!("{NODES}/old/status"), "merge", &upgraded)
        .await
        .expect(200);
    follower.admin().put(&a, &changed).await.expect(200);
    admin
        .post(TRIGGERS, &trigger("b", &range))
        .await
        .expect(201);
}

#[tokio::test]
async fn only_new_things_are_refused_wherever_they_are() {
    let server = Server::with(setting(OWN)).await;
    let admin = server.admin();
    add_old_node(&admin).await;
    let with_container = |extra: Value| {
        let mut pod = pod("p");
        let mut second = json!({"name": "second", "image": "i"});
        json_patch::merge(&mut second, &extra);
        pod["spec"]["containers"]
            .as_array_mut()
            .unwrap()
            .push(second);
        pod
    };
    let deployment = |extra: Value| {
        let mut template = pod("p");
        json_patch::merge(&mut template, &extra);
        json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": {"app": "p"}}, "template": template}})
    };
    let route = |rule: Value| json!({"metadata": {"name": "r"}, "spec": {"rules": [{}, rule]}});
    let labelled = json!({"metadata": {"name": "r", "labels": {"example.io/new": ""}}, "spec": {}});
    let list = json!({"metadata": {"name": "l"}, "spec": {"prefixes": ["192.0.2.0/24"]}});
    #[rustfmt::skip]
    let cases = [
        (PODS, with_container(json!({"stdin": false, "imagePullPolicy": "Always"})), ""),
        (PODS, with_container(json!({"stdin": true})), "spec.containers.stdin"),
        (PODS, with_container(json!({"imagePullPolicy": "Never"})), "spec.containers.imagePullPolicy"),
        (DEPLOYMENTS, deployment(json!({})), ""),
        (DEPLOYMENTS, deployment(json!({"spec": {"hostUsers": false}})), "spec.template.spec.hostUsers"),
        (DEPLOYMENTS, deployment(annotated("example.io/new", "")), "spec.template.metadata.annotations[example.io/new]"),
        (MAPS, annotated("example.io/mode", "slow"), ""),
        (MAPS, annotated("example.io/mode", "slow, fast"), "metadata.annotations[example.io/mode]"),
        (ROUTES, route(json!({})), ""),
        (ROUTES, route(json!({"timeouts": {"request": "1s"}})), "spec.rules.timeouts"),
        (ROUTES, labelled, "metadata.labels[example.io/new]"),
        (LISTS, list, "kind"),
    ];
    for (path, object, expected) in cases {
        let response = admin.post(&format!("{path}?dryRun=All"), &object).await;
        if expected.is_empty() {
            response.expect(201);
        } else {
            assert_eq!(refused_fields(response), expected);
        }
    }
}

#[tokio::test]
async fn stored_use_can_be_kept_and_removed_but_not_changed() {
    let server = Server::with(setting(OWN)).await;
    let admin = server.admin();
    admin
        .post(MAPS, &annotated("example.io/new", "a"))
        .await
        .expect(201);
    let list = json!({"metadata": {"name": "l", "finalizers": ["example.io/hold"]}, "spec": {"prefixes": ["192.0.2.0/24"]}});
    admin.post(LISTS, &list).await.expect(201);
    add_old_node(&admin).await;

    let map = format!("{MAPS}/m");
    admin
        .patch(&map, "merge", &json!({"data": {"k": "v"}}))
        .await
        .expect(200);
    let changed = admin
        .patch(&map, "merge", &annotated("example.io/new", "b"))
        .await;
    assert_eq!(
        refused_fields(changed),
        "metadata.annotations[example.io/new]"
    );
    admin
        .patch(&map, "merge", &json!({"metadata": {"annotations": null}}))
        .await
        .expect(200);

    let list = format!("{LISTS}/l");
    admin
        .patch(
            &list,
            "merge",
            &json!({"spec": {"prefixes": ["192.0.2.0/25"]}}),
        )
        .await
        .expect(200);
    admin.delete(&list).await.expect(200);
    admin
        .patch(&list, "merge", &json!({"metadata": {"finalizers": null}}))
        .await
        .expect(200);
    admin.get(&list).await.expect(404);
}

#[tokio::test]
async fn only_nodes_with_an_agent_count_and_ten_are_named() {
    let server = Server::with(setting(OWN)).await;
    let admin = server.admin();
    let (path, new) = (
        format!("{MAPS}?dryRun=All"),
        annotated("example.io/new", ""),
    );
    for harmless in [
        json!({"metadata": {"name": "bare"}}),
        node("simulated", "fake"),
        agent("ahead", "99.0.0"),
    ] {
        admin.post(NODES, &harmless).await.expect(201);
    }
    admin.post(&path, &new).await.expect(201);

    admin.post(NODES, &agent("a", "local")).await.expect(201);
    let refusal = admin.post(&path, &new).await.text;
    assert!(
        refusal.contains("upgrade node a (version unknown), or remove"),
        "{refusal}"
    );
    admin.delete(&format!("{NODES}/a")).await.expect(200);
    admin.post(&path, &new).await.expect(201);

    for number in 10..22 {
        admin
            .post(NODES, &agent(&format!("n{number}"), &behind(1)))
            .await
            .expect(201);
    }
    let refusal = admin.post(&path, &new).await.text;
    assert!(
        refusal.contains(&format!("node n19 ({}) and 2 more", behind(1))),
        "{refusal}"
    );
}

#[tokio::test]
async fn member_that_runs_an_older_release_is_named() {
    let server = Server::with(setting("99.0.0")).await;
    let refusal = server
        .admin()
        .post(MAPS, &annotated("example.io/new", ""))
        .await
        .text;
    assert!(
        refusal.contains(&format!("upgrade member 1 ({OWN})")),
        "{refusal}"
    );
}

#[tokio::test]
async fn member_that_is_down_counts_with_its_recorded_release() {
    for (recorded, refusal) in [
        (String::new(), Some("member b (version unknown)")),
        (format!(r#""release":"{OWN}","#), None),
    ] {
        let server = Server::with(setting(OWN)).await;
        let data = tempfile::tempdir().unwrap();
        // It accepts no connection, so it stays a learner that never answers.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let down = Store::open(fairlead_store::Config {
            data_dir: data.path().to_owned(),
            member: MemberId(2),
            cluster_id: "test".to_owned(),
            endpoint: format!("http://{}", closed.local_addr().unwrap()),
            tls: None,
            timing: Timing::default(),
            limits: fairlead_store::Limits::default(),
        });
        let (down, mut members) = (down.await.unwrap(), server.store.follow_members());
        tokio::select! {
            joined = down.join(&server.endpoint) => panic!("{joined:?}"),
            () = async { while members.next().await.unwrap().len() < 2 {} } => {}
        }
        let record = Op::Put {
            key: Key::raw("/members/2"),
            expect: Expect::Any,
            value: RevisionedBytes {
                head: format!(r#"{{"version":1,"name":"b",{recorded}"revision":"#).into(),
                tail: "}".into(),
            },
            index: std::sync::Arc::default(),
        };
        let (checks, ops) = (Vec::new(), vec![record]);
        server
            .store
            .commit(Transaction { checks, ops })
            .await
            .unwrap();
        let response = server
            .admin()
            .post(MAPS, &annotated("example.io/new", ""))
            .await;
        match refusal {
            Some(text) => assert!(response.text.contains(text), "{}", response.text),
            None => drop(response.expect(201)),
        }
    }
}

#[tokio::test]
async fn older_machine_cannot_join_while_an_object_needs_more() {
    let server = Server::with(setting(OWN)).await;
    let (admin, gate) = (server.admin(), &server.version_gate);
    let node_refusal = |name: &str, release: &str| {
        let json = agent(name, release).to_string();
        let checked = gate.check_agent(&server.store.snapshot(), name, json.as_bytes());
        checked.err().map(|why| why.to_string()).unwrap_or_default()
    };
    let refusals = |release: &str| {
        let checked = gate.check_member(&server.store.snapshot(), release.parse().unwrap());
        [
            checked.err().map(|why| why.to_string()).unwrap_or_default(),
            node_refusal("new", release),
        ]
    };
    let last = behind(1);
    assert_eq!(refusals(&last), ["", ""]);
    for refusal in refusals(&behind(2)) {
        assert!(
            refusal.ends_with("upgrade it one minor release at a time"),
            "{refusal}"
        );
    }

    admin
        .post(NODES, &agent("downgraded", OWN))
        .await
        .expect(201);
    admin
        .post(TRIGGERS, &trigger("web", &json!({"range": "1.x"})))
        .await
        .expect(201);
    let expected = format!(
        "but spec.poll.range of Trigger default/web needs {OWN}: install {OWN} on this machine"
    );
    for refusal in refusals(&last)
        .into_iter()
        .chain([node_refusal("downgraded", &last)])
    {
        assert!(refusal.contains(&expected), "{refusal}");
    }
    assert_eq!(refusals(OWN), ["", ""]);
    add_old_node(&admin).await;
    assert_eq!(
        node_refusal("old", &last),
        "",
        "it has always run that release"
    );

    admin.delete(&format!("{TRIGGERS}/web")).await.expect(200);
    assert_eq!(refusals(&last), ["", ""]);
}
