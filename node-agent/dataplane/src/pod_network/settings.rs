//! Reads and writes the sysctls under /proc/sys/net, in the calling thread's network namespace.

use std::fs;
use std::io;
use std::path::Path;

use super::Error;

const ROOT: &str = "/proc/sys/net";

/// The setting that lets a host forward IPv6.
pub(super) const FORWARDS_IPV6: &str = "ipv6/conf/all/forwarding";

/// The sysctls that turn IPv6 on or off for a veth. They always disable address autoconfiguration,
/// duplicate address detection and router discovery. These would delay the pod, and the source
/// check would count their packets as spoofed.
pub(super) fn quiet_ipv6(has_ipv6: bool) -> [(&'static str, &'static str); 7] {
    /// `IN6_ADDR_GEN_MODE_NONE` of linux/if_link.h.
    const NO_LINK_LOCAL: &str = "1";
    [
        ("addr_gen_mode", NO_LINK_LOCAL),
        ("accept_ra", "0"),
        ("accept_dad", "0"),
        ("accept_redirects", "0"),
        ("autoconf", "0"),
        ("router_solicitations", "0"),
        ("disable_ipv6", if has_ipv6 { "0" } else { "1" }),
    ]
}

/// Lets the programs look up IPv4 routes as for the host's own packets. The kernel allows that only from an interface
/// that forwards. No packet is routed when it arrives at `lo`, so the host forwards nothing more.
pub(crate) fn look_up_from_loopback() -> Result<(), Error> {
    const SETTING: &str = "ipv4/conf/lo/forwarding";
    if read(SETTING).as_deref() == Some("1") {
        return Ok(());
    }
    set_if_present(SETTING, "1")
}

/// Applies [`quiet_ipv6`] to a link.
pub(super) fn apply_quiet_ipv6(link: &str, has_ipv6: bool) -> Result<(), Error> {
    for (name, value) in quiet_ipv6(has_ipv6) {
        set_if_present(&format!("ipv6/conf/{link}/{name}"), value)?;
    }
    Ok(())
}

/// Enables IPv6 forwarding. A forwarding host ignores router advertisements by default, so
/// interfaces that accepted them so far get `accept_ra = 2`.
pub(super) fn forward_ipv6() -> Result<(), Error> {
    /// Accepts advertisements only while forwarding is off.
    const UNLESS_FORWARDING: &str = "1";
    let links = Path::new(ROOT).join("ipv6/conf");
    let reading = |path: &Path| {
        let path = path.to_owned();
        move |source| Error::Setting {
            operation: "read",
            path,
            source,
        }
    };
    let all = Path::new(ROOT).join(FORWARDS_IPV6);
    let forwards = fs::read_to_string(&all).map_err(reading(&all))?;
    if forwards.trim() == "1" {
        return Ok(());
    }
    for link in fs::read_dir(&links).map_err(reading(&links))? {
        let link = link.map_err(reading(&links))?.file_name();
        let setting = links.join(&link).join("accept_ra");
        // The link may have been removed since the listing.
        let believes = fs::read_to_string(&setting).unwrap_or_default();
        let is_template = ["all", "default", "lo"].iter().any(|name| link == *name);
        if believes.trim() == UNLESS_FORWARDING && !is_template {
            set_if_present(&format!("ipv6/conf/{}/accept_ra", link.display()), "2")?;
        }
    }
    set(FORWARDS_IPV6, "1")
}

/// Reads a sysctl, without the trailing newline. `None` if it does not exist.
pub(super) fn read(name: &str) -> Option<String> {
    let value = fs::read_to_string(Path::new(ROOT).join(name)).ok()?;
    Some(value.trim_end().to_owned())
}

fn set(name: &str, value: &str) -> Result<(), Error> {
    let path = Path::new(ROOT).join(name);
    fs::write(&path, value).map_err(|source| Error::Setting {
        operation: "write",
        path,
        source,
    })
}

/// Writes a sysctl, unless the kernel lacks it.
pub(super) fn set_if_present(name: &str, value: &str) -> Result<(), Error> {
    match set(name, value) {
        Err(Error::Setting { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
