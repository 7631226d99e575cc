//! NetworkPolicies and NodePolicies: reachability between real pods for every kind of rule. The cases follow
//! Kubernetes' own suite for network policies.

mod node_addresses;
mod node_ports;
mod peers;
mod tiers;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_contains, netctl, netctl_json};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host, PodProcess, Spec, address};

#[test]
#[ignore = "cargo xtask test --long combinations"]
fn policies_hold() {
    Scenario::new(Spec::named("policies").nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed(
        "pods_reach_each_other_while_no_policy_is_about_them",
        create_pods,
    ),
    Step::new("every_kind_of_rule", every_kind_of_rule),
    Step::new(
        "labels_of_pods_and_namespaces_count_as_they_are_now",
        labels_change,
    )
    .long(),
    Step::new("kubectl_and_netctl_tell_what_is_allowed", tools_tell),
    Step::new(
        "cluster_policies_decide_around_a_namespaces_own",
        tiers::tiers,
    ),
    Step::new(
        "audited_policy_denies_nothing_until_it_is_enforced",
        tiers::audit,
    ),
    Step::new("rules_name_the_api_nodes_services_and_icmp", peers::peers),
    Step::new("refused_policy_changes_nothing", refused),
    Step::new(
        "node_port_is_closed_only_by_a_policy_that_covers_it",
        node_ports::covered,
    )
    .long(),
    Step::new(
        "node_is_closed_at_an_address_that_it_gets_later",
        node_addresses::further,
    )
    .long(),
    Step::new(
        "node_is_closed_to_strangers_and_stays_in_the_cluster",
        node_policy,
    ),
];

const NAMESPACES: [&str; 3] = ["x", "w", "z"];
const PODS: [&str; 2] = ["a", "b"];

/// Each answers at 8080 and 8081.
fn pods() -> String {
    let mut text = String::new();
    for namespace in NAMESPACES {
        text.push_str(&format!(
            "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {namespace}, labels: {{ns: {namespace}}}}}\n---\n"
        ));
        for pod in PODS {
            let node = if pod == "a" { "node-1" } else { "node-2" };
            text.push_str(&format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: {pod}, namespace: {namespace}, labels: {{pod: {pod}}}}}\n\
                 spec:\n  nodeName: {node}\n  terminationGracePeriodSeconds: 1\n  containers:\n"
            ));
            for port in [8080, 8081] {
                text.push_str(&format!(
                    "  - name: c{port}\n    image: fairlead/hello:0.1\n    imagePullPolicy: IfNotPresent\n    \
                     ports: [{{name: serve-{port}, containerPort: {port}}}]\n    \
                     env: [{{name: PORT, value: \"{port}\"}}, {{name: POD_NAME, value: {namespace}-{pod}}}]\n"
                ));
            }
            text.push_str("---\n");
        }
    }
    text
}

/// A pod of the test: `x/a`.
type Name = &'static str;

const ALL: [Name; 6] = ["x/a", "x/b", "w/a", "w/b", "z/a", "z/b"];

/// The pods' processes and addresses.
struct World {
    pods: BTreeMap<Name, (PodProcess, String)>,
}

impl World {
    fn find(cluster: &Cluster) -> Result<Self> {
        let kubectl = cluster.kubectl()?;
        let mut pods = BTreeMap::new();
        for name in ALL {
            let (namespace, pod) = name.split_once('/').context("a name has two parts")?;
            let process =
                cluster.pod_process(&format!("{namespace}-{pod}"), Deadline::seconds(60))?;
            let address = cluster.wait_for(Deadline::seconds(60), "a pod's address", || {
                let path = "jsonpath={.status.podIP}";
                let told = kubectl.ok(&format!("get pod {pod} -n {namespace} -o {path}"))?;
                Ok(Some(told.trim().to_owned()).filter(|told| !told.is_empty()))
            })?;
            pods.insert(name, (process, address));
        }
        Ok(Self { pods })
    }

    /// `text` with addresses in place of `{x/a}` and the like.
    fn with_addresses(&self, text: &str) -> String {
        let pods = self.pods.iter();
        pods.fold(text.to_owned(), |text, (name, (_, address))| {
            text.replace(&format!("{{{name}}}"), address)
        })
    }

    /// Who reaches whom at a port.
    fn reached(&self, cluster: &Cluster, port: u16) -> Result<BTreeMap<(Name, Name), bool>> {
        std::thread::scope(|scope| {
            let pairs = ALL.iter().flat_map(|from| ALL.map(|to| (*from, to)));
            let asked: Vec<_> = pairs
                .filter(|(from, to)| from != to)
                .map(|(from, to)| {
                    let ((process, _), (_, address)) = (&self.pods[from], &self.pods[to]);
                    let what = format!("{address}:{port} --requests 1 --clients 1 --timeout 1");
                    let asking = scope.spawn(move || cluster.traffic_from_pod(process, &what));
                    ((from, to), asking)
                })
                .collect();
            let responses = asked.into_iter().map(|(pair, asking)| {
                let report = asking.join().expect("asking does not panic")?;
                Ok((pair, report.ok == 1))
            });
            responses.collect()
        })
    }

    /// Waits until pods reach each other as expected, and no others.
    fn check(
        &self,
        cluster: &Cluster,
        port: u16,
        expect: impl Fn(Name, Name) -> bool,
    ) -> Result<()> {
        let mut wrong = Vec::new();
        let settled = cluster.wait_for(Deadline::seconds(40), "the policies", || {
            let reached = self.reached(cluster, port)?;
            let other = reached.into_iter();
            let other = other.filter(|((from, to), is)| *is != expect(from, to));
            wrong = other
                .map(|((from, to), is)| {
                    let does = if is { "reaches" } else { "does not reach" };
                    format!("{from} {does} {to}")
                })
                .collect();
            Ok(wrong.is_empty().then_some(()))
        });
        settled.with_context(|| format!("at port {port}: {}", wrong.join(", ")))
    }
}

fn apply(cluster: &Cluster, manifest: &str) -> Result<()> {
    let applied = cluster.kubectl()?.run_with("apply -f -", manifest)?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr);
    Ok(())
}

fn create_pods(cluster: &mut Cluster) -> Result<()> {
    apply(cluster, &pods())?;
    let world = World::find(cluster)?;
    world.check(cluster, 8080, |_, _| true)?;
    world.check(cluster, 8081, |_, _| true)
}

/// The specs of some policies, and the reachability that they allow at each port.
struct Case {
    name: &'static str,
    /// In namespace `x`.
    specs: &'static [&'static str],
    port: u16,
    reaches: fn(Name, Name) -> bool,
}

const CASES: &[Case] = &[
    Case {
        name: "default deny of ingress",
        specs: &["{podSelector: {}, policyTypes: [Ingress]}"],
        port: 8080,
        reaches: |_, to| !to.starts_with('x'),
    },
    Case {
        name: "default deny of egress",
        specs: &["{podSelector: {}, policyTypes: [Egress]}"],
        port: 8080,
        reaches: |from, _| !from.starts_with('x'),
    },
    Case {
        name: "default deny of everything, and all allowed again by others",
        specs: &[
            "{podSelector: {}, policyTypes: [Ingress, Egress]}",
            "{podSelector: {}, policyTypes: [Ingress], ingress: [{}]}",
            "{podSelector: {}, policyTypes: [Egress], egress: [{}]}",
        ],
        port: 8080,
        reaches: |_, _| true,
    },
    Case {
        name: "from pods of the same namespace",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{podSelector: {matchLabels: {pod: b}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from == "x/b",
    },
    Case {
        name: "from a namespace",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {matchLabels: {ns: w}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from.starts_with('w'),
    },
    Case {
        name: "from namespaces by expressions",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: \
             {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [x, z]}]}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from.starts_with('w'),
    },
    Case {
        name: "from some pods of some namespaces",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {matchLabels: {ns: w}}, \
             podSelector: {matchLabels: {pod: b}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from == "w/b",
    },
    Case {
        name: "from some pods, or some namespaces",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: {matchLabels: {ns: w}}}, \
             {podSelector: {matchLabels: {pod: b}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from.starts_with('w') || from == "x/b",
    },
    Case {
        name: "at a port",
        specs: &["{podSelector: {}, ingress: [{ports: [{port: 8081}]}]}"],
        port: 8081,
        reaches: |_, _| true,
    },
    Case {
        name: "at another port",
        specs: &["{podSelector: {}, ingress: [{ports: [{port: 8081}]}]}"],
        port: 8080,
        reaches: |_, to| !to.starts_with('x'),
    },
    Case {
        name: "at ports in a range",
        specs: &["{podSelector: {}, ingress: [{ports: [{port: 8081, endPort: 8090}]}]}"],
        port: 8081,
        reaches: |_, _| true,
    },
    Case {
        name: "at ports beside a range",
        specs: &["{podSelector: {}, ingress: [{ports: [{port: 8081, endPort: 8090}]}]}"],
        port: 8080,
        reaches: |_, to| !to.starts_with('x'),
    },
    Case {
        name: "at a port with a name",
        specs: &["{podSelector: {}, ingress: [{ports: [{port: serve-8080}]}]}"],
        port: 8080,
        reaches: |_, _| true,
    },
    Case {
        name: "to a port with a name",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{ports: [{port: serve-8080}]}]}",
        ],
        port: 8081,
        reaches: |from, _| from != "x/a",
    },
    Case {
        name: "to some pods",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{to: [{namespaceSelector: \
             {matchLabels: {ns: w}}, podSelector: {matchLabels: {pod: a}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| from != "x/a" || to == "w/a",
    },
    Case {
        name: "to a block without a part",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, policyTypes: [Egress], egress: [{to: [{ipBlock: \
             {cidr: 10.244.0.0/16, except: [\"{w/b}/32\"]}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| from != "x/a" || to != "w/b",
    },
    Case {
        name: "what one block excepts, another names",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{ipBlock: \
             {cidr: 10.244.0.0/16, except: [\"{w/b}/32\", \"{z/b}/32\"]}}]}]}",
            "{podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{ipBlock: {cidr: \"{w/b}/32\"}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| to != "x/a" || from != "z/b",
    },
    Case {
        name: "both ways at once",
        specs: &[
            "{podSelector: {matchLabels: {pod: a}}, policyTypes: [Ingress, Egress], \
             ingress: [{from: [{namespaceSelector: {matchLabels: {ns: z}}}]}], \
             egress: [{to: [{namespaceSelector: {matchLabels: {ns: w}}}]}]}",
        ],
        port: 8080,
        reaches: |from, to| {
            (to != "x/a" || from.starts_with('z')) && (from != "x/a" || to.starts_with('w'))
        },
    },
];

fn every_kind_of_rule(cluster: &mut Cluster) -> Result<()> {
    let world = World::find(cluster)?;
    for case in CASES {
        let mut manifest = String::new();
        for (number, spec) in case.specs.iter().enumerate() {
            manifest.push_str(&format!(
                "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\n\
                 metadata: {{name: p{number}, namespace: x}}\nspec: {}\n---\n",
                world.with_addresses(spec)
            ));
        }
        apply(cluster, &manifest).context(case.name)?;
        world
            .check(cluster, case.port, case.reaches)
            .context(case.name)?;
        cluster.kubectl()?.ok("delete networkpolicy -n x --all")?;
    }
    world
        .check(cluster, 8080, |_, _| true)
        .context("none is left")
}

fn labels_change(cluster: &mut Cluster) -> Result<()> {
    let world = World::find(cluster)?;
    apply(
        cluster,
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: friends, namespace: x}\n\
         spec: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{namespaceSelector: \
         {matchLabels: {friend: \"yes\"}}}, {podSelector: {matchLabels: {friend: \"yes\"}}}]}]}\n",
    )?;
    let kubectl = cluster.kubectl()?;
    world.check(cluster, 8080, |_, to| to != "x/a")?;
    kubectl.ok("label namespace w friend=yes")?;
    world.check(cluster, 8080, |from, to| {
        to != "x/a" || from.starts_with('w')
    })?;
    kubectl.ok("label pod b -n x friend=yes")?;
    world.check(cluster, 8080, |from, to| {
        to != "x/a" || from.starts_with('w') || from == "x/b"
    })?;
    kubectl.ok("label namespace w friend-")?;
    kubectl.ok("label pod b -n x friend-")?;
    // The pods that a policy selects may change too.
    kubectl.ok("label pod a -n x pod=other --overwrite")?;
    world.check(cluster, 8080, |_, _| true)?;
    kubectl.ok("label pod a -n x pod=a --overwrite")?;
    kubectl.ok("delete networkpolicy friends -n x")?;
    world.check(cluster, 8080, |_, _| true)
}

fn tools_tell(cluster: &mut Cluster) -> Result<()> {
    let world = World::find(cluster)?;
    apply(
        cluster,
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: web, namespace: x}\n\
         spec: {podSelector: {matchLabels: {pod: a}}, ingress: [{from: [{podSelector: {}}], ports: [{port: 8080}]}]}\n",
    )?;
    world.check(cluster, 8080, |from, to| {
        to != "x/a" || from.starts_with('x')
    })?;
    // The policy may have arrived just after x/b connected. The rule counts this connection for certain.
    let ((client, _), (_, server)) = (&world.pods["x/b"], &world.pods["x/a"]);
    let report = cluster.traffic_from_pod(client, &format!("{server}:8080 --requests 1"))?;
    ensure!(report.ok == 1, "x/b is refused: {:?}", report.errors);
    let kubectl = cluster.kubectl()?;
    check_contains(
        &kubectl.ok("get netpol -n x")?,
        &["NAME", "POD-SELECTOR", "web", "pod=a"],
    )?;
    check_contains(
        &kubectl.ok("describe networkpolicy web -n x")?,
        &[
            "Allowing ingress traffic:",
            "To Port: 8080/TCP",
            "Policy Types: Ingress",
        ],
    )?;
    check_contains(
        &kubectl.ok("explain networkpolicy.spec.ingress.from")?,
        &["ipBlock", "namespaceSelector"],
    )?;
    let all = netctl(cluster, "policy ls")?;
    let row = all.lines().find(|line| line.contains("x/a"));
    check_contains(row.unwrap_or_default(), &["isolated", "open", "x/web"])?;
    let shown = netctl_json(cluster, "policy show x/a")?;
    let rule = &shown[0];
    ensure!(
        rule["policy"] == "x/web" && rule["ports"] == serde_json::json!(["TCP 8080"]),
        "{shown}"
    );
    ensure!(rule["connections"].as_u64() > Some(0), "{shown}");
    let drops = netctl(cluster, "drop ls")?;
    check_contains(&drops, &["PolicyIngress"])?;
    kubectl.ok("delete networkpolicy web -n x")?;
    Ok(())
}

fn refused(cluster: &mut Cluster) -> Result<()> {
    let wrong = "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: wrong, namespace: x}\n\
                 spec: {podSelector: {}, ingress: [{ports: [{port: 8090, endPort: 8080}], from: [{ipBlock: \
                 {cidr: 10.0.0.0/8, except: [11.0.0.0/8]}}]}]}\n";
    let outcome = cluster.kubectl()?.run_with("apply -f -", wrong)?;
    ensure!(!outcome.success, "it was taken");
    check_contains(
        &outcome.stderr,
        &[
            "spec.ingress[0].ports[0].endPort: Invalid value",
            "spec.ingress[0].from[0].ipBlock.except[0]: Invalid value",
        ],
    )
}

fn node_policy(cluster: &mut Cluster) -> Result<()> {
    apply(
        cluster,
        "apiVersion: v1\nkind: Pod\nmetadata: {name: host, namespace: z}\nspec:\n  nodeName: node-1\n  \
         hostNetwork: true\n  terminationGracePeriodSeconds: 1\n  containers:\n  - name: c\n    \
         image: fairlead/hello:0.1\n    imagePullPolicy: IfNotPresent\n    \
         env: [{name: PORT, value: \"9090\"}, {name: POD_NAME, value: z-host}]\n",
    )?;
    let node = address(Host::Node(1)).context("a node has an address")?;
    let reaches = |from: Host| -> Result<bool> {
        let what = format!("{node}:9090 --requests 1 --clients 1 --timeout 1");
        Ok(cluster.traffic(from, &what)?.ok == 1)
    };
    let until = |from: Host, wanted: bool| {
        cluster.wait_for(
            Deadline::after(Duration::from_secs(30)),
            "the node's policy",
            || Ok((reaches(from)? == wanted).then_some(())),
        )
    };
    until(Host::Client, true)?;
    let policy = |rules: &str| {
        format!(
            "apiVersion: net.fairlead.io/v1alpha1\nkind: NodePolicy\nmetadata: {{name: closed}}\n\
             spec: {{nodeSelector: {{matchLabels: {{kubernetes.io/hostname: node-1}}}}, policyTypes: [Ingress], \
             ingress: [{rules}]}}\n"
        )
    };
    apply(cluster, &policy(""))?;
    until(Host::Client, false)?;
    until(Host::Node(2), true).context("nodes reach each other")?;
    World::find(cluster)?.check(cluster, 8080, |_, _| true)?;
    apply(cluster, &policy("{ports: [{port: 9090}]}"))?;
    until(Host::Client, true)?;
    let kubectl = cluster.kubectl()?;
    check_contains(
        &kubectl.ok("get nodepolicies")?,
        &["NODE-SELECTOR", "closed"],
    )?;
    kubectl.ok("delete nodepolicy closed")?;
    kubectl.ok("delete pod host -n z")?;
    kubectl.ok("delete namespace x w z")?;
    Ok(())
}
