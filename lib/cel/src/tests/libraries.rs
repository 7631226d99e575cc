use std::sync::Mutex;

use serde_json::json;

use super::check;
use crate::{Authorizer, Budget, Check, Decision, Declarations, EvalError, Program, Variables};

#[test]
fn strings_count_characters() {
    check(
        r#"
        'héllo'.charAt(1) == 'é' && 'a'.charAt(1) == '' && 'héllo'.substring(1, 3) == 'él'
        'héllo'.indexOf('l') == 2 && 'héllo'.indexOf('l', 3) == 3 && 'a'.indexOf('b', 9) == -1
        'héllo'.lastIndexOf('l') == 3 && 'héllo'.lastIndexOf('l', 2) == 2
        'aÉb'.upperAscii() == 'AÉB' && ' a\n'.trim() == 'a' && 'abc'.contains('b')
        'aaa'.replace('a', 'b', 2) == 'bba' && 'ab'.replace('', '-') == '-a-b-'
        'a,b,c'.split(',', 2) == ['a', 'b,c'] && 'abc'.split('', 2) == ['a', 'bc'] && 'a'.split(',', 0) == []
        ['a', 'b'].join('-') == 'a-b' && ['a', 'b'].join() == 'ab'
        strings.quote('a"\n') == '"a\\"\\n"' && jsonpatch.escapeKey('a/b~') == 'a~1b~0'
        '%s: %d%% %.1f %x %b'.format(['a', -5, 2.26, 255, 5]) == 'a: -5% 2.3 ff 101'
        '%s %s'.format([['a', 1], {'k': null}]) == '["a", 1] {"k":null}'
        'a1b22'.find('[0-9]+') == '1' && 'a1b22'.findAll('[0-9]+') == ['1', '22']
        'a1b22'.findAll('[0-9]', 1) == ['1'] && 'web'.matches('^' + object.metadata.name + '$')
        'abé'.findAll('b*') == ['', 'b', ''] && '1é名2'.find('\\pL+') == 'é名'
        'a'.matches('(a{40}){40}' + '') ⇒ invalid repeat count
        'a'.substring(2) == '' ⇒ index out of range: 2
        'ab'.substring(2, 1) == '' ⇒ invalid substring range. start: 2, end: 1
        '%d'.format([dyn('a')]) == '' ⇒ error during formatting
        'a'.matches('(' + '') ⇒ error parsing regexp
        "#,
    );
}

#[test]
fn lists_and_sets_have_their_functions() {
    check(
        r#"
        [1, 2, 2].isSorted() && !['b', 'a'].isSorted() && [1, 2].sum() == 3 && [0.5].sum() == 0.5
        [2, 1, 3].min() == 1 && ['a', 'b'].max() == 'b' && object.spec.ports.map(p, p.port).sum() == 523
        [1, 2, 1].indexOf(1) == 0 && [1, 2, 1].lastIndexOf(1) == 2 && [1].indexOf(2) == -1
        dyn([1]).indexOf(1) == 0 && dyn('ab').indexOf('b') == 1
        [1, 2, 3].slice(1, 3) == [2, 3] && [[1], [2, 3]].flatten() == [1, 2, 3]
        [[[1]], [[2]]].flatten(2) == [1, 2] && lists.range(3).reverse() == [2, 1, 0]
        [2, 1, 2].distinct() == [2, 1] && ['b', 'a'].sort() == ['a', 'b']
        sets.contains([1, 2], [2]) && !sets.contains([1], [2]) && sets.equivalent([1, 1], [1])
        sets.intersects([1, 2], [2, 3]) && !sets.intersects([1], [])
        [1].filter(n, false).min() == 0 ⇒ min called on empty list
        [1].slice(0, 2) == [] ⇒ cannot slice(0, 2), list is length 1
        [dyn(1), dyn('a')].sort() == [] ⇒ list elements must have the same type
        [0.0 / 0.0, 1.0].sort() == [] ⇒ list elements must be comparable
        "#,
    );
}

#[test]
fn quantities_and_versions_compare_by_value() {
    check(
        r#"
        quantity('1') == quantity('1000m') && quantity('1Gi').isGreaterThan(quantity('1G'))
        quantity('1k').add(24).sub(quantity('1Ki')).compareTo(quantity('0')) == 0
        quantity('2Ki').asInteger() == 2048 && !quantity('1.5').isInteger() && sign(quantity('-1')) == -1
        quantity('500m').asApproximateFloat() == 0.5 && !isQuantity('1 GB')
        quantity('9e30').asInteger() == 0 ⇒ cannot convert value to integer
        semver('1.2.3').isLessThan(semver('1.10.0')) && semver('1.0.0-rc.1').compareTo(semver('1.0.0')) == -1
        semver('1.2.3+a') == semver('1.2.3+b') && semver('v01.2', true).minor() == 2
        !isSemver('v1.2.3') && isSemver('v1', true) && !isSemver('1.2-rc', true)
        "#,
    );
}

#[test]
fn urls_and_addresses_are_parsed() {
    check(
        r#"
        url('https://u@example.com:80/a b?k=1&k=2#f').getHost() == 'example.com:80'
        url('https://[::1]:80/').getHostname() == '::1' && url('https://[::1]/').getPort() == ''
        url('HTTP://h/a b').getEscapedPath() == '/a%20b' && url('HTTP://h').getScheme() == 'http'
        url('/p?k=1&k=2').getQuery() == {'k': ['1', '2']} && isURL('mailto:a@b')
        !isURL('../relative') && !isURL('https://a:b:c/') && !isURL('') && !isURL('/%zz')
        url('example.com') == url('/') ⇒ URL parse error during conversion from string
        ip('10.0.0.1').family() == 4 && ip('::1').isLoopback() && ip('fe80::1').isLinkLocalUnicast()
        ip('ff02::1').isLinkLocalMulticast() && ip('10.0.0.1').isGlobalUnicast() && ip('::').isUnspecified()
        !isIP('010.0.0.1') && !isIP('::ffff:1.2.3.4') && !isIP('fe80::1%eth0')
        ip.isCanonical('2001:db8::1') && !ip.isCanonical('2001:DB8::1')
        ['::1'].all(ip, isIP(ip) && ip.isCanonical(ip) && ip.size() == 3)
        cidr('10.0.0.0/8').containsIP('10.1.2.3') && !cidr('0.0.0.0/0').containsIP(ip('::1'))
        cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16') && !cidr('10.0.0.0/16').containsCIDR('10.0.0.0/8')
        string(cidr('10.1.2.3/8').masked()) == '10.0.0.0/8' && cidr('::1/128').ip() == ip('::1')
        cidr('::/0').prefixLength() == 0 && !isCIDR('10.0.0.0/33') && !isCIDR('10.0.0.0/08')
        "#,
    );
}

#[test]
fn formats_list_the_broken_rules() {
    check(
        r#"
        !format.dns1123Label().validate('web').hasValue()
        format.dns1123Label().validate('Web').value()[0].startsWith('a lowercase RFC 1123 label')
        !format.dns1123LabelPrefix().validate('web-').hasValue() && !format.named('x').hasValue()
        format.named('date').value().validate('2024-02-30') == optional.of(['invalid date'])
        !format.uuid().validate('123e4567-e89b-12d3-a456-426614174000').hasValue()
        format.byte().validate('*').hasValue() && format.uri().validate('a b').hasValue()
        "#,
    );
}

/// Allows `get`, and records what it was asked.
#[derive(Default)]
struct Recorder(Mutex<Vec<Check>>);

impl Authorizer for Recorder {
    fn request_resource(&self) -> Check {
        Check {
            resource: "pods".to_owned(),
            ..Check::default()
        }
    }

    fn decide(&self, check: &Check) -> Decision {
        self.0.lock().unwrap().push(check.clone());
        Decision {
            allowed: check.verb == "get",
            ..Decision::default()
        }
    }
}

#[test]
fn authorizer_is_asked_at_most_twice_an_expression() {
    let recorder = Recorder::default();
    let run = |source: &str| {
        let program = Program::compile_with(source, &Declarations::default().authorizer()).unwrap();
        let variables = Variables::new().authorizer(&recorder);
        program.evaluate(&variables, &mut Budget::for_request())
    };
    let two = "authorizer.requestResource.subresource('log').check('get').allowed()
        && !authorizer.serviceAccount('ns', 'bot').path('/healthz').check('post').allowed()";
    assert_eq!(run(two), Ok(json!(true)));
    let expected = [
        Check {
            verb: "get".to_owned(),
            subresource: "log".to_owned(),
            ..recorder.request_resource()
        },
        Check {
            service_account: Some(("ns".to_owned(), "bot".to_owned())),
            verb: "post".to_owned(),
            path: "/healthz".to_owned(),
            ..Check::default()
        },
    ];
    assert_eq!(*recorder.0.lock().unwrap(), expected);
    let three = "['a', 'b', 'c'].all(r, authorizer.group('').resource(r).check('get').allowed())";
    assert_eq!(run(three), Err(EvalError::CostLimit));
}
