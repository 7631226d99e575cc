//! DNS-01 with Debian's BIND, at an issuer that demands an external account.

use std::fs;

use anyhow::{Context, Result, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use testbed::{
    Deadline,
    cluster::{CLIENT, Cluster, Host},
};

use super::{Pebble, apply, object};

/// Its base64 has no padding, and is the same in both alphabets.
const KEY: &str = "a key that only this test uses, for TSIG and EAB";
const HEAD: &str =
    "$TTL 60\n@ SOA ns.wild.test. ops.wild.test. 1 60 60 600 1\n@ NS ns.wild.test.\n";

/// `wild.test` takes updates. `far.test` stands for a domain at another provider.
fn start_named(pebble: &mut Pebble, cluster: &Cluster, key: &str) -> Result<()> {
    let config = include_str!("named.conf")
        .replace("ADDRESS", &CLIENT.to_string())
        .replace("SECRET", key)
        .replace("FOLDER", &pebble.folder.display().to_string());
    fs::write(pebble.file("named.conf"), config)?;
    let root = format!(
        "{HEAD}wild.test. NS ns.wild.test.\nns.wild.test. A {CLIENT}\n_acme-challenge.far.test. CNAME far.wild.test.\n"
    );
    fs::write(pebble.file("root.zone"), root)?;
    let wild = format!("{HEAD}ns A {CLIENT}\n_acme-challenge TXT theirs\n");
    fs::write(pebble.file("wild.zone"), wild)?;
    let program = cluster.workspace().tools().join("bind9/usr/sbin/named");
    let config = pebble.file("named.conf");
    let named = cluster.launch(Host::Client, program)?;
    let named = named.arguments(["-g", "-n", "1", "-c", config.as_str()]);
    pebble.spawn(named, "named.log")?;
    cluster.wait_for(Deadline::seconds(30), "named answers", || {
        Ok((texts(cluster, "_acme-challenge.wild.test")? == "\"theirs\"").then_some(()))
    })
}

fn texts(cluster: &Cluster, name: &str) -> Result<String> {
    let found = cluster.exec(Host::Client, "dig", &["+short", "@127.0.0.1", name, "TXT"])?;
    Ok(found.trim().to_owned())
}

fn in_namespace(namespace: &str, mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!(namespace);
    object
}

/// The namespace `wild` has the grant, and the Gateway of `ungranted` names the same host.
fn objects(key: &str) -> [Value; 6] {
    let hosts = ["wild.test", "*.wild.test", "far.test"];
    let spec = json!({
        "rules": [{"host": "wild.test"}, {"host": "a.wild.test"}, {"host": "far.test"}],
        "tls": [{"hosts": hosts, "secretName": "wild"}],
    });
    let mut ingress = object("networking.k8s.io/v1", "Ingress", "wild", spec);
    ingress["metadata"]["annotations"] = json!({"cert-manager.io/cluster-issuer": "former"});
    let tls = json!({"certificateRefs": [{"name": "wild"}]});
    let listener = json!({"name": "https", "port": 443, "protocol": "HTTPS", "hostname": "*.wild.test", "tls": tls});
    let version = "gateway.networking.k8s.io/v1";
    let spec = json!({"gatewayClassName": "wild", "listeners": [listener]});
    let mut gateway = object(version, "Gateway", "wild", spec);
    gateway["metadata"]["annotations"] = json!({"net.fairlead.io/acme": "true"});
    let class = json!({"controllerName": "fairlead.io/proxy"});
    let grant = json!({"fairlead.io/hosts": hosts.join(",")});
    let keys = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "acme-keys"}, "stringData": {"key": key}});
    [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "wild", "annotations": grant}}),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ungranted"}}),
        in_namespace("kube-system", keys),
        in_namespace("wild", ingress),
        object(version, "GatewayClass", "wild", class),
        in_namespace("ungranted", gateway),
    ]
}

pub(super) fn check(cluster: &mut Cluster) -> Result<()> {
    let (kubectl, key) = (cluster.kubectl()?, BASE64_STANDARD.encode(KEY));
    let secret = json!({"namespace": "kube-system", "name": "acme-keys", "key": "key"});
    let server = CLIENT.to_string();
    let updates =
        json!({"server": server, "keyName": "acme", "algorithm": "hmac-sha512", "secret": secret});
    let acme = json!({
        "externalAccount": {"keyID": "ours", "secret": secret},
        "certManagerIssuers": ["former"],
        "dnsResolvers": [server],
        "dnsZones": [{"name": "wild.test", "delegatedDomains": ["far.test"], "rfc2136": updates}],
    });
    let config =
        json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"ours": key}});
    let mut pebble = Pebble::new(cluster);
    start_named(&mut pebble, cluster, &key)?;
    pebble.start(cluster, "127.0.0.1:53", config, acme)?;
    apply(cluster, &objects(&key))?;

    let vip = cluster.wait_for(Deadline::seconds(60), "the Ingress has an address", || {
        let ingress = kubectl.json("get ingress wild -n wild -o json")?;
        let vip = ingress["status"]["loadBalancer"]["ingress"][0]["ip"].as_str();
        Ok(Some(vip.context("the status has no address")?.to_owned()))
    })?;
    let first = pebble.served(cluster, ("a.wild.test", &vip), "")?;
    pebble.served(cluster, ("wild.test", &vip), "")?;
    pebble.served(cluster, ("far.test", &vip), "")?;
    // The renewal finds the bound account again.
    let account = "get secret -n kube-system fairlead-acme-account-wild -o json";
    let bound = kubectl.json(account)?["data"]["key.der"].take();
    pebble.served(cluster, ("a.wild.test", &vip), &first)?;
    ensure!(
        bound.is_string() && kubectl.json(account)?["data"]["key.der"] == bound,
        "the account has changed"
    );

    cluster.wait_for(Deadline::seconds(90), "only their record is left", || {
        let left = [
            texts(cluster, "_acme-challenge.wild.test")?,
            texts(cluster, "far.wild.test")?,
        ];
        ensure!(left == ["\"theirs\"", ""], "the zone has {left:?}");
        Ok(Some(()))
    })?;
    let events = "get events -n ungranted --field-selector reason=CertificateNotOrdered";
    cluster.wait_for_text(
        Deadline::seconds(90),
        events,
        "granted to another namespace",
    )?;
    ensure!(
        !kubectl.run("get secret wild -n ungranted")?.success,
        "a namespace without the grant has the certificate"
    );
    Ok(())
}
