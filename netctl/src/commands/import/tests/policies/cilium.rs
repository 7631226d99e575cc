use super::*;

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: cilium.io/v2, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    )
}

/// A policy for `shop/web`.
fn web(rules: &str) -> String {
    let spec = format!("endpointSelector: {{matchLabels: {{'k8s:app': web}}}}, {rules}");
    object("CiliumNetworkPolicy", "web", &spec)
}

fn import_web(rules: &str) -> Imported {
    import_text(&format!("[{}]", web(rules)))
}

fn cluster_wide(spec: &str) -> String {
    object("CiliumClusterwideNetworkPolicy", "all", spec)
}

#[test]
fn plain_policy_becomes_one_network_policy() {
    let imported = import_web(
        "ingress: [{fromEndpoints: [{matchLabels: {app: client}}], toPorts: [{ports: [{port: '80', protocol: TCP}]}]}],
         egress: [{toFQDNs: [{matchName: a.example.}, {matchPattern: '**.b.example'}], toPorts: [{ports: [{port: '443', protocol: TCP}]}]}]",
    );
    let expected = "
        apiVersion: networking.k8s.io/v1
        kind: NetworkPolicy
        metadata:
          name: cilium-web
          namespace: shop
          annotations: {net.fairlead.io/egress-names: 'a.example:443/TCP, *.b.example:443/TCP'}
        spec:
          podSelector: {matchLabels: {app: web}}
          policyTypes: [Ingress, Egress]
          ingress: [{from: [{podSelector: {matchLabels: {app: client}}}], ports: [{protocol: TCP, port: 80}]}]";
    assert_eq!(imported.objects, [yaml(expected)]);
    assert_whole(&imported);
}

#[test]
fn further_peers_become_a_readable_annotation() {
    let imported = import_web(
        "egress: [{toEntities: [kube-apiserver]}, {toNodes: [{matchLabels: {gpu: 'yes', rack: '7'}}]}]",
    );
    assert_eq!(
        imported.objects[0]["metadata"]["annotations"]["net.fairlead.io/extra-rules"],
        "{egress: [{to: [{apiServer: {allPorts: true}}]}, {to: [{nodes: {matchLabels: {gpu: 'yes', rack: '7'}}}]}]}"
    );
}

#[test]
fn rules_allow_what_they_do_in_cilium() {
    #[rustfmt::skip]
    let cases: [(&str, &[&str]); 22] = [
        ("ingress: [{}]", &["- shop/web < shop/a 80", "+ shop/web > shop/a 80", "+ shop/db < shop/a 80"]),
        ("ingress: [{fromEndpoints: [{}]}]", &["+ shop/web < shop/a 80", "- shop/web < lab/a 80", "- shop/web < 192.0.2.1 80"]),
        ("ingress: [{fromEndpoints: [], toPorts: [{ports: [{port: '80'}]}]}]", &["- shop/web < shop/a 80"]),
        ("ingress: [{toPorts: [{ports: [{port: '80', endPort: 82}]}]}]", &["+ shop/web < 192.0.2.1 82", "- shop/web < shop/a 83"]),
        ("ingress: [{fromEndpoints: [{matchLabels: {'k8s:io.kubernetes.pod.namespace': lab}}]}]", &["+ shop/web < lab/a 80", "- shop/web < shop/a 80"]),
        ("ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: lab}}]}]", &["+ shop/web < lab/a 80", "- shop/web < shop/a 80"]),
        ("ingress: [{fromEndpoints: [{matchExpressions: [{key: io.kubernetes.pod.namespace, operator: Exists}]}]}]", &["+ shop/web < lab/a 80"]),
        ("ingress: [{fromEntities: [remote-node, ingress]}]", &["+ shop/web < 192.168.0.1 80", "- shop/web < kube-system/a 80"]),
        ("egress: [{toEntities: [world]}]", &["+ shop/web > 192.0.2.1 80", "- shop/web > shop/a 80", "- shop/web > 192.168.0.1 80"]),
        ("egress: [{toEntities: [host, remote-node]}]", &["+ shop/web > 192.168.0.1 80", "- shop/web > 192.0.2.1 80"]),
        ("egress: [{toEntities: [kube-apiserver]}]", &["+ shop/web > api 8080", "+ shop/web > api 22", "- shop/web > 192.168.0.1 22"]),
        ("egress: [{toEntities: [kube-apiserver], toPorts: [{ports: [{port: '6443'}]}]}]", &["+ shop/web > api 6443", "- shop/web > api 22"]),
        ("egress: [{toEntities: [all]}], egressDeny: [{toEntities: [kube-apiserver]}]", &["- shop/web > api 22", "+ shop/web > shop/a 22"]),
        ("ingress: [{fromEntities: [cluster]}]", &["+ shop/web < api 80", "+ shop/web < 192.168.0.1 80", "+ shop/web < lab/a 80", "- shop/web < 192.0.2.1 80"]),
        ("ingress: [{fromEntities: [all]}], ingressDeny: [{fromNodes: [{}]}]", &["- shop/web < 192.168.0.1 80", "+ shop/web < lab/a 80"]),
        ("egress: [{toEndpoints: [{}], icmps: [{fields: [{type: EchoRequest}]}]}]", &["+ shop/web > shop/a ping", "- shop/web > lab/a ping", "- shop/web > shop/a 80"]),
        ("egress: [{toEntities: [all]}], egressDeny: [{icmps: [{fields: [{type: 8}]}]}]", &["- shop/web > shop/a ping", "+ shop/web > shop/a 80"]),
        ("egress: [{toFQDNs: [{matchName: a.example}], icmps: [{fields: [{type: 8}]}]}]", &["+ shop/web > a.example ping", "- shop/web > a.example 80"]),
        ("egress: [{toCIDRSet: [{cidr: 10.0.0.0/8, except: [10.1.0.0/16]}]}]", &["+ shop/web > 10.2.0.1 80", "- shop/web > 10.1.0.1 80", "- shop/web > shop/a 80"]),
        ("egress: [{toEntities: [all]}], egressDeny: [{toCIDR: [10.0.0.0/8]}]", &["- shop/web > 10.245.0.1 80", "+ shop/web > shop/a 80", "+ shop/web > 11.0.0.1 80"]),
        ("ingressDeny: [{fromEndpoints: [{matchLabels: {app: a}}]}]", &["- shop/web < shop/a 80", "- shop/web < shop/b 80"]),
        ("ingressDeny: [{fromEndpoints: [{matchLabels: {app: a}}]}], enableDefaultDeny: {ingress: false}", &["- shop/web < shop/a 80", "+ shop/web < shop/b 80"]),
    ];
    for (rules, verdicts) in cases {
        let imported = import_web(rules);
        assert_verdicts(&imported, verdicts);
        assert_whole(&imported);
    }
}

#[test]
fn allow_that_cannot_be_said_is_named_and_stays_closed() {
    #[rustfmt::skip]
    let cases = [
        ("icmps: [{fields: [{type: Ping}]}]", "spec.egress[0].icmps[0].fields[0].type"),
        ("icmps: [{fields: []}]", "icmps[0].fields: is empty"),
        ("icmps: [{fields: [{type: 8}]}], toPorts: [{ports: [{port: '80'}]}]", "write two rules"),
        ("toPorts: [{ports: [{port: '80'}], rules: {http: [{method: GET}]}}]", "toPorts[0].rules.http"),
        ("toPorts: [{ports: [{port: '80'}], serverNames: [a.example]}]", "toPorts[0].serverNames"),
        ("toEndpoints: [{}], toPorts: [{ports: [{port: '80', protocol: VRRP}]}]", "ports[0].protocol"),
        ("toEndpoints: [{}], toPorts: [{port: '80'}]", "toPorts[0].ports: is empty"),
        ("toEndpoints: [{}], toPort: [{ports: [{port: '81'}]}]", "spec.egress[0].toPort: is an unknown field"),
        ("toEndpoint: [], toPorts: [{ports: [{port: '80'}]}]", "spec.egress[0].toEndpoint: is an unknown field"),
        ("toEndpoints: [{matchLabel: {app: b}}]", "toEndpoints[0].matchLabel"),
        ("toEndpoints: [{matchLabels: {io.cilium.k8s.policy.serviceaccount: b}}]", "service account"),
        ("toEndpoints: [{}], toCIDR: [192.0.2.0/24]", "write two rules"),
        ("toFQDNs: [{matchPattern: '*.a.example'}]", "write **.a.example"),
        ("toFQDNs: [{matchPattern: 'a*.example'}]", "toFQDNs[0].matchPattern"),
        ("toServices: [{k8sService: {serviceName: db}}]", "add the Services"),
        ("toCIDRSet: [{cidrGroupRef: office}]", "add the CiliumCIDRGroup"),
    ];
    for (rule, text) in cases {
        let imported = import_web(&format!("egress: [{{{rule}}}]"));
        assert_loss(
            &imported,
            "CiliumNetworkPolicy web: no longer allowed: spec.egress[0]",
            false,
        );
        assert_loss(&imported, text, false);
        assert_verdicts(
            &imported,
            &["- shop/web > shop/a 80", "- shop/web > 192.0.2.1 80"],
        );
        assert_eq!(imported.objects[0]["metadata"]["annotations"], Value::Null);
    }
}

#[test]
fn restriction_that_cannot_be_said_fails_the_command() {
    #[rustfmt::skip]
    let cases = [
        ("ingressDeny: [{fromCIDR: [192.0.2.0/24]}]", "spec.ingressDeny[0]: only a ClusterNetworkPolicy can deny"),
        ("ingressDeny: [{toPorts: [{ports: [{port: '22'}]}]}]", "spec.ingressDeny[0]"),
        ("ingressDeny: [{fromEntities: [kube-apiserver]}]", "webhooks"),
        ("egressDeny: [{toEntities: [host]}]", "own node"),
        ("egressDeny: [{toFQDNs: [{matchName: a.example}]}]", "only a rule that allows can have names"),
        ("egressDeny: [{icmps: [{fields: [{type: 3}]}]}]", "fields[0].type: an error passes"),
        ("ingress: [{fromRequires: [{matchLabels: {app: a}}]}]", "spec.ingress[0].fromRequires"),
        ("ingress: [{fromEndpoints: [{}], authentication: {mode: required}}]", "spec.ingress[0].authentication"),
        ("egress: [{toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchName: a.example}]}}]}]", "rules.dns"),
        ("ingress: [{}], egressdeny: [{toEntities: [all]}]", "spec.egressdeny: is an unknown field"),
    ];
    for (rules, text) in cases {
        assert_loss(&import_web(rules), text, true);
    }
    let twice = format!("[{0}, {0}]", web("ingress: [{}]"));
    assert_loss(&import_text(&twice), "is in the input twice", true);
}

#[test]
fn rule_that_works_otherwise_here_gets_a_warning() {
    #[rustfmt::skip]
    let cases = [
        ("egress: [{toEntities: [kube-apiserver], toPorts: [{ports: [{port: '443'}]}]}]", "toPorts: lacks 6443"),
        ("ingress: [{icmps: [{fields: [{type: EchoReply}]}]}]", "type: is left out: a reply passes"),
        ("ingress: [{fromEntities: [remote-node]}]", "forward by nat"),
    ];
    for (rules, text) in cases {
        let imported = import_web(rules);
        assert_loss(&imported, text, false);
    }
    let imported = import_web(cases[1].0);
    assert_verdicts(
        &imported,
        &["- shop/web < shop/a ping", "- shop/web < shop/a 80"],
    );
}

#[test]
fn without_the_flags_addresses_allow_nothing() {
    let imported = checked(&[yaml(&web("egress: [{toEntities: [world]}]"))]);
    assert_loss(&imported, "give --cluster-cidr and --node-cidr", false);
    assert_loss(&imported, "choose another by --namespace", false);
    assert_verdicts(
        &imported,
        &[
            "- default/web > 192.0.2.1 80",
            "- default/web > default/a 80",
        ],
    );
}

#[test]
fn services_and_groups_are_found_in_the_input() {
    let policy = web(
        "egress: [{toServices: [{k8sServiceSelector: {selector: {matchLabels: {tier: data}}}}]},
                  {toCIDRSet: [{cidrGroupRef: office}]}]",
    );
    let imported = import_text(&format!(
        "[{policy}, {},
          {{kind: Service, metadata: {{name: db, namespace: lab, labels: {{tier: data}}}}, spec: {{selector: {{app: db}}}}}},
          {{kind: Service, metadata: {{name: old, labels: {{tier: data}}}}}}]",
        object("CiliumCIDRGroup", "office", "externalCIDRs: [192.0.2.0/24]")
    ));
    assert_loss(&imported, "host-network pods", false);
    #[rustfmt::skip]
    assert_verdicts(&imported, &[
        "+ shop/web > lab/db 80", "- shop/web > shop/db 80", "+ shop/web > 192.0.2.1 80", "+ shop/web > shop/old 80",
    ]);
}

#[test]
fn cluster_wide_policy_adds_to_a_namespaces_and_its_deny_wins() {
    let all = cluster_wide(
        "endpointSelector: {}, egress: [{toEndpoints: [{matchLabels: {app: log}}]}],
         egressDeny: [{toEndpoints: [{matchLabels: {app: vault}}]}]",
    );
    let imported = import_text(&format!(
        "[{}, {all}]",
        web("egress: [{toEndpoints: [{}]}]")
    ));
    assert_whole(&imported);
    #[rustfmt::skip]
    assert_verdicts(&imported, &[
        "+ shop/web > lab/log 80", "+ shop/web > shop/a 80", "- shop/web > shop/vault 80",
        "+ new/a > lab/log 80", "- new/a > new/b 80", "- new/a > 192.0.2.1 80", "+ new/a < 192.0.2.1 80",
    ]);
}

#[test]
fn cluster_wide_ingress_needs_the_namespaces() {
    let all = cluster_wide("endpointSelector: {}, ingress: [{fromCIDR: [192.0.2.0/24]}]");
    assert_loss(
        &import_text(&format!("[{all}]")),
        "add the Namespaces",
        true,
    );
    let imported = import_text(&format!(
        "[{all}, {{kind: Namespace, metadata: {{name: shop}}}}]"
    ));
    assert_loss(&imported, "in a namespace that the input lacks", false);
    assert_verdicts(
        &imported,
        &[
            "+ shop/a < 192.0.2.1 80",
            "- shop/a < 203.0.113.1 80",
            "- new/a < shop/a 80",
        ],
    );
}

#[test]
fn host_policy_becomes_a_node_policy() {
    let all = cluster_wide(
        "nodeSelector: {matchLabels: {role: edge}},
         ingress: [{fromEntities: [cluster]}, {toPorts: [{ports: [{port: '22', protocol: TCP}]}]}]",
    );
    let expected = "
        nodeSelector: {matchLabels: {role: edge}}
        policyTypes: [Ingress]
        ingress: [{from: [{namespaceSelector: {}}]}, {ports: [{protocol: TCP, port: 22}]}]";
    let imported = import_text(&format!("[{all}]"));
    assert_eq!(
        specs(&imported),
        json!({"NodePolicy cilium-global-all": yaml(expected)})
    );
    assert_whole(&imported);
}

#[test]
fn long_lists_are_split_to_fit_a_cluster_policy() {
    let deny = |it| {
        format!("{{toEntities: [world], toPorts: [{{ports: [{{port: '{it}'}}, {{port: web}}]}}]}}")
    };
    let denies = Vec::from_iter((1..=60).map(deny)).join(", ");
    let imported = import_web(&format!(
        "egress: [{{toEntities: [all]}}], egressDeny: [{denies}]"
    ));
    assert_verdicts(
        &imported,
        &[
            "- shop/web > 203.0.113.1 60",
            "+ shop/web > 203.0.113.1 61",
            "+ shop/web > shop/a 60",
        ],
    );
}
