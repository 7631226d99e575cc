//! A container's AppArmor profile.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use fairlead_files::TOOLS_PATH;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};

use super::{ContainerInputs, SpecError};

const DEFAULT_NAME: &str = "fairlead-default";
const DEFAULT: &str = include_str!("default.apparmor");
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";

/// The container's own `appArmorProfile`, or else its pod's.
pub(crate) fn requested<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a AppArmorProfile> {
    let own = container.security_context.as_ref();
    let own = own.and_then(|context| context.app_armor_profile.as_ref());
    own.or_else(|| {
        pod.spec
            .as_ref()?
            .security_context
            .as_ref()?
            .app_armor_profile
            .as_ref()
    })
}

/// The name of a loaded profile. The default one is loaded when it is first needed.
pub(super) fn profile<'a>(from: &ContainerInputs<'a>) -> Result<Option<&'a str>, SpecError> {
    let refuse = |why: String| {
        Err(SpecError::Unusable(format!(
            "Cannot enforce AppArmor: {why}"
        )))
    };
    let requested = requested(from.pod, from.container);
    match requested.map(|profile| (&*profile.type_, profile.localhost_profile.as_deref())) {
        Some(("Localhost", _)) if !from.machine.has_apparmor => {
            refuse("AppArmor is not enabled on the host".to_owned())
        }
        Some(("Localhost", Some(name))) if is_loaded(name) => Ok(Some(name)),
        Some(("Localhost", name)) => refuse(format!(
            "profile {:?} is not loaded",
            name.unwrap_or_default()
        )),
        Some(("RuntimeDefault", _)) if from.machine.has_apparmor => {
            if !is_loaded(DEFAULT_NAME)
                && let Err(error) = load_default()
            {
                return refuse(format!(
                    "cannot run apparmor_parser: {error}; install the package apparmor"
                ));
            }
            Ok(Some(DEFAULT_NAME))
        }
        Some(_) | None => Ok(None),
    }
}

fn is_loaded(name: &str) -> bool {
    // A line is `NAME (enforce)`.
    let all = fs::read_to_string(LOADED).unwrap_or_default();
    all.lines()
        .any(|line| line.rsplit_once(" (").is_some_and(|(own, _)| own == name))
}

fn load_default() -> std::io::Result<()> {
    let mut parser = Command::new("apparmor_parser")
        .args(["--replace", "--skip-cache"])
        .env("PATH", TOOLS_PATH)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let written = parser
        .stdin
        .take()
        .map(|mut input| input.write_all(DEFAULT.as_bytes()));
    let done = parser.wait_with_output()?;
    if !done.status.success() {
        return Err(std::io::Error::other(
            String::from_utf8_lossy(&done.stderr).trim().to_owned(),
        ));
    }
    written.unwrap_or(Ok(()))
}
