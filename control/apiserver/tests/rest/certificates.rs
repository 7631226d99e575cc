//! CertificateSigningRequests: who asked, who may approve, and who may sign.

use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_pki::Authority;
use serde_json::{Value, json};

use crate::{
    fixture::Server,
    rbac::{assert_refused, grant},
};

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

fn request(pem: &str, signer: &str) -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "r"},
        "spec": {"request": BASE64_STANDARD.encode(pem), "signerName": signer, "usages": ["client auth"]},
    })
}

fn sample() -> Value {
    let (pem, _) = fairlead_pki::certificate_request("jane").unwrap();
    request(&pem, "example.com/a")
}

fn conditions(kinds: &[&str]) -> Value {
    let conditions = kinds
        .iter()
        .map(|kind| json!({"type": kind, "status": "True"}));
    json!({"status": {"conditions": Vec::from_iter(conditions)}})
}

fn certificate(pem: &str) -> Value {
    json!({"status": {"certificate": BASE64_STANDARD.encode(pem)}})
}

#[tokio::test]
async fn request_names_its_sender_and_keeps_its_spec() {
    let server = Server::start().await;
    let (admin, path) = (server.admin(), format!("{REQUESTS}/r"));
    let mut forged = sample();
    forged["spec"]["username"] = "other".into();
    forged["spec"]["uid"] = "other".into();
    let headers = [("content-type", "application/apply-patch+yaml")];
    let (applied, body) = (format!("{path}?fieldManager=m"), forged.to_string());
    assert_refused(
        admin.send("PATCH", &applied, &headers, &body).await,
        403,
        "the sender's",
    );
    forged["status"] = conditions(&["Approved"])["status"].take();
    let created = admin.post(REQUESTS, &forged).await.expect(201);
    let spec = &created["spec"];
    assert_eq!(
        (&spec["username"], &spec["uid"]),
        (&json!("admin"), &Value::Null)
    );
    assert_eq!(created["status"], json!({}));
    for below in ["", "/approval", "/status"] {
        let patch =
            json!({"metadata": {"annotations": {"a": below}}, "spec": {"username": "other"}});
        let patched = admin
            .patch(&format!("{path}{below}"), "merge", &patch)
            .await
            .expect(200);
        assert_eq!(patched["spec"], *spec);
        assert_eq!(patched["metadata"]["annotations"]["a"], below);
    }
    let selected = format!("{REQUESTS}?fieldSelector=spec.signerName=example.com/a");
    assert_eq!(
        admin.get(&selected).await.expect(200)["items"][0]["spec"],
        *spec
    );
}

#[tokio::test]
async fn malformed_request_and_one_for_administrators_are_refused() {
    let server = Server::start().await;
    let masters = include_str!("../../../../lib/pki/testdata/masters.csr");
    for (pem, code, says) in [
        ("text", 422, "PEM block type must be CERTIFICATE REQUEST"),
        (masters, 403, "system:masters group is not allowed"),
    ] {
        let request = request(pem, "kubernetes.io/kube-apiserver-client");
        assert_refused(server.admin().post(REQUESTS, &request).await, code, says);
    }
}

#[tokio::test]
async fn approving_and_signing_each_need_their_verb_on_the_signer() {
    let server = Server::start().await;
    server.admin().post(REQUESTS, &sample()).await.expect(201);
    for (user, verb, signer) in [
        ("approver", "approve", "example.com/*"),
        ("signer", "sign", "example.com/a"),
        ("stranger", "*", "example.com/b"),
    ] {
        let rule = json!({
            "verbs": ["patch", verb], "apiGroups": [GROUP], "resourceNames": ["r", signer],
            "resources": ["signers", "*/approval", "*/status"],
        });
        grant(&server, user, rule).await;
    }
    let issued = Authority::generate("issued").unwrap();
    let issued = issued.certificate_pem();
    let approved = conditions(&["Approved"]);
    for (user, below, patch, code, says) in [
        (
            "signer",
            "approval",
            approved.clone(),
            403,
            "not permitted to approve",
        ),
        (
            "stranger",
            "approval",
            approved.clone(),
            403,
            "not permitted to approve",
        ),
        (
            "signer",
            "status",
            approved.clone(),
            422,
            "may not add a condition",
        ),
        ("approver", "approval", approved, 200, ""),
        (
            "approver",
            "approval",
            conditions(&["Denied"]),
            422,
            "may not remove",
        ),
        // It is ignored, or the signer could not write its own below.
        ("approver", "approval", certificate("own"), 200, ""),
        (
            "approver",
            "status",
            certificate(issued),
            403,
            "not permitted to sign",
        ),
        (
            "signer",
            "status",
            certificate("text"),
            422,
            "at least one CERTIFICATE",
        ),
        ("signer", "status", certificate(issued), 200, ""),
        (
            "signer",
            "status",
            conditions(&["Approved", "Noted"]),
            200,
            "",
        ),
        (
            "signer",
            "status",
            certificate(&issued.repeat(2)),
            422,
            "may not modify",
        ),
    ] {
        let (client, path) = (server.client(user, None), format!("{REQUESTS}/r/{below}"));
        let response = client.patch(&path, "merge", &patch).await;
        assert!(response.text.contains(says), "{}", response.text);
        response.expect(code);
    }
    let stored = server
        .admin()
        .get(&format!("{REQUESTS}/r/approval"))
        .await
        .expect(200);
    for position in 0..2 {
        let condition = &stored["status"]["conditions"][position];
        assert!(
            condition["lastUpdateTime"].is_string() && condition["lastTransitionTime"].is_string()
        );
    }
}

#[tokio::test]
async fn node_has_only_a_few_small_requests() {
    let server = Server::start().await;
    let node = server.client("system:node:a", Some("system:nodes"));
    let mut request = sample();
    request["metadata"]["annotations"] = json!({"a": "x".repeat(255 << 10)});
    request["metadata"]["labels"] =
        Value::from_iter((0..200).map(|number| (format!("label-{number}"), "value")));
    assert_refused(node.post(REQUESTS, &request).await, 403, "256 KiB");
    for number in 0..32 {
        request["metadata"] = json!({"name": format!("r{number}")});
        node.post(REQUESTS, &request).await.expect(201);
    }
    assert_refused(node.post(REQUESTS, &sample()).await, 403, "32 requests");
    server.admin().post(REQUESTS, &sample()).await.expect(201);
}
