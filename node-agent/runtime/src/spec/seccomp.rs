//! Which system calls a container may use (`seccompProfile`), as a profile of the OCI runtime specification.

use std::fs;
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, SeccompProfile};
use libcontainer::oci_spec::runtime::LinuxSeccomp;
use serde_json::{Value, json};

use super::SpecError;

const SYSTEM_CALLS: &str = include_str!("system_calls.txt");

/// Flags of clone(2) that make namespaces: time's is not among them, which has another meaning there.
const NEW_NAMESPACES: u64 = 0x7e02_0000;
/// Address families of socket(2) that reach the node past its pods' networks.
const AF_ALG: u64 = 38;
const AF_VSOCK: u64 = 40;
/// One more than the kernel's last family (linux/socket.h).
const AF_MAX: u64 = 46;
/// The network's calls of 32-bit programs. Their arguments are in memory, where no filter can look.
const SOCKETCALL: &str = "socketcall";
/// The requests of ioctl(2) for loop devices differ only in their last byte (linux/loop.h).
const LOOP_REQUESTS: u64 = 0x4c00;

/// The profile of a container, its own or its pod's; `None` if it may do everything. `dir` has the node's own.
pub(super) fn profile(
    pod: &Pod,
    container: &Container,
    capabilities: &[String],
    dir: &Path,
    is_of_tenant: bool,
) -> Result<Option<Value>, SpecError> {
    let requested = requested(pod, container);
    match requested.map(|profile| (&*profile.type_, profile.localhost_profile.as_deref())) {
        Some(("RuntimeDefault", _)) => Ok(Some(default(capabilities, is_of_tenant))),
        Some(("Localhost", Some(name))) => local(&dir.join(name)).map(Some),
        Some(_) | None => Ok(None),
    }
}

/// The container's own `seccompProfile`, or else its pod's.
pub(crate) fn requested<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a SeccompProfile> {
    let own = container.security_context.as_ref();
    let own = own.and_then(|context| context.seccomp_profile.as_ref());
    own.or_else(|| {
        pod.spec
            .as_ref()?
            .security_context
            .as_ref()?
            .seccomp_profile
            .as_ref()
    })
}

fn local(path: &Path) -> Result<Value, SpecError> {
    let fail = |why: &dyn std::fmt::Display| {
        SpecError::Unusable(format!("seccomp profile {}: {why}", path.display()))
    };
    let bytes = fs::read(path).map_err(|error| fail(&error))?;
    let profile: Value = serde_json::from_slice(&bytes).map_err(|error| fail(&error))?;
    serde_json::from_value::<LinuxSeccomp>(profile.clone()).map_err(|error| fail(&error))?;
    Ok(profile)
}

fn default(capabilities: &[String], is_of_tenant: bool) -> Value {
    let has = |name: &str| capabilities.iter().any(|known| known == name);
    let lines = SYSTEM_CALLS.lines().filter(|line| !line.starts_with('#'));
    let allowed = lines.flat_map(|line| {
        let mut words = line.split(' ').peekable();
        let needed = words.next_if(|word| word.starts_with("CAP_"));
        let is_allowed = needed.is_none_or(has);
        words.filter(move |_| is_allowed)
    });
    let allowed = Vec::from_iter(allowed.filter(|name| !is_of_tenant || *name != SOCKETCALL));
    let mut rules = vec![json!({"names": allowed, "action": "SCMP_ACT_ALLOW"})];
    let mut allow_if = |name: &str, condition: Value| {
        rules.push(json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [condition]}));
    };
    // Linux' own domains and those of 32-bit programs; the last asks which one it is.
    for domain in [0, 0x0008, 0x2_0000, 0x2_0008, 0xffff_ffff_u64] {
        let condition = json!({"index": 0, "value": domain, "op": "SCMP_CMP_EQ"});
        allow_if("personality", condition);
    }
    // A filter compares 64 bits, of which the kernel reads 32. So no rule may allow all values above a family.
    allow_if(
        "socket",
        json!({"index": 0, "value": AF_ALG, "op": "SCMP_CMP_LT"}),
    );
    for family in (AF_ALG + 1..AF_MAX).filter(|family| *family != AF_VSOCK) {
        allow_if(
            "socket",
            json!({"index": 0, "value": family, "op": "SCMP_CMP_EQ"}),
        );
    }
    if !has("CAP_SYS_ADMIN") {
        let condition = json!({
            "index": 0, "value": NEW_NAMESPACES, "valueTwo": 0, "op": "SCMP_CMP_MASKED_EQ",
        });
        allow_if("clone", condition);
        // Its flags are in memory, where no filter can look: programs then use clone.
        rules.push(json!({
            "names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS,
        }));
    }
    if is_of_tenant {
        // A program that knows the separate calls then uses those.
        rules.push(json!({
            "names": [SOCKETCALL], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS,
        }));
        // A writer of a block volume needs no capability for these. It could move the device's offset under a queued
        // write, and so grow the node's file, or make the kernel read its partition table.
        let condition = json!({
            "index": 1, "value": 0xffff_ff00_u64, "valueTwo": LOOP_REQUESTS, "op": "SCMP_CMP_MASKED_EQ",
        });
        let refusal = json!({
            "names": ["ioctl"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOTTY, "args": [condition],
        });
        // The shim's filter takes the first rule that matches.
        rules.insert(0, refusal);
    }
    json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": rules})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pods: Value, own: Value, dir: &Path) -> Result<Option<Value>, SpecError> {
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "securityContext": {"seccompProfile": pods},
            "containers": [{"name": "a", "securityContext": {"seccompProfile": own}}],
        }}))
        .unwrap();
        let container = &pod.spec.as_ref().unwrap().containers[0];
        profile(&pod, container, &["CAP_SYS_CHROOT".to_owned()], dir, false)
    }

    #[test]
    fn container_has_its_own_profile_or_its_pods() {
        let dir = tempfile::tempdir().unwrap();
        let local = json!({"defaultAction": "SCMP_ACT_ALLOW", "comment": "x"});
        fs::write(dir.path().join("a.json"), local.to_string()).unwrap();
        let (all, default) = (
            json!({"type": "Unconfined"}),
            json!({"type": "RuntimeDefault"}),
        );
        let named = |name| json!({"type": "Localhost", "localhostProfile": name});
        let of = |pods: &Value, own: &Value| of(pods.clone(), own.clone(), dir.path());
        assert_eq!(of(&Value::Null, &Value::Null), Ok(None));
        assert_eq!(of(&default, &all), Ok(None));
        assert_eq!(of(&all, &named("a.json")), Ok(Some(local)));
        let profile = of(&default, &Value::Null).unwrap().unwrap();
        let allowed = profile["syscalls"][0]["names"].as_array().unwrap();
        assert!(allowed.contains(&json!("chroot")) && allowed.contains(&json!("openat")));
        assert!(!allowed.contains(&json!("mount")));
        serde_json::from_value::<LinuxSeccomp>(profile).unwrap();
        let missing = of(&all, &named("none.json")).unwrap_err().to_string();
        assert!(missing.contains("none.json: No such file"), "{missing}");
    }

    #[test]
    fn tenant_cannot_configure_a_loop_device() {
        let profile = default(&[], true);
        let first = &profile["syscalls"][0];
        assert_eq!(first["names"], json!(["ioctl"]));
        assert_eq!(first["action"], "SCMP_ACT_ERRNO");
        let [mask, wanted] =
            ["value", "valueTwo"].map(|key| first["args"][0][key].as_u64().unwrap());
        // LOOP_SET_STATUS64, also with bits that the kernel ignores, and BLKGETSIZE64.
        let requests = [0x4c04_u64, 0x1_0000_4c04, 0x8008_1272];
        assert_eq!(
            requests.map(|one| one & mask == wanted),
            [true, true, false]
        );
        serde_json::from_value::<LinuxSeccomp>(profile).unwrap();
    }

    #[test]
    fn only_a_tenant_loses_socketcall() {
        for (is_of_tenant, expected) in [(false, "SCMP_ACT_ALLOW"), (true, "SCMP_ACT_ERRNO")] {
            let profile = default(&[], is_of_tenant);
            let mut rules = profile["syscalls"].as_array().unwrap().iter();
            let names_it = |rule: &&Value| {
                rule["names"]
                    .as_array()
                    .unwrap()
                    .contains(&json!(SOCKETCALL))
            };
            assert_eq!(rules.find(names_it).unwrap()["action"], expected);
        }
    }
}
