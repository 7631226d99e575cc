//! The member that is measured, with one optional step of a request turned on or off.

use std::ffi::OsStr;

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control, Login, send_all};
use serde::Serialize;
use serde_json::{Value, json};

/// The collection that requests go to.
pub(crate) const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// The namespace that has a ResourceQuota in the comparison.
pub(crate) const LIMITED: &str = "limited";

/// How many clients send requests at a time.
pub(crate) const CLIENTS: usize = 16;

/// With its metadata, a ConfigMap with so much data takes about 1 KB.
const DATA_BYTES: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Setting {
    Plain,
    /// Its difference from the first shows the noise.
    PlainAgain,
    WithoutOwnership,
    Token,
    Quota,
    Policy,
    Audit,
}

/// A running member, and the credentials of its clients.
pub(crate) struct Member {
    pub(crate) control: Control,
    pub(crate) login: Login,
    _audit_files: tempfile::TempDir,
}

impl Member {
    pub(crate) fn run<T: Send>(
        &self,
        work: impl AsyncFnOnce(&Control, &Login) -> Result<T> + Send,
    ) -> Result<T> {
        self.control
            .run(async || work(&self.control, &self.login).await)
    }
}

impl Setting {
    pub(crate) const ALL: [Self; 7] = [
        Self::Plain,
        Self::PlainAgain,
        Self::WithoutOwnership,
        Self::Token,
        Self::Quota,
        Self::Policy,
        Self::Audit,
    ];

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Plain => "administrator",
            Self::PlainAgain => "the same on a second member",
            Self::WithoutOwnership => "without field ownership",
            Self::Token => "token, RBAC and fairness",
            Self::Quota => "ResourceQuota",
            Self::Policy => "ValidatingAdmissionPolicy",
            Self::Audit => "audit log, level Metadata",
        }
    }

    /// Starts a member in this setting, and runs `work` with the credentials of its clients.
    pub(crate) fn run<T: Send>(
        self,
        work: impl AsyncFnOnce(&Control, &Login) -> Result<T> + Send,
    ) -> Result<T> {
        self.start()?.run(work)
    }

    pub(crate) fn start(self) -> Result<Member> {
        let files = tempfile::tempdir().context("make a folder for the audit log")?;
        let (policy, log) = (files.path().join("policy"), files.path().join("log"));
        let mut arguments = Vec::new();
        if self == Self::Audit {
            let rules = json!({
                "apiVersion": "audit.k8s.io/v1", "kind": "Policy",
                "omitStages": ["RequestReceived"], "rules": [{"level": "Metadata"}],
            });
            std::fs::write(&policy, rules.to_string()).context("write the audit policy")?;
            arguments.extend([OsStr::new("--audit-policy-file"), policy.as_os_str()]);
            arguments.extend([OsStr::new("--audit-log-path"), log.as_os_str()]);
        }
        let control = Control::start(&arguments)?;
        let login = control.run(async || {
            let mut admin = Connection::open(&control.login).await?;
            let mut last = Value::Null;
            for call in self.preparation() {
                last = admin.json(call).await?;
            }
            Ok(Login {
                token: last["status"]["token"].as_str().map(str::to_owned),
                ..control.login.clone()
            })
        })?;
        Ok(Member {
            control,
            login,
            _audit_files: files,
        })
    }

    /// Creates an object for each client. Once an object's `managedFields` are cleared, updates track no owners.
    pub(crate) async fn create_own_objects(self, login: &Login) -> Result<()> {
        fill(login, MAPS, CLIENTS).await?;
        if self == Self::WithoutOwnership {
            let mut admin = Connection::open(login).await?;
            for client in 0..CLIENTS {
                let name = format!("map-{client}");
                let path = format!("{MAPS}/{name}");
                admin
                    .send(Call::patch(
                        &path,
                        json!({"metadata": {"managedFields": [{}]}}),
                    ))
                    .await?;
                let updated = admin
                    .json(Call::put(path, config_map(&name, u64::MAX)))
                    .await?;
                ensure!(
                    updated["metadata"]["managedFields"].is_null(),
                    "{name} still has owners"
                );
            }
        }
        Ok(())
    }

    /// If the clients need a token, the last request asks for it.
    fn preparation(self) -> Vec<Call> {
        let metadata = json!({"name": "bench"});
        match self {
            Self::Plain | Self::PlainAgain | Self::WithoutOwnership | Self::Audit => Vec::new(),
            Self::Token => {
                let accounts = "/api/v1/namespaces/default/serviceaccounts";
                let binding = json!({
                    "metadata": metadata,
                    "roleRef": {"kind": "ClusterRole", "name": "edit"},
                    "subjects": [{"kind": "ServiceAccount", "name": "bench", "namespace": "default"}],
                });
                let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
                vec![
                    Call::post(accounts, json!({"metadata": metadata})),
                    Call::post(bindings, binding),
                    Call::post(format!("{accounts}/bench/token"), json!({"spec": {}})),
                ]
            }
            Self::Quota => {
                let quota = json!({"metadata": metadata, "spec": {"hard": {"configmaps": "1G"}}});
                vec![Call::post(
                    "/api/v1/namespaces/default/resourcequotas",
                    quota,
                )]
            }
            Self::Policy => {
                let group = "/apis/admissionregistration.k8s.io/v1";
                let rule = json!({
                    "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"],
                    "operations": ["CREATE", "UPDATE"],
                });
                let policy = json!({"metadata": metadata, "spec": {
                    "matchConstraints": {"resourceRules": [rule]},
                    "validations": [{"expression": "object.data.all(key, key.size() < 64)"}],
                }});
                let binding = json!({"metadata": metadata, "spec": {
                    "policyName": "bench", "validationActions": ["Deny"],
                }});
                vec![
                    Call::post(format!("{group}/validatingadmissionpolicies"), policy),
                    Call::post(
                        format!("{group}/validatingadmissionpolicybindings"),
                        binding,
                    ),
                ]
            }
        }
    }
}

/// A ConfigMap that differs for every `serial`.
pub(crate) fn config_map(name: &str, serial: u64) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
        "data": {"serial": serial.to_string(), "text": "x".repeat(DATA_BYTES)},
    })
}

/// Creates `count` ConfigMaps in a collection, named `map-0` and so on.
pub(crate) async fn fill(login: &Login, collection: &str, count: usize) -> Result<()> {
    let create = |number| {
        vec![Call::post(
            collection,
            config_map(&format!("map-{number}"), 0),
        )]
    };
    send_all(
        login,
        "ConfigMaps",
        (0..count).map(create).collect(),
        CLIENTS,
    )
    .await
}
