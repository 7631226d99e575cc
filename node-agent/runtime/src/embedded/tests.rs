use super::*;

#[test]
fn shim_of_0_1_gets_sysctls_and_home_and_no_image_volumes() {
    let mut spec = json!({
        "process": {"env": ["HOME=", "A=1"]}, "linux": {}, "annotations": {image_volumes::ANNOTATION: "[]"},
    });
    let sysctls = [("net.a".to_owned(), "1".to_owned())].into();
    for_libcontainers_builder(&mut spec, &sysctls, "/app");
    let expected = json!({
        "process": {"env": ["A=1", "HOME=/app"]}, "linux": {"sysctl": {"net.a": "1"}}, "annotations": {},
    });
    assert_eq!(spec, expected);
}

#[test]
fn capabilities_stay_in_the_spec_for_steps_that_know_no_confinement() {
    let original = json!({
        "process": {"terminal": true, "capabilities": {"bounding": ["CAP_CHOWN"]}},
        "linux": {"seccomp": {"defaultAction": "SCMP_ACT_ALLOW"}},
        "annotations": {},
    });
    let (mut old, mut new) = (original.clone(), original);
    assert!(for_steps(&mut old, 0, None).unwrap().is_none());
    assert_eq!(
        old["process"]["capabilities"]["bounding"],
        json!(["CAP_CHOWN"])
    );
    let confinement = for_steps(&mut new, STEPS_CONFINEMENT, None)
        .unwrap()
        .unwrap();
    assert_eq!(
        confinement.capabilities.bounding().as_ref().unwrap().len(),
        1
    );
    assert!(new["process"]["capabilities"].is_null());
    assert_eq!(new["process"]["terminal"], false);
    old["annotations"] = json!({"net.fairlead.io/grafts": "[1, []]"});
    assert!(
        for_steps(&mut old, 0, None)
            .unwrap_err()
            .contains("delete the pod")
    );
}
