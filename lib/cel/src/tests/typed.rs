use std::sync::Arc;

use serde_json::json;

use super::check_with;
use crate::{Budget, Declarations, Kind, Order, Program, Session, Type, Variables};

fn schema() -> Type {
    let text = || Type::new(Kind::String).sized(100);
    let port = Type::object(
        "port",
        [
            ("name".to_owned(), text()),
            ("n".to_owned(), Kind::Int.into()),
        ],
    );
    let by_name = Order::Map(["name".to_owned()].into());
    let fields = [
        ("x-y", text()),
        ("namespace", text()),
        ("absent", text()),
        ("ratio", Kind::Double.into()),
        ("data", Kind::Bytes.into()),
        ("ttl", Kind::Duration.into()),
        ("day", Kind::Timestamp.into()),
        (
            "set",
            Type::new(Kind::List(Arc::new(text()), Order::Set)).sized(1000),
        ),
        ("ports", Kind::List(Arc::new(port), by_name).into()),
    ];
    Type::object("self", fields.map(|(name, ty)| (name.to_owned(), ty)))
}

#[test]
fn json_is_read_by_its_type() {
    let ty = schema();
    let new = json!({"x-y": "a", "namespace": "n", "absent": null, "ratio": 2, "data": "aGk=",
        "ttl": "2d", "day": "2024-01-02", "set": ["a", "b"], "ports": [{"name": "a", "n": 1}]});
    let old = json!({"set": ["b", "a"], "ports": [{"name": "a", "n": 2}, {"name": "b", "n": 3}]});
    let declarations = Declarations::default()
        .variable("self", ty.clone())
        .variable("oldSelf", ty.clone());
    let variables = Variables::new()
        .bind_as("self", &new, &ty)
        .bind_as("oldSelf", &old, &ty);
    let run = |source: &str| {
        let program = Program::compile_with(source, &declarations).map_err(|e| e.to_string())?;
        let value = program.evaluate(&variables, &mut Budget::for_request());
        value.map_err(|error| error.to_string())
    };
    check_with(
        run,
        r#"
        self.x__dash__y == 'a' && self.__namespace__ == self.namespace && !has(self.absent)
        self.ratio / 4.0 == 0.5 && self.data == b'hi' && self.ttl == duration('48h')
        self.day == timestamp('2024-01-02T00:00:00Z') && self == self && self != oldSelf
        self.set == oldSelf.set && self.set + ['c', 'a'] == ['c', 'b', 'a']
        (self.ports + oldSelf.ports).map(p, p.n) == [2, 3]
        self.z == 1 ⇒ undefined field 'z'
        self.ports.all(p, p.n == '1') ⇒ applied to '(int, string)'
        self.?ports[0].z.hasValue() ⇒ undefined field 'z'
        "#,
    );
}

#[test]
fn estimate_grows_with_declared_sizes() {
    let declarations = Declarations::default().variable("self", schema());
    for (source, expected) in [
        ("has(self.ratio)", 1),
        ("self.namespace == 'twenty characters ..'", 4),
        ("self.namespace.matches('^[a-z]+$')", 24),
        ("self.set.all(s, s.startsWith('a'))", 5003),
        (
            "self.set.all(a, self.set.exists_one(b, a == b))",
            14_006_003,
        ),
    ] {
        let program = Program::compile_with(source, &declarations).unwrap();
        assert_eq!(program.cost_max(), expected, "{source}");
        assert!(program.uses("self") && !program.uses("oldSelf"));
    }
}

#[test]
fn definitions_are_evaluated_once_and_only_if_read() {
    let mut compiled: Vec<(&str, Program)> = Vec::new();
    let declare = |compiled: &[(&str, Program)]| {
        let add = |all: Declarations, (name, program): &(&str, Program)| {
            all.definition(name, program.result_type().clone())
        };
        compiled
            .iter()
            .fold(Declarations::default().definitions(), add)
    };
    for (name, source) in [
        ("broken", "1 / 0"),
        ("many", "lists.range(1000).map(n, quantity('1'))"),
        ("count", "variables.many.size()"),
    ] {
        compiled.push((
            name,
            Program::compile_with(source, &declare(&compiled)).unwrap(),
        ));
    }
    let compile = |source| Program::compile_with(source, &declare(&compiled));
    assert!(compile("variables.other").is_err() && compile("variables.count == 'a'").is_err());
    let count = compile("[7].map(n, variables.count + n)").unwrap();
    let broken = compile("variables.broken").unwrap();

    let variables = Variables::new();
    let mut session = Session::new(&variables, compiled.iter().map(|(name, p)| (*name, p)));
    assert_eq!(
        session.evaluate(&count, &mut Budget::new(10_000)),
        Ok(json!([1007]))
    );
    assert_eq!(
        session.evaluate(&count, &mut Budget::new(50)),
        Ok(json!([1007]))
    );
    let error = session.evaluate(&broken, &mut Budget::new(50)).unwrap_err();
    let expected = r#"composited variable "broken" fails to evaluate: division by zero"#;
    assert_eq!(error.to_string(), expected);
}

#[test]
fn patch_literals_become_objects() {
    let declarations = Declarations::default().patch_literals();
    let run = |source| {
        let program = Program::compile_with(source, &declarations).map_err(|e| e.to_string())?;
        Ok::<_, String>(
            program
                .evaluate(&Variables::new(), &mut Budget::for_request())
                .unwrap(),
        )
    };
    let object = run("Object{spec: Object.spec{replicas: 2, ?paused: optional.none()}}");
    assert_eq!(object, Ok(json!({"spec": {"replicas": 2}})));
    let patch = run("[JSONPatch{op: 'add', path: '/a', value: [1]}, JSONPatch{op: 'remove'}]");
    assert_eq!(
        patch,
        Ok(json!([{"op": "add", "path": "/a", "value": [1]}, {"op": "remove"}]))
    );
    assert!(
        run("JSONPatch{to: 'a'}")
            .unwrap_err()
            .contains("undefined field 'to'")
    );
    assert!(
        run("JSONPatch{op: 1}")
            .unwrap_err()
            .contains("expected type 'string'")
    );
}
