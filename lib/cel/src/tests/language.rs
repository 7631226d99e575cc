use serde_json::json;

use super::{check, run};

#[test]
fn operators_follow_the_specification() {
    check(
        r#"
        1 + 2 * 3 - 4 / 2 == 5 && 7 % 4 == 3 && -(1) == -1 && 2u * 3u == 6u && 1.0 / 4.0 == 0.25
        1 < 1.5 && 2u > 1 && dyn(1) == 1.0 && dyn(1) != 'a' && 'a' < 'b' && b'a' + b'b' == b'ab'
        [1, 2] + [3] == [1, 2, 3] && {'a': 1, 'b': 2} == {'b': 2, 'a': 1} && [1, 2] != [2, 1]
        2 in [1, 2] && 'app' in object.metadata.labels && !('x' in {'a': 1}) && {1: 'a'}[dyn(1u)] == 'a'
        size('héllo') == 5 && [1].size() == 1 && size(object.metadata) == 2
        (object.spec.replicas > 2 ? 'many' : 'few') == 'many'
        object.spec.ports[1].port == 443 && object.metadata.labels['a/b'] == 'c'
        has(object.spec.paused) && object.spec.paused == null && !has(object.status)
        type(1) == int && type(object.spec.ratio) == double && type(type(1)) == type
        type(duration('1s')) == google.protobuf.Duration && type(null) == null_type
        9223372036854775807 + 1 > 0 ⇒ integer overflow
        0u - 1u > 0u ⇒ unsigned integer overflow
        1 / 0 == 0 ⇒ division by zero
        -9223372036854775808 % -1 == 0 ⇒ integer overflow
        object.status.ready ⇒ no such key: status
        object.spec.ports[2].port == 1 ⇒ index out of bounds: 2
        'a' + object.spec.replicas == 'a3' ⇒ no such overload
        "#,
    );
}

#[test]
fn decisive_operand_outweighs_an_error() {
    check(
        r#"
        object.missing || true
        !(object.missing && false)
        [0, 1].exists(n, 1 / n == 1) && ![0, 1].all(n, 1 / n == 2)
        object.missing || false ⇒ no such key: missing
        [0, 1].all(n, 1 / n == 1) ⇒ division by zero
        [0, 1].exists_one(n, 1 / n == 1) ⇒ division by zero
        "#,
    );
}

#[test]
fn macros_visit_lists_and_maps() {
    check(
        r#"
        object.spec.ports.all(p, p.port > 0) && object.metadata.labels.exists(k, k == 'app')
        [1, 2, 3].exists_one(n, n > 2) && ![1, 2, 3].exists_one(n, n > 1)
        [1, 2, 3].filter(n, n > 1).map(n, n * 2) == [4, 6] && [1, 2].map(n, n > 1, -n) == [-2]
        [1, 2].all(x, [3].all(x, x == 3) && x < 3) && [1].all(object, object == 1)
        [5, 6].all(i, v, v == i + 5) && {'a': 'A'}.existsOne(k, v, k.upperAscii() == v)
        [5, 6].transformList(i, v, i > 0, i + v) == [7]
        {'a': 1}.transformMap(k, v, v + 1) == {'a': 2} && ['x'].transformMap(i, v, v) == {0: 'x'}
        {'a': 'b'}.transformMapEntry(k, v, {v: k}) == {'b': 'a'}
        object.spec.ports.sortBy(p, -p.port).map(p, p.port) == [443, 80]
        [1, 1].transformMapEntry(i, v, {v: i}) == {} ⇒ insert failed: key 1 already exists
        object.spec.replicas.all(n, true) ⇒ expected iterable type
        "#,
    );
}

#[test]
fn optional_values_chain_and_fall_back() {
    check(
        r#"
        object.?status.ready.orValue(true) && object.?spec.replicas.value() == 3
        object.spec.ports[?5].or(object.spec.ports[?0]).value().port == 80
        !object.metadata.labels[?'x'].hasValue() && has(object.?spec.ports) && !has(object.?a.b)
        [?optional.none(), ?optional.of(1)] == [1] && {?'a': object.?x, 'b': dyn(1)} == {'b': 1}
        optional.of(2).optMap(n, n * 2) == optional.of(4)
        optional.of('').optFlatMap(s, optional.ofNonZeroValue(s)) == optional.none()
        [1, 2].first().value() == 1 && [1, 2].last().value() == 2 && ![].first().hasValue()
        optional.unwrap([optional.of(1), optional.none()]) == [1]
        optional.of(true).orValue(1 / 0 == 1)
        object.?x.value() ⇒ optional.none() dereference
        "#,
    );
}

#[test]
fn conversions_and_times_match_go() {
    check(
        r#"
        int('-12') == -12 && int(2.9) == 2 && uint(1) == 1u && double('1e3') == 1000.0 && bool('T')
        string(1.5) == '1.5' && string(1e6) == '1e+06' && string(b'a') == 'a' && string(true) == 'true'
        duration('1h30m') == duration('5400s') && string(duration('-1.5s')) == '-1.5s'
        duration('90m').getHours() == 1 && duration('.5ms') == duration('500us')
        timestamp('2024-02-29T23:30:00-01:00') == timestamp('2024-03-01T00:30:00Z')
        string(timestamp(0) + duration('1.25s')) == '1970-01-01T00:00:01.25Z'
        timestamp('2024-01-02T00:00:00Z') - timestamp('2024-01-01T00:00:00Z') == duration('24h')
        timestamp('9999-12-31T23:59:59Z').getFullYear() == 9999 && int(timestamp(7)) == 7
        timestamp('2024-07-01T00:00:00Z').getHours('Europe/Berlin') == 2
        timestamp('2024-07-01T00:00:00Z').getDate('-08:00') == 30 && timestamp(0).getDayOfWeek() == 4
        timestamp('9999-12-31T23:59:59Z') + duration('1s') > timestamp(0) ⇒ timestamp overflow
        timestamp(0).getHours('Mars/Base') == 0 ⇒ unknown time zone Mars/Base
        int('x') == 0 ⇒ type conversion error from 'string' to 'int'
        int(1e19) == 0 ⇒ integer overflow
        "#,
    );
}

#[test]
fn mistakes_are_found_before_evaluation() {
    check(
        r#"
        object = 42 ⇒ Syntax error
        params.x ⇒ undeclared reference to 'params' (in container '')
        object.frobnicate() ⇒ undeclared reference to 'frobnicate'
        1 > 'a' ⇒ found no matching overload for '_>_' applied to '(int, string)'
        'a'.startsWith(1) ⇒ found no matching overload for 'startsWith' applied to 'string.(int)'
        true ? 1 : 'a' ⇒ found no matching overload for '_?_:_'
        1 && true ⇒ expected type 'bool' but found 'int'
        [1, 'a'] ⇒ expected type 'int' but found 'string'
        'a'.b ⇒ type 'string' does not support field selection
        has(object) ⇒ invalid argument to has() macro
        [1].all(1, true) ⇒ argument must be a simple name
        true.all(x, x) ⇒ cannot be range of a comprehension
        'a'.matches('(') ⇒ invalid matches argument
        duration('1 day') ⇒ invalid duration argument
        timestamp('2024-01-01') ⇒ invalid timestamp argument
        Object{a: 1} ⇒ undeclared reference to 'Object'
        "#,
    );
}

#[test]
fn compile_error_marks_its_position() {
    let expected = "ERROR: <input>:2:8: undeclared reference to 'x' (in container '')
 | 'é' == x
 | .......^";
    assert_eq!(run("true &&\n'é' == x"), Err(expected.to_owned()));
}

#[test]
fn results_become_json() {
    let source =
        "{'a': dyn([1u]), 'b': dyn(b'hi'), 'c': dyn(object.spec.ports[0]), 'd': dyn(null)}";
    let expected = json!({"a": [1], "b": "aGk=", "c": {"port": 80}, "d": null});
    assert_eq!(run(source), Ok(expected));
    check("{1: 2} ⇒ map key is not a string\nquantity('1') ⇒ type conversion error");
}
