use serde_json::json;

use super::*;
use crate::{Keyring, PullSecret};

const NAME: &str = "a.example/app:1";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn image(id: &str) -> Image {
    Image {
        id: id.to_owned(),
        layers: vec![id.to_owned()],
        repo_digest: Some(format!("a.example/app@sha256:{id}")),
        ..Image::default()
    }
}

fn secret(uid: &str, password: &str) -> PullSecret {
    let content = json!({"auths": {"a.example": {"username": "u", "password": password}}});
    PullSecret {
        uid: Some(uid.to_owned()),
        keyring: Keyring::parse(content.to_string().as_bytes()).unwrap(),
    }
}

fn pull(index: &mut Index, name: &str, id: &str, secret: Option<PullSecret>, second: i64) {
    let proofs = secret.map(|secret| secret.proofs(&secret.keyring.lookup("a.example/app")[0]));
    let proofs = proofs.unwrap_or_default();
    index.add_pulled(&name.parse().unwrap(), image(id), proofs, None, at(second));
}

fn finds(index: &mut Index, name: &str, policy: Policy, secrets: &[PullSecret]) -> bool {
    let request = Request {
        name: name.to_owned(),
        policy,
        secrets: secrets.into(),
        tenant: None,
    };
    index
        .find(&name.parse().unwrap(), &request, at(0))
        .is_some()
}

#[test]
fn older_agents_import_serves_every_policy_and_stays() {
    let old = json!({
        "images": {"docker.io/library/app:latest": {
            "id": "sha256:1", "manifest_digest": "sha256:2", "names": [], "layers": ["l"],
            "config": {"Entrypoint": ["/app"], "Cmd": null},
        }},
        "archives": {"app.tar": {
            "fingerprint": {"inode": 1, "bytes": 2, "modified_s": 3, "modified_ns": 4}, "failure": null,
        }},
    });
    let mut index: Index = serde_json::from_value(old).unwrap();
    for policy in [Policy::Always, Policy::IfNotPresent, Policy::Never] {
        assert!(finds(&mut index, "app", policy, &[]));
        assert!(finds(&mut index, "other@sha256:2", policy, &[]));
    }
    let victim = index.victim(&BTreeSet::new(), SignedDuration::ZERO, at(9));
    assert_eq!(victim, None);
}

#[test]
fn private_image_needs_the_same_secret_or_credential() {
    let mut index = Index::default();
    pull(&mut index, NAME, "1", Some(secret("s", "right")), 0);
    for (secrets, expected) in [
        (vec![], false),
        (vec![secret("other", "wrong")], false),
        (vec![secret("other", "right")], true),
        (vec![secret("s", "rotated")], true),
    ] {
        for name in [NAME, "a.example/app@sha256:1"] {
            for policy in [Policy::IfNotPresent, Policy::Never] {
                assert_eq!(finds(&mut index, name, policy, &secrets), expected);
            }
            assert!(!finds(&mut index, name, Policy::Always, &secrets));
        }
    }
    assert!(!finds(
        &mut index,
        "b.example/app@sha256:1",
        Policy::Never,
        &[]
    ));
}

#[test]
fn proofs_add_up_until_the_tag_moves() {
    let mut index = Index::default();
    let (first, second) = ([secret("s", "1")], [secret("t", "2")]);
    pull(&mut index, NAME, "1", Some(first[0].clone()), 0);
    pull(&mut index, NAME, "1", Some(second[0].clone()), 0);
    assert!(finds(&mut index, NAME, Policy::Never, &first));
    assert!(finds(&mut index, NAME, Policy::Never, &second));
    pull(&mut index, NAME, "1", None, 0);
    assert!(finds(&mut index, NAME, Policy::Never, &[]));
    pull(&mut index, NAME, "2", Some(second[0].clone()), 0);
    assert!(!finds(&mut index, NAME, Policy::Never, &first));
}

#[test]
fn oldest_unused_image_is_collected_first() {
    let mut index = Index::default();
    for (id, second) in [("used", 0), ("old", 20), ("older", 10), ("new", 990)] {
        pull(&mut index, &format!("a.example/{id}"), id, None, second);
    }
    let in_use = BTreeSet::from(["used".to_owned()]);
    let mut order = Vec::new();
    while let Some(name) = index.victim(&in_use, SignedDuration::from_secs(120), at(1000)) {
        order.push(index.remove_pulled(&name).unwrap().id);
    }
    assert_eq!(order, ["older", "old"]);
}

#[test]
fn tenant_with_many_names_loses_only_its_own_oldest() {
    let mut index = Index::default();
    let name = |second: i64| format!("a.example/app:{second}");
    for second in 0..40 {
        let tenant = match second {
            0 => None,
            1 => Some("bank"),
            _ => Some("shop"),
        };
        let mut large = image("1");
        large.config.env = Some(vec!["x".repeat(200 << 10)]);
        let name = name(second).parse().unwrap();
        index.add_pulled(&name, large, Vec::new(), tenant, at(second));
    }
    let kept =
        [0, 1, 2, 19, 20, 39].map(|second| finds(&mut index, &name(second), Policy::Never, &[]));
    assert_eq!(kept, [true, true, false, false, true, true]);
}
