//! The objects of a new tenant.

use std::{fmt, net::IpAddr};

use anyhow::anyhow;
use clap::Args;
use fairlead_api::{
    host_grant::{self, HostGrant},
    names,
    network::VPC_LABEL,
    tenancy::TENANT,
    tenant::{self, OBJECT_NAME, QUOTA},
};
use ipnetwork::IpNetwork;
use serde_json::{Value, json};

/// The ServiceAccount of a tenant's kubeconfigs, and its RoleBinding.
pub(super) const ACCOUNT: &str = "tenant-admin";
pub(super) const NETWORK: &str = "net.fairlead.io/v1alpha1";
pub(super) const RBAC: &str = "rbac.authorization.k8s.io/v1";

#[derive(Args)]
pub(crate) struct Tenant {
    /// The tenant's namespace.
    #[arg(value_parser = name)]
    pub(super) name: String,
    /// A host name for its Ingresses and routes, or `*.DOMAIN` for all names below a domain. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) host: Vec<String>,
    /// An address that its Services may list in externalIPs. May be repeated.
    #[arg(long, value_delimiter = ',')]
    address: Vec<IpAddr>,
    /// A CIDR, range or address for an AddressPool of its own. May be repeated.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    pool: Vec<String>,
    /// Put it into this VPC, which must exist unless --vpc-cidr is given.
    #[arg(long, value_name = "NAME")]
    vpc: Option<String>,
    /// Create a VPC and a subnet with this range, one for each family. Both get the name in --vpc, or else the tenant's
    /// name.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    vpc_cidr: Vec<IpNetwork>,
    /// Change a limit of its quota, such as pods=200 or requests.cpu=16. The amount `none` removes it. May be repeated.
    #[arg(long, value_name = "RESOURCE=AMOUNT", value_delimiter = ',')]
    quota: Vec<String>,
}

/// An object, and the path at which it is created.
pub(super) struct Object {
    pub(super) collection: String,
    pub(super) body: Value,
}

pub(super) fn name(text: &str) -> Result<String, &'static str> {
    match names::dns_1123_label(text) {
        None => Ok(text.to_owned()),
        Some(_) => Err("a namespace's name has up to 63 lower-case letters, digits and inner '-'"),
    }
}

impl Tenant {
    /// In the order in which they can be created.
    pub(super) fn objects(&self) -> anyhow::Result<Vec<Object>> {
        let name = &self.name;
        let (hosts, quota) = (self.host.join(","), self.quota.join(","));
        HostGrant::parse(&hosts).map_err(|why| anyhow!("--host: {why}"))?;
        tenant::limits(&quota).map_err(|why| anyhow!("--quota: {why}"))?;
        let mut objects = Vec::new();
        let mut metadata = json!({"name": name, "labels": {TENANT: "true"}});
        let vpc = self.vpc.as_ref().unwrap_or(name);
        if self.vpc.is_some() || !self.vpc_cidr.is_empty() {
            metadata["labels"][VPC_LABEL] = json!(vpc);
        }
        if !self.vpc_cidr.is_empty() {
            let cidrs = Vec::from_iter(self.vpc_cidr.iter().map(ToString::to_string));
            for (kind, spec) in [
                ("Vpc", json!({"cidrs": cidrs})),
                ("Subnet", json!({"vpc": vpc, "cidrs": cidrs})),
            ] {
                let body = json!({"metadata": {"name": vpc}, "spec": spec});
                objects.push(Object::new(NETWORK, kind, body));
            }
        }
        for (key, value) in [(host_grant::ANNOTATION, hosts), (QUOTA, quota)] {
            if !value.is_empty() {
                metadata["annotations"][key] = value.into();
            }
        }
        objects.push(Object::new(
            "v1",
            "Namespace",
            json!({"metadata": metadata}),
        ));
        objects.extend(access(name));
        objects.extend(self.grants_of_addresses());
        Ok(objects)
    }

    fn grants_of_addresses(&self) -> Vec<Object> {
        let name = format!("{OBJECT_NAME}-{}", self.name);
        let mut objects = Vec::new();
        if !self.pool.is_empty() {
            let spec = json!({"addresses": self.pool, "namespaces": [self.name], "priority": 0});
            let body = json!({"metadata": {"name": name}, "spec": spec});
            objects.push(Object::new(NETWORK, "AddressPool", body));
        }
        if !self.address.is_empty() {
            let rule = json!({
                "apiGroups": ["net.fairlead.io"], "resources": ["externalips"], "verbs": ["use"],
                "resourceNames": self.address,
            });
            let role = json!({"metadata": {"name": name}, "rules": [rule]});
            let accounts = format!("system:serviceaccounts:{}", self.name);
            let binding = json!({
                "metadata": {"name": name}, "roleRef": cluster_role(&name),
                "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": accounts}],
            });
            objects.push(Object::new(RBAC, "ClusterRole", role));
            objects.push(Object::new(RBAC, "ClusterRoleBinding", binding));
        }
        objects
    }
}

/// The account of a tenant's kubeconfigs, and the binding that makes it the namespace's `admin`.
pub(super) fn access(namespace: &str) -> [Object; 2] {
    let metadata = json!({"name": ACCOUNT, "namespace": namespace});
    let binding = json!({
        "metadata": metadata, "roleRef": cluster_role("admin"),
        "subjects": [{"kind": "ServiceAccount", "name": ACCOUNT, "namespace": namespace}],
    });
    [
        Object::new("v1", "ServiceAccount", json!({"metadata": metadata})),
        Object::new(RBAC, "RoleBinding", binding),
    ]
}

fn cluster_role(name: &str) -> Value {
    json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name})
}

impl Object {
    fn new(api_version: &str, kind: &str, rest: Value) -> Self {
        let root = if api_version == "v1" { "api" } else { "apis" };
        let namespace = rest["metadata"]["namespace"].as_str();
        let namespace = namespace.map_or_else(String::new, |name| format!("namespaces/{name}/"));
        let mut body = json!({"apiVersion": api_version, "kind": kind});
        for (key, value) in rest.as_object().into_iter().flatten() {
            body[key] = value.clone();
        }
        Self {
            collection: format!("/{root}/{api_version}/{namespace}{}s", kind.to_lowercase()),
            body,
        }
    }

    pub(super) fn is_namespaced(&self) -> bool {
        self.body["metadata"]["namespace"].is_string()
    }
}

/// As kubectl names it: `namespace/shop`.
impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.body["kind"].as_str().unwrap_or_default();
        let name = self.body["metadata"]["name"].as_str().unwrap_or_default();
        write!(f, "{}/{name}", kind.to_lowercase())
    }
}
