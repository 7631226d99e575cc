//! Networks as their users see them: the objects, the refusals with their reasons, and each node's blocks.

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    Answering, Scenario, Step, check_clients_own_address, check_contains, check_responses, netctl,
};
use testbed::cluster::{CLIENT, Cluster, Host, KUBECTL, KUBECTL_OLD, Spec};
use testbed::{Deadline, Kubectl, Progress};

#[test]
#[ignore = "cargo xtask test --long combinations"]
fn networks_are_made_shown_refused_and_removed() {
    Scenario::new(Spec::named("vpc").nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::new("default_vpc_is_there_and_stays", default_vpc),
    Step::needed("example_makes_a_tenant_whose_nodes_get_blocks", tenant),
    Step::new("every_view_of_networks_says_what_its_users_look_for", views).long(),
    Step::new(
        "pods_are_told_the_names_of_their_vpc_and_of_the_cluster",
        names,
    ),
    Step::new("netctl_looks_into_a_tenants_network", netctl_looks_inside),
    Step::new(
        "what_would_not_work_is_refused_with_the_field_and_what_to_do",
        refusals,
    ),
    Step::new(
        "full_subnet_says_so_and_so_do_the_pods_without_an_address",
        full_subnet,
    )
    .long(),
    Step::new(
        "pods_are_seen_outside_as_their_gateway_and_as_their_floating_address",
        seen_outside,
    ),
    Step::new("route_leads_by_a_pod_that_passes_packets_on", by_a_pod),
    Step::new(
        "way_out_of_the_default_vpc_is_not_the_nodes_nor_the_services",
        default_way_out,
    )
    .long(),
    Step::new("gateway_moves_when_its_node_is_lost", gateway_moves).long(),
    Step::new("networks_in_use_are_removed_last", removed_last).long(),
];

fn default_vpc(cluster: &mut Cluster) -> Result<()> {
    let shown = shows(cluster, "get vpc default", "True")?;
    check_contains(&shown, &["10.244.0.0/16", "CIDRS", "VNI", "PODS"])?;
    let refused = cluster.kubectl()?.run("delete vpc default")?;
    check_contains(
        &refused.stderr,
        &["the nodes are in it: it cannot be deleted"],
    )
}

fn tenant(cluster: &mut Cluster) -> Result<()> {
    let manifest = cluster.workspace().root().join("deploy/examples/vpc.yaml");
    let apply = format!("apply -f {}", manifest.display());
    for (name, said) in [(KUBECTL_OLD, "created"), (KUBECTL, "unchanged")] {
        let told = cluster.kubectl_of(name, Host::Control(1))?.ok(&apply)?;
        let objects = ["vpc", "subnet"].map(|kind| format!("{kind}.net.fairlead.io/tenant {said}"));
        check_contains(&told, &[&objects[0], &objects[1]])?;
    }
    let blocks = "get subnet tenant -o jsonpath={.status.blocks[*].node}";
    shows(cluster, blocks, "node-1")?;
    shows(cluster, blocks, "node-2")?;
    shows(cluster, "get vpc tenant", "True")?;
    Ok(())
}

fn views(cluster: &mut Cluster) -> Result<()> {
    let commands: &[(&str, &[&str])] = &[
        ("get vpcs", &["default", "tenant", "10.0.0.0/16"]),
        ("get subnets", &["CIDRS", "10.0.1.0/24", "ROOM", "248"]),
        ("get subnet tenant -o wide", &["BLOCKS", "node-1=10.0.1."]),
        ("get subnets --field-selector spec.vpc=tenant", &["tenant"]),
        (
            "describe vpc tenant",
            &["Vni:", "HasSubnets", "10.0.0.0/16"],
        ),
        (
            "describe subnet tenant",
            &["AddressesAvailable", "10.0.1.0/26"],
        ),
        ("explain vpc", &["never see each other"]),
        ("explain subnet.spec.cidrs", &["one of each family"]),
        ("explain vpcroute.spec.via", &["natGateway", "blackhole"]),
        (
            "api-resources --api-group=net.fairlead.io",
            &["natgateways", "fip"],
        ),
    ];
    for name in [KUBECTL, KUBECTL_OLD] {
        let kubectl = cluster.kubectl_of(name, Host::Control(1))?;
        for (command, parts) in commands {
            let shown = kubectl.ok(command)?;
            check_contains(&shown, parts).with_context(|| format!("{name} {command}"))?;
        }
    }
    Ok(())
}

fn names(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("rollout status deployment/hello -n tenant --timeout=60s")?;
    kubectl.ok("create service clusterip secret --tcp=80:80")?;
    let address = kubectl.ok("get service hello -n tenant -o jsonpath={.spec.clusterIP}")?;
    let pods = cluster.pods_of("tenant", "app=hello")?;
    let pod = pods.first().context("the tenant has pods")?;
    let pod = cluster.pod_process(pod, Deadline::seconds(10))?;
    // The API is among the few of other VPCs' Services that a tenant reaches.
    let environment = fs::read(format!("/proc/{}/environ", pod.process.pid))?;
    let environment = String::from_utf8_lossy(&environment).replace('\0', "\n");
    let api = [
        "KUBERNETES_SERVICE_HOST=10.96.0.1\n",
        "KUBERNETES_SERVICE_PORT=443\n",
    ];
    check_contains(&environment, &api)?;
    // The node, and the pods in its network namespace, are in the default VPC.
    let from_node = || {
        let launch = cluster.launch(Host::Node(1), "dig")?;
        Ok(launch.arguments(["@198.18.0.101", "-p6453"]))
    };
    let from_pod = || {
        let launch = cluster.launch_in_pod(&pod, "dig")?;
        Ok(launch.arguments(["@10.96.0.10"]))
    };
    let askers: [(&str, &dyn Fn() -> Result<testbed::Launch>); 2] =
        [("the node", &from_node), ("the tenant", &from_pod)];
    for (name, expected) in [
        ("hello.tenant", ["", address.trim()]),
        ("kubernetes.default", ["10.96.0.1", "10.96.0.1"]),
        ("secret.default", ["10.96.", ""]),
    ] {
        for ((who, asks), expected) in askers.iter().zip(expected) {
            let what = format!("{who} to be told {expected:?} for {name}");
            cluster.wait_for(Deadline::seconds(20), &what, || {
                let question = format!("{name}.svc.cluster.local");
                let asked = asks()?.arguments(["+short", "+tries=1", "+time=2", &question]);
                let response = asked.command()?.output().context("run dig")?;
                let response = String::from_utf8_lossy(&response.stdout).into_owned();
                let is_told =
                    response.starts_with(expected) && response.is_empty() == expected.is_empty();
                Ok(is_told.then_some(()))
            })?;
        }
    }
    kubectl.ok("delete service secret")?;
    Ok(())
}

fn netctl_looks_inside(cluster: &mut Cluster) -> Result<()> {
    let pods = cluster.pods_of("tenant", "app=hello")?;
    let name = pods.first().context("the tenant has pods")?;
    let question = "dns query hello.tenant.svc.cluster.local";
    for (command, parts) in [
        (
            format!("trace --from-pod tenant/{name} --to tenant/hello:80 --syn"),
            ["gives the socket one of 2 backends", "tc_from_pod"],
        ),
        (question.to_owned(), ["NXDOMAIN", "authority"]),
        (
            format!("{question} --vpc tenant"),
            ["NOERROR", "IN A 10.96."],
        ),
        (
            "route ls --vpc tenant".to_owned(),
            ["10.0.1.0/24", "subnet/tenant"],
        ),
    ] {
        // A pod is ready before every node picks it.
        Deadline::seconds(20).wait_for(&format!("netctl {command}"), || {
            check_contains(&netctl(cluster, &command)?, &parts).map(Some)
        })?;
    }
    let refused = netctl(cluster, "route ls --vpc nosuch").map_err(|error| error.to_string());
    let said = refused
        .err()
        .context("a VPC that is not there has routes")?;
    check_contains(&said, &["knows no VPC \"nosuch\""])?;
    ensure!(said.lines().count() == 1, "told more than once: {said}");
    Ok(())
}

/// Kind, its spec, and what is said of it.
const REFUSED: &[(&str, &str, &str)] = &[
    (
        "Vpc",
        "{cidrs: [10.0.0.1/16]}",
        "spec.cidrs[0]: Invalid value: \"10.0.0.1/16\": host bits are set; did you mean 10.0.0.0/16?",
    ),
    (
        "Subnet",
        "{vpc: tenant, cidrs: [10.0.1.64/26]}",
        "spec.cidrs[0]: Invalid value: \"10.0.1.64/26\": overlaps 10.0.1.0/24, which Subnet tenant has",
    ),
    (
        "Subnet",
        "{vpc: tenant, cidrs: [172.16.0.0/24]}",
        "must be in the ranges of Vpc tenant: 10.0.0.0/16",
    ),
    (
        "Subnet",
        "{vpc: default, cidrs: [10.244.9.0/24]}",
        "spec.vpc: Invalid value: \"default\"",
    ),
    (
        "VpcRoute",
        "{vpc: tenant, destination: 192.168.0.0/16, via: {addresses: [10.1.7.1]}}",
        "spec.via.addresses[0]: Invalid value: \"10.1.7.1\": is outside the ranges of Vpc tenant",
    ),
    (
        "VpcRoute",
        "{vpc: no.body, destination: 192.168.0.0/16, via: {blackhole: true}}",
        "spec.vpc: Invalid value: \"no.body\": no Vpc can have this name: must not contain dots",
    ),
    (
        "VpcPeering",
        "{vpcs: [tenant, tenant]}",
        "spec.vpcs[1]: Duplicate value: \"tenant\"",
    ),
    (
        "NatGateway",
        "{vpc: tenant, addresses: [198.18.0.101]}",
        "spec.addresses[0]: Invalid value: \"198.18.0.101\": Node node-1 has it",
    ),
    (
        "FloatingIp",
        "{address: none, pod: {namespace: tenant, name: web}}",
        "spec.address: Invalid value: \"none\": must be a valid IP address",
    ),
];

fn refusals(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    for (kind, spec, said) in REFUSED {
        let refused = create(&kubectl, kind, "bad", spec)?;
        ensure!(!refused.success, "{kind} {spec} was accepted");
        check_contains(&refused.stderr, &[said])?;
    }
    let relabelled = kubectl.run("label namespace tenant --overwrite net.fairlead.io/vpc=other")?;
    let field = "metadata.labels[net.fairlead.io/vpc]";
    check_contains(&relabelled.stderr, &[field, "field is immutable"])
}

fn full_subnet(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    // Capacity for two pods, on one node.
    made(
        &kubectl,
        "Subnet",
        "small",
        "{vpc: tenant, cidrs: [10.0.2.0/30]}",
    )?;
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: small, labels: \
                     {net.fairlead.io/vpc: tenant, net.fairlead.io/subnet: small}}}";
    let outcome = kubectl.run_with("apply -f -", namespace)?;
    ensure!(outcome.success, "{}", outcome.stderr);
    kubectl.ok("create deployment many -n small --image=fairlead/hello:0.1 --replicas=3")?;
    let events = "get events -n small --field-selector reason=FailedScheduling";
    let said = "2 node(s) had no free address of the pod's subnet";
    shows(cluster, events, said)?;
    // A pod that is bound to a node anyway gets the error from that node.
    let bound = "{apiVersion: v1, kind: Pod, metadata: {name: bound, namespace: small}, spec: {nodeName: \
                 node-1, containers: [{name: c, image: 'fairlead/hello:0.1'}]}}";
    let outcome = kubectl.run_with("apply -f -", bound)?;
    ensure!(outcome.success, "{}", outcome.stderr);
    let events = "get events -n small --field-selector reason=SubnetFull";
    let said = "Subnet small (10.0.2.0/30) has no address left";
    shows(cluster, events, said)?;
    let available =
        "get subnet small -o jsonpath={.status.conditions[?(@.type==\"AddressesAvailable\")]}";
    shows(cluster, available, "\"Full\"")?;
    kubectl.ok("scale deployment many -n small --replicas=0")?;
    kubectl.ok("delete pod bound -n small --timeout=60s")?;
    cluster.wait_gone("pods -n small", Deadline::seconds(60))?;
    shows(cluster, available, "\"HasRoom\"")?;
    let told = kubectl.run("delete subnet small --wait=false")?;
    check_contains(&told.stderr, &["used by Namespace small: it goes after"])?;
    kubectl.ok("delete namespace small --timeout=60s")?;
    cluster.wait_for(Deadline::seconds(60), "the end of the subnet", || {
        let left = kubectl.ok("get subnet small --ignore-not-found -o name")?;
        Ok(left.is_empty().then_some(()))
    })
}

fn seen_outside(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pods = cluster.pods_of("tenant", "app=hello")?;
    let floating = pods.first().context("the tenant has pods")?;
    made(
        &kubectl,
        "NatGateway",
        "out",
        "{vpc: tenant, addresses: [198.18.0.200]}",
    )?;
    let spec = format!("{{address: 198.18.0.201, pod: {{namespace: tenant, name: {floating}}}}}");
    made(&kubectl, "FloatingIp", "front", &spec)?;
    shows(cluster, "get floatingip front", "True")?;
    for pod in &pods {
        let process = cluster.pod_process(pod, Deadline::seconds(10))?;
        let expected = if pod == floating {
            "198.18.0.201"
        } else {
            "198.18.0.200"
        };
        let what = format!("the client to see {pod} as {expected}");
        let ask = format!("{CLIENT}:8088 --requests 1 --timeout 1");
        cluster.wait_for(Deadline::seconds(20), &what, || {
            let report = cluster.traffic_from_pod(&process, &ask)?;
            let seen = report
                .answers
                .first()
                .map(|response| response.client.as_str());
            Ok((seen == Some(expected)).then_some(()))
        })?;
    }
    // Its node stays a pod's, whoever takes the rest out.
    for pod in &pods {
        resolves(cluster, pod)?;
    }
    let report = cluster.traffic(Host::Client, "198.18.0.201:8080 --requests 20")?;
    check_responses(&report, 20, 1)?;
    check_clients_own_address(&report)?;
    ensure!(report.answers[0].pod == *floating, "{:?}", report.answers);
    let observer = "observe --seconds 5 --vpc tenant";
    let shared = &*cluster;
    let (observed, report) = std::thread::scope(|scope| {
        let observed = scope.spawn(|| netctl(shared, observer));
        let load = "198.18.0.201:8080 --requests 100 --per-second 20";
        let report = shared.traffic(Host::Client, load);
        let observed = observed.join().expect("netctl's thread does not panic");
        (observed, report)
    });
    check_responses(&report?, 100, 1)?;
    check_contains(&observed?, &["arriving", floating, "forwarded"])?;
    kubectl.ok("delete floatingip front")?;
    kubectl.ok("delete natgateway out")?;
    Ok(())
}

fn by_a_pod(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let pods = cluster.pods_of("tenant", "app=hello")?;
    let asker = pods.first().context("the tenant has pods")?;
    let asker = cluster.pod_process(asker, Deadline::seconds(10))?;
    let vpn = "vpn -n tenant --image=fairlead/hello:0.1 --labels=app=vpn --env=POD_NAME=vpn";
    kubectl.ok(&format!("run {vpn}"))?;
    let vpn = cluster.pod_process("vpn", Deadline::seconds(20))?;
    let in_vpn = |program: &str, arguments: &str| {
        let launch = cluster.launch_in_pod(&vpn, program)?;
        let status = launch.arguments(arguments.split(' ')).command()?.status()?;
        ensure!(status.success(), "{program} {arguments}");
        Ok(())
    };
    in_vpn("ip", "address add 192.168.7.1/32 dev lo")?;
    let by_vpn = |to: &str| {
        format!(
            "{{vpc: tenant, destination: {to}, via: {{pods: {{namespace: tenant, selector: \
             {{matchLabels: {{app: vpn}}}}}}}}}}"
        )
    };
    made(&kubectl, "VpcRoute", "office", &by_vpn("192.168.7.0/24"))?;
    let is_answered = |what: &str, from: &str| {
        cluster.wait_for(Deadline::seconds(20), what, || {
            let ask = format!("{from} --requests 1 --timeout 1");
            let report = cluster.traffic_from_pod(&asker, &ask)?;
            Ok((report.ok == 1).then_some(()))
        })
    };
    is_answered("the office to answer", "192.168.7.1:8080")?;

    // A firewall pod forwards the packets of others. The route through it does not apply to what it forwards.
    in_vpn("sysctl", "-qw net.ipv4.ip_forward=0")?;
    made(&kubectl, "VpcRoute", "all", &by_vpn("0.0.0.0/0"))?;
    let outside = format!("{CLIENT}:8088");
    cluster.wait_for(Deadline::seconds(20), "the firewall to be closed", || {
        let ask = format!("{outside} --requests 1 --timeout 1");
        let report = cluster.traffic_from_pod(&asker, &ask)?;
        Ok((report.ok == 0).then_some(()))
    })?;
    in_vpn("sysctl", "-qw net.ipv4.ip_forward=1")?;
    is_answered("the outside to answer through the firewall", &outside)?;
    resolves(cluster, &pods[0])?;
    kubectl.ok("delete vpcroute office all")?;
    kubectl.ok("delete pod vpn -n tenant --timeout=60s")?;
    Ok(())
}

fn default_way_out(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let _answering = Answering::on(cluster, &[Host::Client])?;
    let published = cluster.apply_hello(&Progress::quiet())?;
    let pods = cluster.pods_of("hello", "app=hello")?;
    let node = format!(
        "get pod {} -n hello -o jsonpath={{.status.hostIP}}",
        pods[0]
    );
    let node = kubectl.ok(&node)?;
    let process = cluster.pod_process(&pods[0], Deadline::seconds(10))?;
    // The source address that the client sees; `None` if there is no route out.
    let seen_as = |expected: Option<&str>| {
        let what = format!("the client to see {expected:?}");
        cluster.wait_for(Deadline::seconds(20), &what, || {
            let ask = format!("{CLIENT}:8088 --requests 1 --timeout 1");
            let report = cluster.traffic_from_pod(&process, &ask)?;
            let seen = report
                .answers
                .first()
                .map(|response| response.client.as_str());
            Ok((seen == expected).then_some(()))
        })
    };
    let gateway = "198.18.0.202";
    for (selector, leads) in [("{}", Some(gateway)), ("{role: nobody}", None)] {
        let spec = format!("{{vpc: default, addresses: [{gateway}], nodeSelector: {selector}}}");
        made(&kubectl, "NatGateway", "everybody", &spec)?;
        seen_as(leads)?;
        let report =
            cluster.traffic(Host::Client, &format!("{}:80 --requests 60", published.vip))?;
        check_responses(&report, 60, 3)?;
        check_clients_own_address(&report)?;
        resolves(cluster, &pods[0])?;
        kubectl.ok("delete natgateway everybody")?;
        seen_as(Some(node.trim()))?;
    }
    kubectl.ok("delete namespace hello --timeout=60s")?;
    Ok(())
}

/// Checks that the node's DNS gives a pod a Service's address.
fn resolves(cluster: &Cluster, pod: &str) -> Result<()> {
    let process = cluster.pod_process(pod, Deadline::seconds(10))?;
    let what = format!("{pod} to be told a name");
    cluster.wait_for(Deadline::seconds(20), &what, || {
        let dig = cluster.launch_in_pod(&process, "dig")?;
        let dig = dig.arguments(["@10.96.0.10", "+short", "+tries=1", "+time=2"]);
        let dig = dig.arguments(["kubernetes.default.svc.cluster.local"]);
        let response = dig.command()?.output().context("run dig")?;
        Ok((response.stdout == b"10.96.0.1\n").then_some(()))
    })
}

fn gateway_moves(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    made(
        &kubectl,
        "NatGateway",
        "out",
        "{vpc: tenant, addresses: [198.18.0.200]}",
    )?;
    shows(cluster, "get natgateway out", "node-1")?;
    cluster.netns(Host::Switch)?.ip("link set node-1 down")?;
    let moved = shows(cluster, "get natgateway out", "node-2");
    cluster.netns(Host::Switch)?.ip("link set node-1 up")?;
    moved?;
    let events = "get events --field-selector involvedObject.name=out";
    shows(cluster, events, "node-2 has 198.18.0.200 instead of node-1")?;
    cluster.wait_for_nodes(&Progress::quiet())?;
    kubectl.ok("delete natgateway out")?;
    Ok(())
}

fn removed_last(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete vpc tenant --wait=false")?;
    shows(cluster, "get vpc tenant", "Terminating")?;
    let users = "used by Namespace tenant, Subnet tenant";
    shows(cluster, "describe vpc tenant", users)?;
    let late = "{vpc: tenant, cidrs: [10.0.9.0/24]}";
    let refused = create(&kubectl, "Subnet", "late", late)?;
    check_contains(&refused.stderr, &["is being deleted: name another Vpc"])?;

    let manifest = cluster.workspace().root().join("deploy/examples/vpc.yaml");
    let manifest = manifest.display();
    for name in [KUBECTL, KUBECTL_OLD] {
        let kubectl = cluster.kubectl_of(name, Host::Control(1))?;
        // The second time it is all made anew, and deleted in the file's order.
        kubectl.ok(&format!("apply -f {manifest}"))?;
        kubectl.ok("rollout status deployment/hello -n tenant --timeout=60s")?;
        kubectl.ok(&format!("delete -f {manifest} --timeout=60s"))?;
        let all = "vpcs,subnets,vpcroutes,vpcpeerings,natgateways,floatingips";
        let left = kubectl.ok(&format!("get {all} -o name"))?;
        ensure!(left.trim() == "vpc.net.fairlead.io/default", "{left}");
        let left = kubectl.ok("get namespace tenant --ignore-not-found -o name")?;
        ensure!(left.is_empty(), "{left}");
    }
    Ok(())
}

fn create(kubectl: &Kubectl, kind: &str, name: &str, spec: &str) -> Result<testbed::Outcome> {
    let manifest = format!(
        "{{apiVersion: net.fairlead.io/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}"
    );
    kubectl.run_with("apply -f -", &manifest)
}

fn made(kubectl: &Kubectl, kind: &str, name: &str, spec: &str) -> Result<()> {
    let outcome = create(kubectl, kind, name, spec)?;
    ensure!(outcome.success, "{kind} {name}: {}", outcome.stderr);
    Ok(())
}

/// Waits until what kubectl prints holds `text`, and returns it.
fn shows(cluster: &Cluster, command: &str, text: &str) -> Result<String> {
    let kubectl = cluster.kubectl()?;
    let what = format!("{text:?} in kubectl {command}");
    cluster.wait_for(Deadline::seconds(40), &what, || {
        let shown = kubectl.ok(command)?;
        ensure!(shown.contains(text), "it shows {shown:?}");
        Ok(Some(shown))
    })
}
