//! The operators and functions. Each module holds a table of them.

pub(crate) mod access;
mod conversions;
pub(crate) mod formats;
mod interpolate;
pub(crate) mod lists;
mod network;
mod operators;
mod optionals;
mod quantity;
mod regex;
mod semver;
mod signature;
mod strings;
pub(crate) mod time;
pub(crate) mod url;

use std::{collections::HashMap, sync::LazyLock};

use self::signature::Signature;
use crate::{
    budget::Meter,
    error::{EvalError, Outcome},
    types::{Kind, Type},
    value::Value,
};

/// Computes a result, and charges for any work beyond one step. Fails with
/// [`EvalError::NoSuchOverload`] if the arguments are not its types.
type Apply = for<'a> fn(&mut Meter<'_>, &[Value<'a>]) -> Outcome<Value<'a>>;

/// Overloads of one name. Another table may hold more.
#[derive(Debug)]
pub(crate) struct Function {
    name: &'static str,
    /// Separated by `;`. See [`Signature`].
    signatures: &'static str,
    pub apply: Apply,
}

const fn function(name: &'static str, signatures: &'static str, apply: Apply) -> Function {
    Function {
        name,
        signatures,
        apply,
    }
}

/// A [`Function`] whose body is a `match` on its arguments.
macro_rules! overloads {
    ($name:expr, $signatures:expr, |$meter:pat_param| $($pattern:pat $(if $guard:expr)? => $result:expr),+ $(,)?) => {
        $crate::library::function($name, $signatures, |$meter, arguments| match arguments {
            $($pattern $(if $guard)? => $result,)+
            _ => Err($crate::error::EvalError::NoSuchOverload),
        })
    };
}
use overloads;

fn no_overload<T>() -> Outcome<T> {
    Err(EvalError::NoSuchOverload)
}

type Overloads = Vec<(&'static Function, Signature)>;

static BY_NAME: LazyLock<HashMap<&str, Overloads>> = LazyLock::new(|| {
    let tables = [
        operators::FUNCTIONS,
        conversions::FUNCTIONS,
        time::FUNCTIONS,
        strings::FUNCTIONS,
        interpolate::FUNCTIONS,
        regex::FUNCTIONS,
        lists::FUNCTIONS,
        optionals::FUNCTIONS,
        quantity::FUNCTIONS,
        semver::FUNCTIONS,
        url::FUNCTIONS,
        network::FUNCTIONS,
        formats::FUNCTIONS,
        access::FUNCTIONS,
    ];
    let mut by_name: HashMap<_, Overloads> = HashMap::new();
    for function in tables.into_iter().flatten() {
        let signatures = function.signatures.split(';').map(Signature::parse);
        let overloads = by_name.entry(function.name).or_default();
        overloads.extend(signatures.map(|signature| (function, signature)));
    }
    by_name
});

pub(crate) fn exists(name: &str) -> bool {
    BY_NAME.contains_key(name)
}

/// The functions that may take these arguments, and the type of their result. A receiver is the
/// first argument.
pub(crate) fn resolve(
    name: &str,
    member: bool,
    arguments: &[&Type],
) -> Option<(Vec<&'static Function>, Type)> {
    let mut functions: Vec<&'static Function> = Vec::new();
    let mut result: Option<Type> = None;
    for (function, signature) in BY_NAME.get(name)? {
        let Some(ty) = signature.result(member, arguments) else {
            continue;
        };
        if !functions
            .last()
            .is_some_and(|last| std::ptr::eq(*last, *function))
        {
            functions.push(function);
        }
        result = Some(match result {
            Some(earlier) => earlier.join(&ty).unwrap_or(Kind::Dyn.into()),
            None => ty,
        });
    }
    Some((functions, result?))
}
