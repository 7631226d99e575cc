use serde_json::Value;

use super::*;

fn check(schema: &Value, field: &str) -> Result<Structural, Vec<FieldError>> {
    super::check(schema, field, &Patterns::default())
}

fn yaml(text: &str) -> Value {
    crate::decode::yaml_value(text.as_bytes()).unwrap()
}

/// The schema of an object with the one field `a`.
fn around(field: &str) -> Value {
    yaml(&format!("{{type: object, properties: {{a: {field}}}}}"))
}

fn compiled(field: &str) -> Structural {
    check(&around(field), "s").unwrap()
}

fn with_field(value: &str) -> Value {
    yaml(&format!("a: {value}"))
}

fn told(errors: &[FieldError]) -> String {
    let errors: Vec<_> = errors.iter().map(FieldError::to_string).collect();
    errors.join("; ")
}

const OPEN: &str = "x-kubernetes-preserve-unknown-fields: true";
const TEMPLATE: &str = "{type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}";
const PORTS: &str = "{type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], \
    items: {type: object, required: [k], properties: {k: {type: string}, v: {type: integer, maximum: 5}}}}";

#[test]
fn pruning_and_defaults_follow_the_schema() {
    let text = "{type: object, properties: {b: {type: string}}}";
    let open = format!("{{type: object, {OPEN}, properties: {{b: {{type: object}}}}}}");
    let nested = "{type: object, default: {}, properties: {b: {type: integer, default: 1}}}";
    for (schema, given, expected) in [
        (text, "{a: {b: p, c: q}, d: 1}", "a: {b: p}"),
        (text, "a: {b: null}", "a: {}"),
        (
            text,
            "{kind: K, metadata: {x: 1}}",
            "{kind: K, metadata: {x: 1}}",
        ),
        (
            &open,
            "a: {b: {c: 1}, d: {e: null}}",
            "a: {b: {}, d: {e: null}}",
        ),
        (
            "{type: array, items: {type: object}}",
            "a: [{b: 1}]",
            "a: [{}]",
        ),
        (
            "{type: object, additionalProperties: {type: object}}",
            "a: {b: {c: 1}}",
            "a: {b: {}}",
        ),
        (
            TEMPLATE,
            "a: {metadata: {name: p, x: 1}, b: 1}",
            "a: {metadata: {name: p}, b: 1}",
        ),
        ("{type: integer}", "a: 2.0", "a: 2"),
        (nested, "{}", "a: {b: 1}"),
        (nested, "a: {b: null}", "a: {b: 1}"),
        (nested, "a: {b: 0}", "a: {b: 0}"),
        (
            "{type: string, nullable: true, default: p}",
            "a: null",
            "a: null",
        ),
        (
            "{type: array, items: {type: string, default: p}}",
            "a: [null, q]",
            "a: [p, q]",
        ),
    ] {
        let (schema, mut object) = (compiled(schema), yaml(given));
        assert_eq!(schema.prune(&mut object), []);
        schema.fill_defaults(&mut object);
        assert_eq!(object, yaml(expected), "{given}");
    }
    let errors = compiled(TEMPLATE).prune(&mut with_field("{metadata: {labels: 1}}"));
    assert_eq!(errors[0].field, "a.metadata");
}

#[test]
fn invalid_values_get_upstreams_messages() {
    let either = "{type: object, properties: {b: {type: string}, c: {type: string}}, oneOf: [{required: [b]}, {required: [c]}]}";
    let set = "{type: array, x-kubernetes-list-type: set, items: {type: string}}";
    for (schema, good, bad, expected) in [
        (
            "{type: integer}",
            "1",
            "p",
            r#"a: Invalid value: "string": a in body must be of type integer: "string""#,
        ),
        (
            "{type: integer}",
            "1",
            "1.5",
            r#"must be of type integer: "number""#,
        ),
        (
            "{type: number, maximum: 1.5}",
            "1",
            "2",
            "a: Invalid value: 2: a in body should be less than or equal to 1.5",
        ),
        (
            "{type: integer, minimum: 1, exclusiveMinimum: true}",
            "2",
            "1",
            "should be greater than 1",
        ),
        (
            "{type: number, multipleOf: 0.1}",
            "0.3",
            "0.35",
            "should be a multiple of 0.1",
        ),
        (
            "{type: integer, format: int32}",
            "1",
            "2147483648",
            "with format int32 in a",
        ),
        (
            "{x-kubernetes-int-or-string: true}",
            "p",
            "true",
            "must be of type integer,string",
        ),
        (
            "{type: string, enum: [p, q]}",
            "p",
            "r",
            r#"a: Unsupported value: "r": supported values: "p", "q""#,
        ),
        (
            "{type: string, maxLength: 2}",
            "üü",
            "abc",
            "a: Too long: may not be more than 2 bytes",
        ),
        (
            "{type: string, minLength: 2}",
            "ab",
            "a",
            "should be at least 2 chars long",
        ),
        (
            r"{type: string, pattern: '^[\w-.]\d$'}",
            "a1",
            "a٣",
            r"a in body should match '^[\w-.]\d$'",
        ),
        (
            "{type: string, format: ipv4}",
            "1.2.3.4",
            "p",
            r#"a in body must be of type ipv4: "p""#,
        ),
        (
            "{type: array, maxItems: 2, items: {type: string}}",
            "[]",
            "[a, b, c]",
            "a: Too many: 3: must have at most 2 items",
        ),
        (
            "{type: array, minItems: 1, items: {type: string}}",
            "[a]",
            "[]",
            "should have at least 1 items",
        ),
        (
            "{type: array, items: {type: string}}",
            "[]",
            "[null]",
            r#"a[0] in body must be of type string: "null""#,
        ),
        (
            "{type: object, additionalProperties: false}",
            "{}",
            "{b: 1}",
            "a.b in body is a forbidden property",
        ),
        (set, "[a, b]", "[a, a]", r#"a[1]: Duplicate value: "a""#),
        (
            PORTS,
            "[{k: a}]",
            "[{k: a}, {k: a, v: 1}]",
            r#"a[1]: Duplicate value: {"k":"a"}"#,
        ),
        (PORTS, "[]", "[{}]", "a[0].k: Required value"),
        (
            either,
            "{b: p}",
            "{b: p, c: q}",
            r#""a" must validate one and only one schema (oneOf). Found 2 valid"#,
        ),
        (
            either,
            "{c: p}",
            "{}",
            "Found none valid; a.b: Required value",
        ),
        (
            "{type: string, anyOf: [{format: ipv4}, {format: ipv6}]}",
            "'::1'",
            "p",
            "at least one schema (anyOf)",
        ),
        (
            "{type: string, allOf: [{minLength: 2}]}",
            "ab",
            "a",
            "all the schemas (allOf). None validated",
        ),
        (
            "{type: string, not: {enum: [p]}}",
            "q",
            "p",
            "must not validate the schema (not)",
        ),
        (
            TEMPLATE,
            "{apiVersion: v1, kind: K}",
            "{kind: K}",
            "a.apiVersion: Required value",
        ),
        (
            TEMPLATE,
            "{apiVersion: v1, kind: K}",
            "{metadata: {name: a/b}}",
            "a.metadata.name: Invalid value",
        ),
    ] {
        let schema = compiled(schema);
        assert_eq!(schema.validate(&with_field(good), None), [], "{good}");
        let told = told(&schema.validate(&with_field(bad), None));
        assert!(told.contains(expected), "{told}");
    }
}

#[test]
fn unchanged_invalid_values_pass_an_update() {
    let atomic = "{type: array, items: {type: integer, maximum: 5}}";
    for (schema, old, new, passes) in [
        (PORTS, "[{k: a, v: 9}]", "[{k: b}, {k: a, v: 9}]", true),
        (PORTS, "[{k: a, v: 9}]", "[{k: a, v: 8}]", false),
        (PORTS, "[{k: a, v: 9}]", "[{k: b, v: 9}]", false),
        (atomic, "[9]", "[9]", true),
        (atomic, "[9]", "[9, 1]", false),
    ] {
        let mut new = with_field(new);
        new["kind"] = "Changed".into();
        let errors = compiled(schema).validate(&new, Some(&with_field(old)));
        assert_eq!(errors.is_empty(), passes, "{new}");
    }
}

#[test]
fn schemas_that_are_not_structural_are_refused() {
    let list = |rest: &str| format!("{{type: array, x-kubernetes-list-type: {rest}}}");
    let deep = (0..60).fold("{type: string}".to_owned(), |inner, _| {
        format!("{{type: array, items: {inner}}}")
    });
    let mut too_deep = around(&deep);
    too_deep
        .pointer_mut(&format!("/properties/a{}", "/items".repeat(60)))
        .unwrap()["example"] = yaml(&deep);
    for (schema, expected) in [
        (
            yaml("{description: d}"),
            "s.type: Required value: must not be empty at the root",
        ),
        (yaml("{type: string}"), "must be object at the root"),
        (
            yaml("{type: object, additionalProperties: true}"),
            "must not be used at the root",
        ),
        (
            yaml("{type: object, properties: {metadata: {type: object, required: [p]}}}"),
            "other than name and generateName",
        ),
        (
            yaml("{type: object, properties: {kind: {type: string, default: K}}}"),
            "must not be set in top-level kind",
        ),
        (
            yaml("{type: object, anyOf: [{properties: {b: {}}}]}"),
            "s.properties[b]: Required value: because it is defined in s.anyOf[0].properties[b]",
        ),
        (
            around("{}"),
            "s.properties[a].type: Required value: must not be empty for specified object fields",
        ),
        (around("{type: text}"), r#"Unsupported value: "text""#),
        (
            around("{type: array}"),
            "s.properties[a].items: Required value: must be specified",
        ),
        (around("{type: object, $ref: b}"), "$ref is not supported"),
        (
            around("{type: string, pattern: '('}"),
            "must be a valid regular expression",
        ),
        (
            around("{type: string, oneOf: [{type: string}]}"),
            "oneOf[0].type: Forbidden: must be empty to be structural",
        ),
        (
            around("{type: object, x-kubernetes-embedded-resource: true}"),
            "properties: Required value",
        ),
        (
            around("{type: integer, default: p}"),
            r#"s.properties[a].default: Invalid value: "string""#,
        ),
        (
            around("{type: object, default: {b: 1}}"),
            "must not have unknown fields",
        ),
        (
            around(&list("set, items: {type: object}")),
            "must be atomic as item of a list",
        ),
        (
            around(&list("map, items: {type: object}")),
            "x-kubernetes-list-map-keys: Required value",
        ),
        (
            around(&PORTS.replace("required: [k],", "")),
            "must have a default or be a required property",
        ),
        (too_deep, "must not be nested more than 100 levels deep"),
    ] {
        let told = told(&check(&schema, "s").unwrap_err());
        assert!(told.contains(expected), "{told}");
    }
    compiled("{x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}");
    compiled("{type: object, anyOf: [{properties: {b: {}}}]}");
}

#[test]
fn version_two_leaves_out_what_it_cannot_express() {
    for (field, expected) in [
        (
            "{type: string, enum: [p], default: p, not: {}}",
            "{type: string, enum: [p]}",
        ),
        ("{type: array, nullable: true, items: {type: string}}", "{}"),
        (
            "{type: object, required: [b, c], properties: {b: {type: string, nullable: true}}}",
            "{type: object, required: [c], properties: {b: {}}}",
        ),
    ] {
        let published = publish(&around(field), Dialect::V2, "meta");
        assert_eq!(published["properties"]["a"], yaml(expected));
        assert_eq!(published["properties"]["metadata"]["$ref"], "meta");
    }
    let open = yaml(&format!("{{type: object, description: d, {OPEN}}}"));
    assert_eq!(publish(&open, Dialect::V2, "meta"), yaml("type: object"));
    assert_eq!(publish(&open, Dialect::V3, "meta")["description"], "d");
}
