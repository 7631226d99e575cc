use fairlead_cel::Patterns;
use serde_json::{Value, json};

use super::Rules;
use crate::status::FieldError;
use crate::structural::{self, Structural};

fn check(schema: &Value, field: &str) -> Result<Structural, Vec<FieldError>> {
    structural::check(schema, field, &Patterns::default())
}

fn yaml(text: &str) -> Value {
    crate::decode::yaml_value(text.as_bytes()).unwrap()
}

fn told(errors: Vec<FieldError>) -> String {
    let errors: Vec<_> = errors.iter().map(FieldError::to_string).collect();
    errors.join("; ")
}

/// The schema of an object with the one field `a`. `RULES` abbreviates the extension's name.
fn around(field: &str) -> Value {
    let field = field.replace("RULES", "x-kubernetes-validations");
    yaml(&format!("{{type: object, properties: {{a: {field}}}}}"))
}

fn errors_in(schema: &Value, new: &Value, old: Option<&Value>) -> String {
    let schema = check(schema, "s").unwrap();
    let found = schema.validate(new, old);
    told(Rules::compile(&schema, &Patterns::default()).validate(&schema, new, old, &found))
}

/// The errors for a change of the field from `old`, which is empty on create, to `new`.
fn errors(field: &str, old: &str, new: &str) -> String {
    let object = |value: &str| yaml(&format!("a: {value}"));
    let old = (!old.is_empty()).then(|| object(old));
    errors_in(&around(field), &object(new), old.as_ref())
}

fn pair(rule: &str) -> String {
    format!(
        "{{type: object, RULES: [{rule}], properties: {{min: {{type: integer}}, max-n: {{type: integer}}, \
         tags: {{type: object, additionalProperties: {{type: string}}}}}}}}"
    )
}

#[test]
fn unsound_rules_are_refused_with_their_definition() {
    let at = "s.properties[a].x-kubernetes-validations[0]";
    for (rule, member, expected) in [
        ("{rule: ' '}", "rule", "rule is not specified"),
        ("{rule: self.z == 100}", "rule", "undefined field 'z'"),
        ("{rule: self = 42}", "rule", "Syntax error"),
        (
            "{rule: self.min}",
            "rule",
            "cel expression must evaluate to a bool",
        ),
        (
            r#"{rule: "true &&\ntrue"}"#,
            "message",
            "if rule contains line breaks",
        ),
        (
            r#"{rule: 'true', message: "a\nb"}"#,
            "message",
            "must not contain line breaks",
        ),
        (
            "{rule: 'true', messageExpression: self.min}",
            "messageExpression",
            "must evaluate to a string",
        ),
        ("{rule: 'true', reason: Bad}", "reason", "Unsupported value"),
        (
            "{rule: 'true', fieldPath: .z}",
            "fieldPath",
            "must be a valid path",
        ),
        (
            "{rule: 'true', fieldPath: '.tags[0]'}",
            "fieldPath",
            "must be a valid path",
        ),
        (
            "{rule: 'true', optionalOldSelf: true}",
            "optionalOldSelf",
            "if oldSelf is not used",
        ),
        (
            "{rule: 'self.tags.all(k, self.tags[k].contains(\"x\"))'}",
            "rule",
            "exceeds budget by factor of more than 100x",
        ),
    ] {
        let errors = told(check(&around(&pair(rule)), "s").unwrap_err());
        assert!(errors.starts_with(&format!("{at}.{member}: ")), "{errors}");
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn location_of_a_rule_decides_whether_it_is_allowed() {
    let texts = "type: array, RULES: [{rule: \"self.all(s, s == 'string constant')\"}], items: {type: string}";
    let dear = "{type: array, maxItems: 1000, RULES: [{rule: 'self.all(a, self.all(b, a < b))'}], items: {type: integer}}";
    let many: Vec<_> = (0..20).map(|n| format!("p{n}: {dear}")).collect();
    for (field, expected) in [
        (format!("{{{texts}}}"), ""),
        (
            format!("{{type: array, items: {{{texts}}}}}"),
            "estimated rule cost exceeds budget",
        ),
        (
            format!("{{type: array, maxItems: 99, items: {{maxItems: 99, {texts}}}}}"),
            "",
        ),
        (
            format!("{{type: object, properties: {{{}}}}}", many.join(", ")),
            "s: Forbidden: x-kubernetes-validations estimated rule cost total",
        ),
        (
            "{type: array, items: {type: integer, RULES: [{rule: self == oldSelf}]}}".to_owned(),
            "uncorrelatable portion of the schema within s.properties[a]",
        ),
        (
            "{type: integer, default: 0, RULES: [{rule: self > 0}]}".to_owned(),
            "s.properties[a].default: Invalid value: 0: failed rule",
        ),
        (
            "{x-kubernetes-preserve-unknown-fields: true, RULES: [{rule: 'true'}]}".to_owned(),
            "no type that a rule can read",
        ),
    ] {
        let errors = told(check(&around(&field), "s").err().unwrap_or_default());
        assert!(
            errors.contains(expected) && errors.is_empty() == expected.is_empty(),
            "{field}: {errors}"
        );
    }
}

#[test]
fn violation_has_its_message_reason_and_field() {
    let rule = "rule: self.min <= self.max__dash__n";
    for (more, expected) in [
        (
            "",
            "a: Invalid value: failed rule: self.min <= self.max__dash__n",
        ),
        ("message: too low", "a: Invalid value: too low"),
        (
            "messageExpression: \"'min is %d'.format([self.min])\"",
            "a: Invalid value: min is 2",
        ),
        (
            "messageExpression: self.tags.x, message: fallback",
            "a: Invalid value: fallback",
        ),
        (
            "message: m, reason: FieldValueForbidden, fieldPath: .min",
            "a.min: Forbidden: m",
        ),
        (
            "message: m, reason: FieldValueRequired, fieldPath: \".tags['a.b']\"",
            "a.tags[a.b]: Required value: m",
        ),
    ] {
        let field = pair(&format!("{{{rule}, {more}}}"));
        assert_eq!(errors(&field, "", "{min: 2, max-n: 1}"), expected);
        assert_eq!(errors(&field, "", "{min: 1, max-n: 1}"), "");
    }
    let field = pair(&format!("{{{rule}}}"));
    let missing = "a: Invalid value: \"object\": no such key: min evaluating rule: self.min";
    assert!(errors(&field, "", "{}").starts_with(missing));
    assert!(errors(&field, "", "{min: x}").contains("some validation rules were not checked"));
}

#[test]
fn values_have_the_types_of_their_schemas() {
    for (schema, rule, value) in [
        ("type: number", "self / 4.0 == 0.5", "2"),
        (
            "type: string, format: duration",
            "self > duration('1m')",
            "90s",
        ),
        (
            "type: string, format: date-time",
            "self.getHours() == 9",
            "'2024-01-01T10:00:00+01:00'",
        ),
        ("type: string, format: byte", "self == b'hi'", "aGk="),
        (
            "x-kubernetes-int-or-string: true",
            "type(self) == string ? self == '5%' : self < 5",
            "5%",
        ),
        ("type: string, nullable: true", "false", "null"),
        (
            "type: array, x-kubernetes-list-type: set, items: {type: integer}",
            "self == [2, 1]",
            "[1, 2]",
        ),
    ] {
        let field = format!("{{{schema}, RULES: [{{rule: \"{rule}\"}}]}}");
        assert_eq!(errors(&field, "", value), "", "{field}");
    }
    let root = json!({"type": "object", "x-kubernetes-validations": [{"rule": "self.metadata.name == self.kind"}]});
    let object = json!({"kind": "A", "metadata": {"name": "b"}});
    let expected = "<nil>: Invalid value: failed rule: self.metadata.name == self.kind";
    assert_eq!(errors_in(&root, &object, None), expected);
}

#[test]
fn transition_rules_compare_items_with_the_same_key() {
    let ports = |rule: &str| {
        format!(
            "{{type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [k], items: {{type: object, \
             required: [k], properties: {{k: {{type: string}}, v: {{type: integer, RULES: [{rule}]}}}}}}}}"
        )
    };
    let (grows, old) = (ports("{rule: self > oldSelf}"), "[{k: a, v: 5}]");
    assert_eq!(errors(&grows, "", "[{k: a, v: 1}]"), "");
    assert_eq!(errors(&grows, old, "[{k: b, v: 1}, {k: a, v: 6}]"), "");
    let expected = "a[1].v: Invalid value: 5: failed rule: self > oldSelf";
    assert_eq!(
        errors(&grows, old, "[{k: b, v: 9}, {k: a, v: 5}]"),
        expected
    );

    let counts = ports("{rule: 'self == oldSelf.orValue(-1) + 1', optionalOldSelf: true}");
    assert_eq!(errors(&counts, old, "[{k: b, v: 0}, {k: a, v: 6}]"), "");
    assert_ne!(errors(&counts, "", "[{k: a, v: 1}]"), "");
}

#[test]
fn unchanged_value_passes_a_newer_rule() {
    let field = "{type: object, properties: {n: {type: integer}, \
                 list: {type: array, items: {type: integer, RULES: [{rule: self > 0}]}}}}";
    assert_eq!(errors(field, "{n: 1, list: [0]}", "{n: 2, list: [0]}"), "");
    let expected = "a.list[0]: Invalid value: 0: failed rule: self > 0";
    assert_eq!(errors(field, "{list: [0]}", "{list: [0, 1]}"), expected);
}

#[test]
fn dear_evaluation_stops_all_further_rules() {
    let field = "{type: array, maxItems: 725, items: {type: integer}, \
                 RULES: [{rule: 'self.all(x, self.all(y, y == x))'}, {rule: 'false'}]}";
    let errors = errors(field, "", &json!(vec![20; 725]).to_string());
    assert!(
        errors.ends_with("call cost exceeds limit for rule: self.all(x, self.all(y, y == x))"),
        "{errors}"
    );
}
