//! The API server, nodes, Services and ICMP in rules.

use super::*;

/// `x/b` runs on node 2.
const OWN: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: peers
  namespace: x
  annotations:
    net.fairlead.io/extra-rules: |
      ingress:
        - from: [{nodes: {matchLabels: {kubernetes.io/hostname: node-1}}}]
          ports: [{port: 8080}]
      egress:
        - to: [{apiServer: {}}, {service: {namespace: w, name: web}}, {service: {namespace: x, name: gone}}]
        - to: [{namespaceSelector: {matchLabels: {ns: z}}}]
          ports: [{protocol: ICMP, type: 8}]
        - ports: [{protocol: ICMP, type: 13}]
spec: {podSelector: {matchLabels: {pod: b}}, policyTypes: [Ingress, Egress]}
";

const OF_CLUSTER: &str = "
apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: peers}
spec:
  tier: Admin
  priority: 1
  subject: {namespaces: {matchLabels: {ns: x}}}
  ingress:
    - {action: Deny, from: [{nodes: {}}], protocols: [{tcp: {destinationPort: {number: 8080}}}]}
  egress:
    - {action: Deny, to: [{apiServer: {}}, {service: {namespace: w, name: web}}]}
    - {action: Deny, to: [{namespaces: {matchLabels: {ns: z}}}], protocols: [{icmp: {type: 8}}]}
";

const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: web, namespace: w}
spec: {selector: {pod: a}, ports: [{port: 80, targetPort: serve-8080}]}
";

/// Succeeds if the path given as `ping ADDRESS` or `ADDRESS PORT` is open. `$0` is the program `traffic`.
const TRY: &str = r#"if [ $1 = ping ]; then "$0" ping $2 --timeout 1000; else timeout 1 bash -c ": </dev/tcp/$1/$2"; fi"#;

/// Waits until just the paths with a `+` are open. They begin at `x/b`, or at node 1 if they have the word `node`.
fn check(cluster: &Cluster, world: &World, paths: &[&str]) -> Result<()> {
    let traffic = cluster.workspace().binary("traffic")?;
    let is_as_told = &|path: &str| -> Result<bool> {
        let path = world.with_addresses(path);
        let (sign, rest) = path.split_at(2);
        let (launch, target) = match rest.strip_prefix("node ") {
            Some(target) => (cluster.launch(Host::Node(1), "bash")?, target),
            None => (cluster.launch_in_pod(&world.pods["x/b"].0, "bash")?, rest),
        };
        let launch = launch.arguments(["-c", TRY]).arguments([&traffic]);
        let outcome = launch.arguments(target.split(' ')).command()?.output()?;
        Ok(outcome.status.success() == (sign == "+ "))
    };
    let mut wrong = Vec::new();
    let settled = cluster.wait_for(Deadline::seconds(40), "the policies", || {
        wrong.clear();
        std::thread::scope(|scope| {
            let tries = paths
                .iter()
                .map(|path| (path, scope.spawn(move || is_as_told(path))));
            for (path, trying) in Vec::from_iter(tries) {
                if !trying.join().expect("trying does not panic")? {
                    wrong.push(*path);
                }
            }
            Ok(wrong.is_empty().then_some(()))
        })
    });
    settled.with_context(|| format!("these do not hold: {wrong:?}"))
}

pub(super) fn peers(cluster: &mut Cluster) -> Result<()> {
    let (world, kubectl) = (World::find(cluster)?, cluster.kubectl()?);
    let get =
        |object: &str, path: &str| kubectl.ok(&format!("get {object} -o jsonpath={{{path}}}"));
    let api = get("service kubernetes", ".spec.clusterIP")?;
    let member = get("endpointslice kubernetes", ".endpoints[0].addresses[0]")?;

    apply(cluster, OWN)?;
    cluster.wait_for(Deadline::seconds(30), "the missing Service's event", || {
        let events = kubectl.ok("get events -n x")?;
        Ok(events
            .contains("x/gone, which does not exist")
            .then_some(()))
    })?;
    apply(cluster, SERVICE)?;
    let web = get("service web -n w", ".spec.clusterIP")?;
    #[rustfmt::skip]
    check(cluster, &world, &[
        &format!("+ {api} 443"), &format!("+ {member} 6443"), &format!("- {member} 6444"),
        &format!("+ {web} 80"), "+ {w/a} 8080", "- {w/a} 8081", "- {w/b} 8080",
        "+ ping {z/a}", "- ping {w/a}", "- {z/a} 8080",
        "+ node {x/b} 8080", "- node {x/b} 8081",
    ])?;
    let shown = netctl(cluster, "policy show x/b")?;
    check_contains(&shown, &["w/a", "TCP 6443", "ICMP type 8"])?;

    apply(cluster, &SERVICE.replace("pod: a", "pod: b"))?;
    check(cluster, &world, &["- {w/a} 8080", "+ {w/b} 8080"])?;

    kubectl.ok("delete networkpolicy peers -n x")?;
    apply(cluster, OF_CLUSTER)?;
    #[rustfmt::skip]
    check(cluster, &world, &[
        &format!("- {api} 443"), &format!("+ {member} 6444"),
        &format!("- {web} 80"), "- {w/b} 8080", "+ {w/b} 8081",
        "- ping {z/a}", "+ ping {w/a}", "+ {z/a} 8080",
        "- node {x/b} 8080", "+ node {x/b} 8081",
    ])?;
    kubectl.ok("delete cnp peers")?;
    kubectl.ok("delete service web -n w")?;
    Ok(())
}
