use super::*;

fn object(kind: &str, name: &str, spec: &str) -> String {
    let metadata = format!("{{name: {name}, labels: {{role: {name}}}}}");
    format!(
        "{{apiVersion: projectcalico.org/v3, kind: {kind}, metadata: {metadata}, spec: {{{spec}}}}}"
    )
}

fn global(name: &str, spec: &str) -> String {
    object("GlobalNetworkPolicy", name, spec)
}

/// A policy for `shop/web`.
fn web(rules: &str) -> String {
    object(
        "NetworkPolicy",
        "web",
        &format!("selector: app == 'web', {rules}"),
    )
}

/// Imports the objects of a cluster that also has the pods `shop/a` to `shop/c`, and `lab/a`.
fn import_all(objects: &[&str]) -> Imported {
    let pod = |(namespace, app)| {
        format!("{{kind: Pod, metadata: {{namespace: {namespace}, labels: {{app: {app}}}}}}}")
    };
    let pods = [("shop", "a"), ("shop", "b"), ("shop", "c"), ("lab", "a")].map(pod);
    let lab = "{kind: Namespace, metadata: {name: lab, labels: {team: lab}}}";
    import_text(&format!(
        "[{lab}, {}, {}]",
        pods.join(", "),
        objects.join(", ")
    ))
}

#[test]
fn selectors_select_what_they_do_in_calico() {
    #[rustfmt::skip]
    let cases = [
        ("all()", "abc"),
        ("!all()", ""),
        ("app != 'a' && has( app )", "bc"),
        ("!has(app) || app == 'c'", "c"),
        ("app in {'a', 'b',} && app not in {'b'}", "a"),
        ("app == 'a' || app == 'b' && app == 'c'", "a"),
        ("!(app == 'a' || !!(app notin {'a', 'b'}))", "b"),
        ("projectcalico.org/namespace == 'shop' && projectcalico.org/orchestrator == 'k8s' && app == 'b'", "b"),
    ];
    for (selector, selected) in cases {
        let policy = web(&format!(
            "ingress: [{{action: Allow, source: {{selector: \"{selector}\"}}}}]"
        ));
        let verdict = |app| {
            format!(
                "{} shop/web < shop/{app} 80",
                if selected.contains(app) { '+' } else { '-' }
            )
        };
        let [a, b, c] = ['a', 'b', 'c'].map(verdict);
        assert_verdicts(
            &import_all(&[&policy]),
            &[&a, &b, &c, "- shop/web < lab/a 80"],
        );
    }
}

#[test]
fn rules_decide_as_they_do_in_calico() {
    #[rustfmt::skip]
    let cases: [(&str, &[&str]); 16] = [
        ("order: 1", &["- shop/web < shop/a 80", "+ shop/web > shop/a 80"]),
        ("egress: [{action: Allow, protocol: TCP, destination: {ports: [80, '90:99'], notPorts: [95]}}]",
         &["+ shop/web > 192.0.2.1 80", "+ shop/web > lab/a 96", "- shop/web > lab/a 95", "+ shop/web < lab/a 1"]),
        ("ingress: [{action: Allow, protocol: UDP}]", &["- shop/web < shop/a 80"]),
        ("ingress: [{action: Allow, source: {namespaceSelector: team == 'lab', notSelector: app == 'b'}}]",
         &["+ shop/web < lab/a 80", "- shop/web < lab/b 80", "- shop/web < shop/a 80"]),
        ("ingress: [{action: Allow, source: {notNets: [192.0.2.0/24]}}]",
         &["+ shop/web < shop/a 80", "- shop/web < 192.0.2.1 80", "- shop/web < 2001:db8::1 80"]),
        ("ingress: [{action: Allow, ipVersion: 6}]", &["- shop/web < 192.0.2.1 80", "+ shop/web < 2001:db8::1 80"]),
        ("ingress: [{action: Allow, destination: {selector: has(other)}}]", &["- shop/web < shop/a 80"]),
        ("ingress: [{action: Allow, source: {selector: app == 'a'}}, {action: Deny}]", &["+ shop/web < shop/a 80", "- shop/web < 192.0.2.1 80"]),
        ("order: 1, ingress: [{action: Deny, source: {selector: app == 'a'}}, {action: Pass}]", &["- shop/web < shop/a 80", "+ shop/web < 192.0.2.1 80"]),
        ("order: 1, egress: [{action: Allow, destination: {nets: [192.0.2.1]}}, {action: Deny, destination: {nets: [192.0.2.0/24]}}, {action: Allow}]",
         &["+ shop/web > 192.0.2.1 80", "- shop/web > 192.0.2.2 80", "+ shop/web > lab/a 80"]),
        ("ingress: [{action: Allow, protocol: ICMP, ipVersion: 4, icmp: {type: 8, code: 0}, source: {selector: app == 'a'}}]",
         &["+ shop/web < shop/a ping", "- shop/web < shop/b ping", "- shop/web < shop/a 80"]),
        ("order: 1, egress: [{action: Deny, protocol: ICMP}, {action: Allow}]", &["- shop/web > 192.0.2.1 ping", "+ shop/web > 192.0.2.1 80"]),
        ("egress: [{action: Allow, protocol: TCP, destination: {services: {name: kubernetes, namespace: default}}}]",
         &["+ shop/web > api 8080", "- shop/web > api 22"]),
        ("order: 1, egress: [{action: Deny, destination: {services: {name: db}}}, {action: Allow}]", &["- shop/web > shop/db 8080", "+ shop/web > shop/db 80"]),
        ("ingress: [{action: Allow, source: {services: {name: a, namespace: lab}}}]", &["+ shop/web < lab/a 80", "- shop/web < shop/a 80"]),
        ("egress: [{action: Allow, destination: {domains: [a.example]}}]", &["+ shop/web > a.example 80", "- shop/web > b.example 80"]),
    ];
    for (rules, verdicts) in cases {
        let imported = import_all(&[&web(rules)]);
        assert_verdicts(&imported, verdicts);
        assert_whole(&imported);
    }
}

#[test]
fn policies_keep_their_order_whatever_the_inputs() {
    let late = global("late", "order: 300, egress: [{action: Allow}]");
    let deny = global(
        "deny",
        "order: 200, egress: [{action: Deny, destination: {selector: \"app in {'a', 'b'}\"}}]",
    );
    let early = web("order: 100, egress: [{action: Allow, destination: {selector: app == 'a'}}]");
    let imported = import_all(&[&late, &deny, &early]);
    assert_whole(&imported);
    #[rustfmt::skip]
    assert_verdicts(&imported, &[
        "+ shop/web > shop/a 80", "- shop/web > shop/b 80", "+ shop/web > shop/c 80", "- lab/c > shop/a 80", "+ lab/c > shop/c 80",
    ]);
}

#[test]
fn tier_denies_at_its_end_unless_it_passes() {
    let tier = object("Tier", "first", "order: 10");
    let guard = |rules| global("guard", &format!("tier: first, egress: [{rules}]"));
    let own = web("egress: [{action: Allow, protocol: TCP, destination: {ports: [80]}}]");
    for rules in [
        "{action: Pass, destination: {selector: app == 'a'}}",
        "{action: Deny, destination: {selector: app == 'b'}}, {action: Pass}",
    ] {
        let imported = import_all(&[&own, &guard(rules), &tier]);
        assert_whole(&imported);
        #[rustfmt::skip]
        assert_verdicts(&imported, &[
            "+ shop/web > shop/a 80", "- shop/web > shop/a 81", "- shop/web > shop/b 80", "+ lab/c > shop/a 81",
        ]);
    }
    let deny = web(
        "order: 1, egress: [{action: Deny, protocol: TCP, destination: {ports: [81]}}, {action: Allow}]",
    );
    let imported = import_all(&[&deny, &guard("{action: Pass, protocol: TCP}"), &tier]);
    assert_loss(&imported, "has become a Deny", false);
    assert_verdicts(&imported, &["- shop/web > shop/a 81"]);
}

#[test]
fn sets_and_services_are_found_in_the_input() {
    let policy = web(
        "egress: [{action: Allow, destination: {selector: has(role)}},
                  {action: Allow, destination: {selector: role == 'office', namespaceSelector: global()}},
                  {action: Allow, protocol: TCP, destination: {services: {name: db}}}]",
    );
    let imported = import_all(&[
        &policy,
        &object("NetworkSet", "near", "nets: [192.0.2.1]"),
        &object("GlobalNetworkSet", "office", "nets: [192.0.2.2/32]"),
        &object("GlobalNetworkSet", "far", "nets: [192.0.2.3/32]"),
        "{kind: Service, metadata: {name: db}, spec: {selector: {app: db}, ports: [{port: 80, targetPort: 81}, {port: 53, protocol: UDP}]}}",
    ]);
    assert_eq!(imported.objects.len(), 1);
    assert_whole(&imported);
    #[rustfmt::skip]
    assert_verdicts(&imported, &[
        "+ shop/web > 192.0.2.1 80", "+ shop/web > 192.0.2.2 80", "- shop/web > 192.0.2.3 80",
        "+ shop/web > shop/db 81", "- shop/web > shop/db 80",
    ]);
}

#[test]
fn rule_that_cannot_be_said_closes_or_fails() {
    #[rustfmt::skip]
    let cases = [
        ("protocol: UDPLite", "spec.egress[0].protocol"),
        ("protocol: ICMP, notICMP: {type: 8}", "spec.egress[0].notICMP"),
        ("icmp: {type: 8}", "needs the protocol ICMP"),
        ("protocol: TCP, destination: {services: {name: db}}", "add the Service shop/db"),
        ("http: {methods: [GET]}", "spec.egress[0].http"),
        ("protocol: TCP, source: {ports: [53]}", "spec.egress[0].source.ports"),
        ("source: {nets: [10.0.0.0/8]}", "spec.egress[0].source"),
        ("destination: {ports: [80]}", "needs the rule's protocol"),
        ("destination: {serviceAccounts: {names: [a]}}", "destination.serviceAccounts"),
        ("destination: {selector: app starts with 'a'}", "only whole values"),
        ("destination: {selector: app = 'a'}", "destination.selector: expected an operator"),
        ("destination: {selector: all(), nets: [192.0.2.0/24]}", "has only one of"),
        ("destination: {namespaceSelector: global()}", "no network set"),
        ("destination: {net: [192.0.2.0/24]}", "destination.net: is an unknown field"),
    ];
    for (rule, text) in cases {
        let allow = import_all(&[&web(&format!("egress: [{{action: Allow, {rule}}}]"))]);
        assert_loss(&allow, text, false);
        assert_verdicts(
            &allow,
            &["- shop/web > shop/a 80", "- shop/web > 192.0.2.1 80"],
        );
        let deny = import_all(&[&web(&format!("egress: [{{action: Deny, {rule}}}]"))]);
        assert_loss(&deny, text, true);
    }
}

#[test]
fn every_other_loss_is_named() {
    #[rustfmt::skip]
    let cases = [
        (web("ingress: [{action: Log}]"), "spec.ingress[0].action: Log", false),
        (web("ingress: [{action: deny}]"), "spec.ingress[0].action", true),
        (web("order: 1, ingress: [{action: Deny}]"), "only a ClusterNetworkPolicy can deny", true),
        (web("egress: [{action: Deny, protocol: TCP}]"), "now denies before Kubernetes' NetworkPolicies", false),
        (web("types: [Ingress], egress: [{action: Allow}]"), "spec.egress: has no effect", false),
        (web("order: 1").replace("projectcalico.org/v3", "crd.projectcalico.org/v1"), "both directions", false),
        (web("ingress: [{action: Allow, source: {domains: [a.example]}}]"), "no longer allowed: spec.ingress[0]", false),
        (web("tier: first"), "add the Tier first", true),
        (web("serviceAccountSelector: has(a)"), "spec.serviceAccountSelector", true),
        (global("a", "selector: has(kubernetes.io/os)"), "selects no pod, and no HostEndpoint", true),
        (global("a", "preDNAT: true"), "spec.preDNAT", true),
        (global("a", "types: [Ingress]"), "add the Namespaces", true),
        (global("a", "types: [Egress]"), "the input has no HostEndpoint", false),
        (object("StagedNetworkPolicy", "a", "order: 1"), "does not import this kind", true),
    ];
    for (object, text, fails) in cases {
        assert_loss(&import_text(&format!("[{object}]")), text, fails);
    }
}

#[test]
fn selector_that_may_mean_a_missing_set_is_named() {
    const DOUBT: &str =
        "NetworkPolicy web: spec.egress[0].destination: matches nothing in the input";
    let [allow, deny] = ["Allow", "Deny"].map(|action| {
        web(&format!(
            "order: 1, egress: [{{action: {action}, destination: {{selector: role == 'office'}}}}]"
        ))
    });
    let other = object("NetworkSet", "other", "nets: [192.0.2.1]");
    assert_loss(&import_text(&format!("[{deny}]")), DOUBT, false);
    assert_loss(&import_text(&format!("[{deny}, {other}]")), DOUBT, false);
    assert_loss(&import_all(&[&allow, &other]), DOUBT, false);
    let without_pods = import_text(&format!("[{allow}, {other}]"));
    assert_loss(&without_pods, "more network sets than the input", false);
    assert_whole(&import_all(&[&deny, &other.replace("other", "office")]));
}

#[test]
fn policy_of_a_host_endpoint_becomes_a_node_policy() {
    let policy = global(
        "ssh",
        "selector: role == 'edge' && !has(projectcalico.org/namespace),
         ingress: [{action: Allow, protocol: TCP, destination: {ports: [22]}}, {action: Deny}]",
    );
    let closed = object("HostEndpoint", "edge", "node: node-1, interfaceName: eth0");
    assert_loss(
        &import_all(&[&policy, &closed]),
        "HostEndpoint edge: spec.profiles",
        true,
    );
    let host = closed.replace("eth0", "eth0, profiles: [projectcalico-default-allow]");
    let expected = "
        nodeSelector: {matchLabels: {kubernetes.io/hostname: node-1}}
        policyTypes: [Ingress]
        ingress: [{ports: [{protocol: TCP, port: 22}]}]";
    let imported = import_all(&[&policy, &host]);
    assert_eq!(
        specs(&imported),
        json!({"NodePolicy calico-global-ssh": yaml(expected)})
    );
    assert_loss(&imported, "no failsafe ports", false);
    let other = object("HostEndpoint", "inner", "node: node-1, interfaceName: eth1");
    assert_loss(
        &import_all(&[&policy, &host, &other]),
        "only some HostEndpoints",
        true,
    );
}
