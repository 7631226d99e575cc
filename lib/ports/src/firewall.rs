//! The programs that manage a host's firewall, and their words for our ports.

use std::{fmt, fs};

use crate::{POD_INTERFACES, Ports};

/// The program that manages a host's firewall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    /// Ubuntu's default.
    Ufw,
    /// The default of Fedora and its relatives.
    Firewalld,
}

impl Firewall {
    /// The one that is on. With `None`, the host may still have rules of nftables or iptables.
    pub fn find() -> Option<Self> {
        // ufw's unit is active even while ufw is off.
        let settings = fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        if settings.lines().any(|line| line == "ENABLED=yes") {
            return Some(Self::Ufw);
        }
        // systemd keeps this link while the unit runs.
        let unit = fs::symlink_metadata("/run/systemd/units/invocation:firewalld.service");
        unit.is_ok().then_some(Self::Firewalld)
    }

    /// ufw's rule for `ports`, as `ufw show added` spells it.
    pub fn ufw_rule(ports: Ports) -> String {
        format!("allow {}/{}", ports.numbers(':'), ports.protocol)
    }

    /// ufw's rule for all that the node's own pods send to it.
    pub fn ufw_rule_for_pods() -> String {
        format!("allow in on {POD_INTERFACES}+")
    }

    /// Tells a person how to admit each of `ports` on its interface, and the node's own pods if `pods` is set.
    pub fn remedy(firewall: Option<Self>, pods: bool, ports: &[(Ports, &str)]) -> String {
        let mut steps = Vec::from_iter(pods.then(|| match firewall {
            Some(Self::Ufw) => format!("ufw {}", Self::ufw_rule_for_pods()),
            Some(Self::Firewalld) => {
                format!("firewall-cmd --permanent --zone=trusted --add-interface={POD_INTERFACES}+")
            }
            None => format!("iifname \"{POD_INTERFACES}*\" accept"),
        }));
        for (ports, interface) in ports {
            let step = match firewall {
                Some(Self::Ufw) => format!("ufw {}", Self::ufw_rule(*ports)),
                // An interface without a zone gives an empty name, which means the default zone.
                Some(Self::Firewalld) => format!(
                    "firewall-cmd --permanent --zone=$(firewall-cmd --get-zone-of-interface={interface}) --add-port={ports}"
                ),
                None => format!("{} dport {} accept", ports.protocol, ports.numbers('-')),
            };
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
        let steps = steps.join("; ");
        match firewall {
            Some(Self::Ufw) => format!("On the node, run `{steps}`"),
            Some(Self::Firewalld) => format!("On the node, run `{steps}; firewall-cmd --reload`"),
            None => format!("With nftables, add `{steps}` to the chain that filters input"),
        }
    }
}

impl fmt::Display for Firewall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ufw => "ufw",
            Self::Firewalld => "firewalld",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Listener;

    #[test]
    fn remedy_speaks_the_language_of_the_hosts_firewall() {
        let proxy = Listener::Proxy.ports()[0];
        let ports = [(proxy, "eth0"), (proxy, "eth1")];
        for (firewall, expected) in [
            (
                Some(Firewall::Ufw),
                "`ufw allow in on fl+; ufw allow 1025:2047/tcp`",
            ),
            (
                Some(Firewall::Firewalld),
                "=eth1) --add-port=1025-2047/tcp; firewall-cmd --reload`",
            ),
            (None, "`iifname \"fl*\" accept; tcp dport 1025-2047 accept`"),
        ] {
            let remedy = Firewall::remedy(firewall, true, &ports);
            assert!(remedy.contains(expected), "{remedy}");
        }
    }
}
