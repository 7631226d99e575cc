//! The routers' configuration files.

use super::RouterSpec;

/// FRR's daemons in the order of starting, each with its file.
pub(super) fn frr(spec: &RouterSpec) -> [(&'static str, String); 3] {
    let (id, local_as, peer_as) = (spec.id, spec.local_as, spec.peer_as);
    // FRR takes no route for 5 s if a route map is defined after its use.
    let import = match spec.required_communities {
        Some(([high, low], [global, first, second])) => format!(
            "bgp community-list standard small permit {high}:{low}
bgp large-community-list standard large permit {global}:{first}:{second}
route-map import permit 1
 match community small
 match large-community large"
        ),
        None => "route-map import permit 1".to_owned(),
    };
    let mut bgpd = format!(
        "log stdout
{import}
exit
router bgp {local_as}
 bgp router-id {id}
 bgp log-neighbor-changes
 no bgp ebgp-requires-policy
 bgp bestpath as-path multipath-relax
 neighbor nodes peer-group
 neighbor nodes remote-as {peer_as}
 neighbor nodes passive
"
    );
    if spec.bfd {
        bgpd += " neighbor nodes bfd\n";
    }
    if let Some(password) = &spec.password {
        bgpd += &format!(" neighbor nodes password {password}\n");
    }
    for address in &spec.neighbors {
        bgpd += &format!(" neighbor {address} peer-group nodes\n");
    }
    if let Some(interface) = &spec.unnumbered {
        bgpd += &format!(" neighbor {interface} interface peer-group nodes\n");
    }
    for family in ["ipv4", "ipv6"] {
        bgpd += &format!(
            " address-family {family} unicast
  neighbor nodes activate
  neighbor nodes route-map import in
 exit-address-family
"
        );
    }
    let plain = || "log stdout\n".to_owned();
    [("zebra", plain()), ("bfdd", plain()), ("bgpd", bgpd)]
}

pub(super) fn bird(spec: &RouterSpec) -> String {
    let (id, local_as, peer_as) = (spec.id, spec.local_as, spec.peer_as);
    let bfd = if spec.bfd { "on" } else { "off" };
    let password = spec.password.as_ref();
    let password = password.map_or(String::new(), |word| format!("password \"{word}\";"));
    let import = match spec.required_communities {
        Some(([high, low], [global, first, second])) => format!(
            "where ({high}, {low}) ~ bgp_community && ({global}, {first}, {second}) ~ bgp_large_community"
        ),
        None => "all".to_owned(),
    };
    let mut config = format!(
        "log stderr all;
debug protocols {{ states, events }};
router id {id};
protocol device {{}}
protocol bfd {{ interface \"*\" {{ interval 300 ms; multiplier 3; }}; }}
protocol kernel {{ merge paths on; ipv4 {{ export all; }}; }}
protocol kernel {{ merge paths on; ipv6 {{ export all; }}; }}
template bgp nodes {{
  local as {local_as};
  direct;
  passive on;
  bfd {bfd};
  {password}
  error wait time 1, 2;
  ipv4 {{ import {import}; export none; extended next hop on; }};
  ipv6 {{ import {import}; export none; }};
}}
"
    );
    for address in &spec.neighbors {
        config += &format!("protocol bgp from nodes {{ neighbor {address} as {peer_as}; }}\n");
    }
    config
}
