use fairlead_dataplane_common::tenant_ports::{COMMON, NO_BLOCK, key};
use fairlead_types::{NodeName, VpcId};

use super::*;
use crate::desired::{Endpoint, NatGateway, Workload};
use crate::policies::tenant_ports::{Plan as PortsPlan, plan as plan_ports};

/// Each has one pod, whose identity is 10 plus the index. All but the last are tenants.
const NAMESPACES: [&str; 4] = ["bank", "bank-2", "shop", "system"];
const BLOCKS: [u16; 2] = [2_048, 2_176];

fn cluster(gateway: Option<(&str, u32)>) -> Desired {
    let mut desired = desired(Vec::new());
    desired.endpoints.clear();
    for (identity, namespace) in (10..).zip(NAMESPACES) {
        let workload = Workload {
            namespace_labels: format!("a=b,fairlead.io/tenant={}", namespace != "system"),
            ..Workload::default()
        };
        let endpoint = Endpoint {
            vpc: VpcId(0),
            addresses: Vec::new(),
            identity,
            is_elsewhere: false,
            uid_hash: 0,
            workload: Arc::new(workload),
        };
        let name = (namespace.to_owned(), "pod".to_owned());
        desired.endpoints.insert(name, Arc::new(endpoint));
    }
    if let Some((node, vpc)) = gateway {
        let gateway = NatGateway {
            vpc: VpcId(vpc),
            node: Some(NodeName::new(node)),
            addresses: Vec::new(),
        };
        desired.nat_gateways.insert("out".to_owned(), gateway);
    }
    desired
}

/// Connects the pods of these namespaces, and no others.
fn connect(held: &mut Held, namespaces: &[&str]) {
    let pods = namespaces.iter().map(|namespace| LocalPod {
        name: Some(((*namespace).to_owned(), "pod".to_owned())),
        ..pod(None, "10.244.1.9")
    });
    held.pods = (1..).zip(pods).collect();
}

/// Executes the plan. Returns what the programs then find for each of [`NAMESPACES`].
fn execute(held: &mut Held, plan: &PortsPlan) -> [u32; 4] {
    for action in plan.comes.iter().chain(&plan.goes) {
        held.record(action);
    }
    assert!(held.identities.is_empty(), "blocks are no pods");
    [10, 11, 12, 13].map(|identity| {
        let key = key(identity_words(identity));
        let found = held.tenant_ports.get(&(key.vpc, key.address));
        found.map_or(COMMON, |first| *first as u32)
    })
}

/// A letter for each namespace: `c` for the common ports, `b` for a block of its own, `-` for only the shared ports.
fn letters(found: [u32; 4]) -> String {
    let letter = |first| match first {
        COMMON => 'c',
        NO_BLOCK => '-',
        _ if found.iter().filter(|other| **other == first).count() == 1 => 'b',
        _ => '!',
    };
    found.into_iter().map(letter).collect()
}

#[test]
fn tenants_that_the_node_masquerades_get_blocks_of_their_own() {
    let here = Some(("node-1", 0));
    for (case, local, gateway, blocks, expected, is_on) in [
        ("no tenant", "system", None, 2, "cccc", false),
        ("one", "shop system", None, 2, "ccbc", true),
        ("two pods", "shop shop bank", None, 2, "bcbc", true),
        ("too many", "bank bank-2 shop", None, 2, "bb-c", true),
        ("no ports", "shop", None, 0, "cc-c", false),
        ("a gateway", "", here, 2, "bb-c", true),
        ("another node's", "", Some(("node-2", 0)), 2, "cccc", false),
        ("another VPC's", "", Some(("node-1", 5)), 2, "cccc", false),
    ] {
        let (desired, mut held) = (cluster(gateway), Held::default());
        connect(&mut held, &Vec::from_iter(local.split_whitespace()));
        let plan = plan_ports(&desired, None, &held, &BLOCKS[..blocks], 0);
        let found = letters(execute(&mut held, &plan));
        assert_eq!((&*found, plan.has_blocks), (expected, is_on), "{case}");
        let count = found.matches('-').count();
        assert_eq!(plan.without_block.len(), count, "{case}");
        let again = plan_ports(&desired, None, &held, &BLOCKS[..blocks], 5_000);
        let nothing = PortsPlan {
            comes: Vec::new(),
            ..plan
        };
        assert_eq!(again, nothing, "{case}");
    }
}

#[test]
fn block_rests_before_another_tenant_gets_it() {
    let (desired, mut held) = (cluster(None), Held::default());
    for (now, local, expected, is_on) in [
        (0, "shop", "ccbc", true),
        (10, "bank shop", "-cbc", true),
        (20, "bank", "-ccc", true),
        (30, "bank shop", "-cbc", true),
        (100, "bank", "-ccc", true),
        (999, "bank", "-ccc", true),
        (1_000, "bank", "bccc", true),
        (2_000, "", "cccc", true),
        (2_900, "", "cccc", false),
    ] {
        connect(&mut held, &Vec::from_iter(local.split_whitespace()));
        let plan = plan_ports(&desired, None, &held, &BLOCKS[..1], now);
        let found = letters(execute(&mut held, &plan));
        assert_eq!((&*found, plan.has_blocks), (expected, is_on), "at {now} s");
    }
    assert!(held.tenant_ports.is_empty());
}

#[test]
fn tenant_leaves_a_block_that_the_host_has_taken() {
    let (desired, mut held) = (cluster(None), Held::default());
    connect(&mut held, &["shop"]);
    for block in BLOCKS {
        let plan = plan_ports(&desired, None, &held, &[block], 0);
        assert_eq!(execute(&mut held, &plan)[2], u32::from(block));
    }
}

#[test]
fn gateway_that_leaves_keeps_its_blocks_until_its_routes_change() {
    let (before, mut held) = (cluster(Some(("node-1", 0))), Held::default());
    let plan = plan_ports(&cluster(None), Some(&before), &held, &BLOCKS, 0);
    assert_eq!(letters(execute(&mut held, &plan)), "bb-c");
}
