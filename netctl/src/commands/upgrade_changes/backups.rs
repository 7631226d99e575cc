//! Changes to the backups of claims.

use fairlead_api::{
    k8s_openapi::api::{
        core::v1::{Namespace, Pod},
        networking::v1::NetworkPolicy,
    },
    tenancy::{self, TENANT},
    volume_backup::{COMMAND, VOLUME, VolumeBackup},
};
use serde_json::Value;

use super::{
    Change, Concerned, Objects, V0_4_0,
    objects::{items, text},
};

pub(super) const CHANGES: &[Change] = &[
    Change {
        release: V0_4_0,
        name: "backup-command-with-several-claims",
        effect: "So far, the backups of all these pods' claims hold only the output of `backup-command`. New ones hold the files, and the output becomes an extra backup that only its id restores.",
        remedy: "Name the volume that the output stands for in the annotation `net.fairlead.io/backup-volume`. Then back up the other claims.",
        find: commands_without_a_volume,
    },
    Change {
        release: V0_4_0,
        name: "backup-of-unready-pod",
        effect: "A backup waits for the claim's pod to be ready. If the pod stays unready, the run fails, and a restore prefers older backups to its own.",
        remedy: "Make these pods ready, or fix their readiness probes.",
        find: unready_pods,
    },
    Change {
        release: V0_4_0,
        name: "backup-through-proxy",
        effect: "If the node has an HTTP proxy in /etc/fairlead/proxy.env, a backup reaches an S3 server on the Internet through that proxy. These backups fail if their namespace's policies block the proxy.",
        remedy: "If the nodes have no proxy, or the server has a private address, do nothing. Otherwise let pods with the label `net.fairlead.io/mover` reach the proxy, or add the server to `no_proxy` on the nodes.",
        find: s3_backups_behind_policies,
    },
];

fn commands_without_a_volume(objects: &Objects) -> Vec<Concerned> {
    let workloads = objects.workloads().into_iter().filter(|workload| {
        let annotations = &workload.pod["metadata"]["annotations"];
        let volumes = items(&workload.pod["spec"]["volumes"]).iter();
        let claims = volumes
            .filter(|it| it["persistentVolumeClaim"].is_object() || it["ephemeral"].is_object());
        annotations[COMMAND].is_string() && annotations[VOLUME].is_null() && claims.count() > 1
    });
    workloads.map(|workload| workload.owner).collect()
}

fn unready_pods(objects: &Objects) -> Vec<Concerned> {
    let is_saved = |pod: &Value, claim: &str| {
        let all = objects.list::<VolumeBackup>().iter();
        let own = all.filter(|it| it["metadata"]["namespace"] == pod["metadata"]["namespace"]);
        let mut claims = own.flat_map(|it| items(&it["status"]["claims"]));
        claims.any(|it| it["name"] == claim)
    };
    let mut found = Vec::new();
    for pod in objects.list::<Pod>() {
        let mut conditions = items(&pod["status"]["conditions"]).iter();
        let is_ready =
            conditions.any(|it| it["type"] == "ContainersReady" && it["status"] == "True");
        if pod["status"]["phase"] == "Running" && !is_ready {
            let volumes = items(&pod["spec"]["volumes"]).iter();
            let claims = volumes.map(|it| text(&it["persistentVolumeClaim"]["claimName"]));
            let saved = claims.filter(|claim| is_saved(pod, claim));
            found.extend(saved.map(|claim| Concerned::of(pod).with(format!("claim {claim}"))));
        }
    }
    found
}

fn s3_backups_behind_policies(objects: &Objects) -> Vec<Concerned> {
    let limits_egress = |namespace: &str| {
        let own = objects.get::<Namespace>("", namespace);
        let tenant = own.and_then(|it| it["metadata"]["labels"][TENANT].as_str());
        let all = objects.list::<NetworkPolicy>().iter();
        let policies = all.filter(|it| it["metadata"]["namespace"] == namespace);
        let mut directions = policies.flat_map(|it| items(&it["spec"]["policyTypes"]));
        tenancy::is_tenant(tenant) || directions.any(|it| it == "Egress")
    };
    let backups = objects.list::<VolumeBackup>().iter();
    let concerned = backups.filter_map(|backup| {
        let url = backup["spec"]["destination"]["s3"]["url"].as_str()?;
        limits_egress(text(&backup["metadata"]["namespace"]))
            .then(|| Concerned::of(backup).with(url.to_owned()))
    });
    concerned.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::upgrade_changes::testing::{check, object};

    fn with_claims(names: &[&str]) -> Value {
        let volumes = names
            .iter()
            .map(|name| json!({"persistentVolumeClaim": {"claimName": name}}));
        json!({"volumes": Value::from_iter(volumes)})
    }

    #[test]
    fn only_commands_that_name_none_of_several_claims_are_named() {
        let pod = |name: &str, annotations: Value, claims: &[&str]| {
            let fields =
                json!({"metadata": {"annotations": annotations}, "spec": with_claims(claims)});
            object("Pod", name, fields)
        };
        let stored = [
            pod("shop/one", json!({COMMAND: "dump"}), &["a"]),
            pod("shop/two", json!({COMMAND: "dump"}), &["a", "b"]),
            pod(
                "shop/named",
                json!({COMMAND: "dump", VOLUME: "a"}),
                &["a", "b"],
            ),
            pod("shop/plain", json!({}), &["a", "b"]),
        ];
        check(commands_without_a_volume, &stored, &["Pod shop/two"]);
    }

    #[test]
    fn only_unready_pods_of_saved_claims_are_named() {
        let pod = |name: &str, ready: &str| {
            let status = json!({"phase": "Running", "conditions": [{"type": "ContainersReady", "status": ready}]});
            object(
                "Pod",
                name,
                json!({"spec": with_claims(&["data", "cache"]), "status": status}),
            )
        };
        let stored = [
            object(
                "VolumeBackup",
                "shop/all",
                json!({"status": {"claims": [{"name": "data"}]}}),
            ),
            pod("shop/ready", "True"),
            pod("shop/unready", "False"),
            pod("bank/unready", "False"),
        ];
        check(unready_pods, &stored, &["Pod shop/unready: claim data"]);
    }

    #[test]
    fn only_s3_backups_of_namespaces_with_limited_egress_are_named() {
        let backup = |name: &str, kind: &str| {
            let destination = json!({kind: {"url": "https://s3.example.com/all"}});
            let fields = json!({"spec": {"destination": destination}});
            object("VolumeBackup", name, fields)
        };
        let policy = |name: &str, direction: &str| {
            let fields = json!({"spec": {"policyTypes": [direction]}});
            object("NetworkPolicy", name, fields)
        };
        let tenant = json!({"metadata": {"labels": {TENANT: "true"}}});
        let stored = [
            object("Namespace", "ann", tenant),
            backup("ann/nightly", "s3"),
            backup("ann/elsewhere", "sftp"),
            policy("bank/closed", "Egress"),
            backup("bank/nightly", "s3"),
            policy("shop/closed", "Ingress"),
            backup("shop/nightly", "s3"),
        ];
        let expected = [
            "VolumeBackup ann/nightly: https://s3.example.com/all",
            "VolumeBackup bank/nightly: https://s3.example.com/all",
        ];
        check(s3_backups_behind_policies, &stored, &expected);
    }
}
