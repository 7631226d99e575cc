use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;

use super::{check, object, run};
use crate::{Budget, Declarations, EvalError, Kind, Program, Session, Variables};

#[test]
fn runaway_expression_is_stopped() {
    let repeat = |start: &str, step: &str, count| format!("{start}{}", step.repeat(count));
    for source in [
        "lists.range(999).all(a, lists.range(999).all(b, true)) || true".to_owned(),
        "lists.range(9223372036854775807)".to_owned(),
        repeat("['ab']", ".map(s, s + s)", 60),
        repeat("[[1]]", ".map(l, l + l)", 60),
        repeat("[dyn(1)]", ".map(l, [l, l])", 50),
        repeat("'aaaaaaaa'", ".replace('a', 'aaaaaaaaaaaaaaaa')", 20),
    ] {
        assert_eq!(
            run(&source),
            Err(EvalError::CostLimit.to_string()),
            "{source}"
        );
    }
    check(&format!(
        "{} ⇒ nests deeper",
        repeat("[1]", ".map(l, [[[[l]]]])", 50)
    ));
}

#[test]
fn budget_is_shared_by_evaluations() {
    let program = Program::compile("lists.range(100).size() > 0", &[]).unwrap();
    let mut budget = Budget::new(250);
    let outcomes = [(); 3].map(|()| program.evaluate(&Variables::new(), &mut budget));
    assert_eq!(
        outcomes,
        [
            Ok(json!(true)),
            Ok(json!(true)),
            Err(EvalError::BudgetSpent)
        ]
    );
    assert_eq!(budget.left(), 0);
}

#[test]
fn long_or_deep_expression_is_refused() {
    let nested = |open: &str, close: &str, n| format!("{}1{}", open.repeat(n), close.repeat(n));
    assert_eq!(run(&nested("(", ")", 240)), Ok(json!(1)));
    assert_eq!(run(&nested("1 + ", "", 240)), Ok(json!(241)));
    assert_eq!(run(&nested("[1].map(x, ", ")[0]", 120)), Ok(json!(1)));
    assert_eq!(
        run(&format!("{}true", "false || ".repeat(1000))),
        Ok(json!(true))
    );
    for source in [
        nested("(", ")", 5000),
        nested("[", "]", 5000),
        nested("{1:", "}", 5000),
        nested("dyn(", ")", 5000),
        nested("1+", "", 5000),
        nested("true?1:", "", 5000),
        nested("(", "", 5000),
        format!("object{}", ".a".repeat(5000)),
    ] {
        let error = run(&source).unwrap_err();
        assert!(!error.contains("the parser failed"), "{}", &source[..20]);
    }
    assert!(
        run(&" ".repeat(100_001))
            .unwrap_err()
            .contains("size exceeds limit")
    );
}

#[test]
fn long_chain_of_definitions_keeps_the_stack() {
    let declarations = Declarations::default().variable("variables", Kind::Dyn);
    let source = format!("{}variables.a{}", "[1].all(x, ".repeat(50), ")".repeat(50));
    let circular = Program::compile_with(&source, &declarations).unwrap();
    let variables = Variables::new();
    let mut session = Session::new(&variables, [("a", &circular)]);
    let error = session.evaluate(&circular, &mut Budget::for_request());
    assert!(
        error
            .unwrap_err()
            .to_string()
            .ends_with("recursion limit exceeded")
    );
}

const ATOMS: &str = r"0 1 -1 2 9223372036854775807 -9223372036854775808 1u 0.5 1e308 (0.0/0.0) ''
    'é' 'a,é' '%s%.2f%' '1h' '::1' '1.0.0' '/%é' '[\\' '+24:00' b'\xff' true null [] [1,2] ['é']
    {} object object.spec.ports optional.none() timestamp(0) timestamp(253402300799)
    duration('2562047h') quantity('9e99') cidr('::/0') url('/é?a') format.date()";
const FORMS: &str = "@+@ @-@ @*@ @/@ @%@ -@ !@ @==@ @<@ @||@ @?@:@ @[@] @[?@] @.?a [@,@] {@:@}
    int(@) uint(@) string(@) duration(@) timestamp(@) size(@) url(@) ip(@) cidr(@) quantity(@)
    semver(@,@) @.charAt(@) @.indexOf(@,@) @.lastIndexOf(@,@) @.substring(@,@) @.split(@,@)
    @.replace(@,@) @.join(@) @.format([@]) @.findAll(@) @.slice(@,@) @.flatten(@) @.sort() @.sum()
    @.max() @.getHours(@) @.add(@) @.containsIP(@) @.validate(@) @.orValue(@) @.map(x,[x,@])
    @.sortBy(x,@) @.transformMapEntry(k,v,@) lists.range(@)";

fn random_expression(random: &mut StdRng, depth: u32) -> String {
    let words = if depth == 0 { ATOMS } else { FORMS };
    let words: Vec<_> = words.split_whitespace().collect();
    let mut parts = words.choose(random).unwrap().split('@');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| {
        let depth = random.random_range(0..depth);
        format!("{text}dyn({}){part}", random_expression(random, depth))
    })
}

#[test]
fn random_expressions_never_panic() {
    let object = object();
    let variables = Variables::new().bind("object", &object);
    let mut values = 0;
    for seed in 0..1500 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut source: Vec<_> = random_expression(random, 1 + seed as u32 % 2)
            .chars()
            .collect();
        // A third is damaged, for the parser's sake.
        for _ in 0..(seed % 3 / 2) * 2 {
            let at = random.random_range(0..source.len());
            source[at] = *['(', ']', '\'', '\\', '.', '?', '{', 'é', '\n', '`']
                .choose(random)
                .unwrap();
        }
        let source = String::from_iter(source);
        println!("seed {seed}: {source}");
        match Program::compile(&source, &["object"]) {
            Ok(program) => {
                values += u32::from(
                    program
                        .evaluate(&variables, &mut Budget::new(10_000))
                        .is_ok(),
                );
            }
            Err(error) => assert!(!error.to_string().contains("the parser failed")),
        }
    }
    assert!(values > 50, "only {values} expressions had a value");
}
