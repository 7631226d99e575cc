//! Annotations that name a Secret of another namespace.

use super::{separation::make_tenant, *};

fn grant(world: &mut World, kind: &str, namespace: &str, secret: &str) {
    let from = json!({"group": "networking.k8s.io", "kind": kind, "namespace": namespace});
    let to = json!({"group": "", "kind": "Secret", "name": secret});
    let grant = json!({"spec": {"from": [from], "to": [to]}});
    put(&mut world.cache.reference_grants, "bank/shop", grant);
}

#[track_caller]
fn assert_stopped(world: &mut World, named: &str) {
    world.expect(&[("https://shop.example/", "503")]);
    let message = world.message("shop/web");
    assert!(message.contains(named), "{message}");
}

#[test]
fn foreign_secret_is_used_only_while_it_is_granted() {
    let user = format!("ann:$2y$05${}", "a".repeat(53));
    for annotations in [
        json!({"auth-tls-secret": "bank/shared"}),
        json!({"auth-type": "basic", "auth-secret": "bank/shared"}),
        json!({"backend-protocol": "HTTPS", "proxy-ssl-secret": "bank/shared", "proxy-ssl-verify": "on"}),
    ] {
        let mut world = World::new();
        world.ingress("shop/web", annotations, prefix("/", "web"));
        // The message does not tell whether the Secret exists.
        assert_stopped(&mut world, "ReferenceGrant");
        world.secret("bank/shared", &[("ca.crt", ROOT), ("auth", user.as_str())]);
        for (kind, namespace, secret) in [
            ("Gateway", "shop", "shared"),
            ("Ingress", "other", "shared"),
            ("Ingress", "shop", "other"),
        ] {
            grant(&mut world, kind, namespace, secret);
            assert_stopped(&mut world, "ReferenceGrant");
        }
        grant(&mut world, "Ingress", "shop", "shared");
        assert!(world.reasons("shop/web").is_empty());
        assert_eq!(world.route("shop/web").targets.len(), 1);
        world.secret("bank/shared", &[]);
        assert_stopped(&mut world, "Secret bank/shared has no");
        world.cache.reference_grants.set(named("bank/shop"), None);
        assert_stopped(&mut world, "ReferenceGrant");
    }
}

#[test]
fn tenant_neither_lends_nor_borrows_a_secret() {
    for (tenant, hosts) in [("shop", HOST), ("bank", "bank.example")] {
        let mut world = World::new();
        world.secret("bank/ca", &[("ca.crt", ROOT)]);
        grant(&mut world, "Ingress", "shop", "ca");
        world.ingress(
            "shop/web",
            json!({"auth-tls-secret": "bank/ca"}),
            prefix("/", "web"),
        );
        assert!(world.secure_site(HOST).client_authentication.is_some());
        make_tenant(&mut world, tenant, hosts);
        assert_stopped(&mut world, "a tenant's");
    }
}
