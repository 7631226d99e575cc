//! The locations where a persistent volume can live.

use fairlead_api::names;
use fairlead_api::status::FieldError;
use serde_json::Value;

use crate::kinds::defaults::set;
use crate::kinds::located::Located;
use crate::kinds::volume::driver_name;

/// Each source with the members that it requires, in the order in which upstream checks them.
const SOURCES: [(&str, &[&str]); 22] = [
    ("hostPath", &["path"]),
    ("gcePersistentDisk", &["pdName"]),
    ("awsElasticBlockStore", &["volumeID"]),
    ("glusterfs", &["endpoints", "path"]),
    ("flocker", &[]),
    ("nfs", &["server", "path"]),
    ("rbd", &["monitors", "image"]),
    ("quobyte", &["volume"]),
    ("cephfs", &["monitors"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("cinder", &["volumeID"]),
    ("fc", &[]),
    ("flexVolume", &["driver"]),
    ("azureFile", &["secretName", "shareName"]),
    ("vsphereVolume", &["volumePath"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("local", &["path"]),
    ("storageos", &["volumeName"]),
    ("csi", &["volumeHandle"]),
];
const DEFAULTS: [(&str, &str, &str); 10] = [
    ("hostPath", "type", ""),
    ("iscsi", "iscsiInterface", "default"),
    ("rbd", "pool", "rbd"),
    ("rbd", "user", "admin"),
    ("rbd", "keyring", "/etc/ceph/keyring"),
    ("azureDisk", "cachingMode", "ReadWrite"),
    ("azureDisk", "kind", "Shared"),
    ("azureDisk", "fsType", "ext4"),
    ("scaleIO", "storageMode", "ThinProvisioned"),
    ("scaleIO", "fsType", "xfs"),
];
const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    SOURCES.into_iter().map(|(name, _)| name)
}

pub(super) fn default(spec: &mut Value) {
    for (source, key, value) in DEFAULTS {
        if let Some(source) = spec.get_mut(source) {
            set(source, key, value);
        }
    }
    if let Some(disk) = spec.get_mut("azureDisk") {
        set(disk, "readOnly", false);
    }
}

/// Checks that the spec has exactly one source, and that source.
pub(super) fn validate(spec: &Located<'_>, volume_name: &str) -> Vec<FieldError> {
    let mut given = SOURCES
        .into_iter()
        .filter(|(name, _)| spec.get(name).is_set());
    let Some((name, required)) = given.next() else {
        return vec![spec.required("must specify a volume type")];
    };
    let source = spec.get(name);
    let mut errors: Vec<_> = required
        .iter()
        .filter_map(|key| source.get(key).not_empty(""))
        .collect();
    errors.extend(match name {
        "hostPath" => [
            no_backsteps(&source),
            Vec::from_iter(source.get("type").one_of(&HOST_PATH_TYPES)),
        ]
        .concat(),
        "local" => {
            let affinity = spec.get("nodeAffinity");
            let missing = (!affinity.is_set())
                .then(|| affinity.required("Local volume requires node affinity"));
            [no_backsteps(&source), Vec::from_iter(missing)].concat()
        }
        "nfs" => source.get("path").follows(|path| {
            (!path.starts_with('/')).then(|| "must be an absolute path".to_owned())
        }),
        "gcePersistentDisk" | "awsElasticBlockStore" => {
            Vec::from_iter(one_byte(&source.get("partition"), 1))
        }
        "glusterfs" => source
            .get("endpointsNamespace")
            .follows(names::dns_1123_label),
        "cinder" => secret(&source.get("secretRef")),
        "storageos" => [
            source
                .get("volumeName")
                .optional_name(names::dns_1123_label),
            source
                .get("volumeNamespace")
                .optional_name(names::dns_1123_label),
            secret(&source.get("secretRef")),
        ]
        .concat(),
        "csi" => csi(&source),
        "iscsi" => iscsi(&source, volume_name),
        "fc" => Vec::from_iter(fibre_channel(&source)),
        "flocker" => Vec::from_iter(flocker(&source)),
        "quobyte" => Vec::from_iter(quobyte(&source)),
        "flexVolume" => flex(&source),
        "azureDisk" => azure_disk(&source),
        _ => Vec::new(),
    });
    errors.extend(given.map(|(name, _)| {
        spec.get(name)
            .forbidden("may not specify more than 1 volume type")
    }));
    errors
}

fn no_backsteps(source: &Located<'_>) -> Vec<FieldError> {
    source.get("path").follows(|path| {
        path.split('/')
            .any(|part| part == "..")
            .then(|| "must not contain '..'".to_owned())
    })
}

/// Refuses a number outside 0 to 255. The message begins at `least`, because for a partition 0 means none.
fn one_byte(field: &Located<'_>, least: u8) -> Option<FieldError> {
    u8::try_from(field.number()?)
        .is_err()
        .then(|| field.invalid(&format!("must be between {least} and 255, inclusive")))
}

fn secret(reference: &Located<'_>) -> Vec<FieldError> {
    if !reference.is_set() {
        return Vec::new();
    }
    let name = reference
        .get("name")
        .required_name(names::dns_1123_subdomain);
    [
        name,
        reference
            .get("namespace")
            .required_name(names::dns_1123_label),
    ]
    .concat()
}

fn csi(source: &Located<'_>) -> Vec<FieldError> {
    let mut errors = driver_name(&source.get("driver"));
    for step in [
        "controllerPublish",
        "controllerExpand",
        "nodePublish",
        "nodeExpand",
    ] {
        errors.extend(secret(&source.get(&format!("{step}SecretRef"))));
    }
    errors
}

fn iscsi(source: &Located<'_>, volume_name: &str) -> Vec<FieldError> {
    let (portal, initiator, secret) = (
        source.get("targetPortal"),
        source.get("initiatorName"),
        source.get("secretRef"),
    );
    let mut errors = Vec::new();
    if initiator.is_set() && volume_name.len() + 1 + portal.len() > 64 {
        let rule = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";
        errors.push(
            portal
                .called(format!("{}.targetportal", source.path))
                .invalid(rule),
        );
    }
    errors.extend(source.get("iqn").optional_name(iscsi_name));
    errors.extend(one_byte(&source.get("lun"), 0));
    if secret.is_set() {
        errors.extend(secret.get("name").not_empty(""));
    } else if source.value["chapAuthDiscovery"] == true || source.value["chapAuthSession"] == true {
        errors.push(secret.required(""));
    }
    errors.extend(
        initiator
            .called(format!("{}.initiatorname", source.path))
            .follows(iscsi_name),
    );
    errors
}

/// The three forms of RFC 3720 section 3.2.6.3 and RFC 3980.
fn iscsi_name(name: &str) -> Option<String> {
    let is_identifier = |text: &str, length| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let fits = match name.split_once('.') {
        Some(("eui", identifier)) => is_identifier(identifier, 16),
        Some(("naa", identifier)) => is_identifier(identifier, 32),
        Some(("iqn", rest)) => rest.split_once('.').is_some_and(|(date, rest)| {
            let is_month = date
                .bytes()
                .map(|byte| if byte.is_ascii_digit() { b'0' } else { byte })
                .eq(*b"0000-00");
            let (authority, local) = rest.split_once(':').unwrap_or_default();
            is_month
                && !authority.is_empty()
                && !local.is_empty()
                && !local.contains([',', ';', '*', '&', '$', '|', ' '])
        }),
        _ => false,
    };
    (!fits).then(|| "must be valid format".to_owned())
}

fn fibre_channel(source: &Located<'_>) -> Option<FieldError> {
    let (targets, lun) = (source.get("targetWWNs"), source.get("lun"));
    match (targets.is_empty(), source.get("wwids").is_empty()) {
        (true, true) => {
            Some(targets.required("must specify either targetWWNs or wwids, but not both"))
        }
        (false, false) => {
            Some(targets.invalid("targetWWNs and wwids can not be specified simultaneously"))
        }
        (false, true) if !lun.is_set() => {
            Some(lun.required("lun is required if targetWWNs is specified"))
        }
        (false, true) => one_byte(&lun, 0),
        (true, false) => None,
    }
}

fn flocker(source: &Located<'_>) -> Option<FieldError> {
    let name = source.get("datasetName");
    match (name.is_empty(), source.get("datasetUUID").is_empty()) {
        (true, true) => Some(source.required("one of datasetName and datasetUUID is required")),
        (false, false) => Some(FieldError::invalid(
            &source.path,
            "resource",
            "datasetName and datasetUUID can not be specified simultaneously",
        )),
        (true, false) | (false, true) => name
            .text()
            .contains('/')
            .then(|| name.invalid("must not contain '/'")),
    }
}

fn quobyte(source: &Located<'_>) -> Option<FieldError> {
    const RULE: &str = "must be a host:port pair or multiple pairs separated by commas";
    let (registry, tenant) = (source.get("registry"), source.get("tenant"));
    if tenant.len() > 64 {
        return Some(
            tenant.required("must be a UUID and may not exceed a length of 64 characters"),
        );
    }
    let are_pairs = registry.text().split(',').all(|pair| pair.contains(':'));
    registry
        .not_empty(RULE)
        .or_else(|| (!are_pairs).then(|| registry.invalid(RULE)))
}

fn flex(source: &Located<'_>) -> Vec<FieldError> {
    let is_reserved = |key: &str| {
        let domain = format!(
            ".{}",
            key.split('/').next().unwrap_or_default().to_lowercase()
        );
        domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io")
    };
    let reserved = source
        .get("options")
        .entries()
        .into_iter()
        .filter(|(key, _)| is_reserved(key));
    reserved
        .map(|(key, option)| {
            FieldError::invalid(
                option.path,
                key,
                "kubernetes.io and k8s.io namespaces are reserved",
            )
        })
        .collect()
}

fn azure_disk(source: &Located<'_>) -> Vec<FieldError> {
    let (kind, uri) = (source.get("kind"), source.get("diskURI"));
    let mut errors =
        Vec::from_iter(
            source
                .get("cachingMode")
                .one_of(&["None", "ReadOnly", "ReadWrite"]),
        );
    errors.extend(kind.one_of(&["Dedicated", "Managed", "Shared"]));
    let (prefix, form) = match kind.text() {
        "Managed" => (
            "/subscriptions/",
            "{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        ),
        _ => (
            "https://",
            "{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd",
        ),
    };
    if !uri.text().starts_with(prefix) {
        errors.push(uri.unsupported(&[&format!("{prefix}{form}")]));
    }
    errors
}
