//! The types that an overload takes and returns.
//!
//! A signature is written `string int -> bool`. A leading `.` makes the first parameter the
//! receiver. `list:T`, `map:K:V` and `optional:T` build types; `A` and `B` stand for any type, the
//! same in each position; `N` is any number, and `C` is like `A` for types that have an order.

use std::sync::Arc;

use super::access;
use crate::types::{Kind, Type};

pub(super) struct Signature {
    member: bool,
    parameters: Vec<Term>,
    result: Term,
}

enum Term {
    Exact(Kind),
    /// `A` or `B`.
    Variable(usize),
    Comparable,
    Number,
    List(Box<Term>),
    Map(Box<Term>, Box<Term>),
    Optional(Box<Term>),
}

/// The types that `A` and `B` stand for in one call.
type Bound = [Option<Type>; 2];

impl Signature {
    /// # Panics
    /// The text is malformed. All signatures are constants, and every test reads them all.
    pub(super) fn parse(text: &'static str) -> Self {
        let text = text.trim();
        let (parameters, result) = text.split_once("->").expect("a signature has a result");
        let term = |word: &'static str| Term::parse(&mut word.split(':'));
        let parameters = parameters.trim_start_matches('.').split_whitespace();
        Self {
            member: text.starts_with('.'),
            parameters: parameters.map(term).collect(),
            result: term(result.trim()),
        }
    }

    /// The type of the result, if the overload may take these arguments.
    pub(super) fn result(&self, member: bool, arguments: &[&Type]) -> Option<Type> {
        let mut bound = Bound::default();
        let mut pairs = self.parameters.iter().zip(arguments);
        let fits = self.member == member
            && self.parameters.len() == arguments.len()
            && pairs.all(|(term, ty)| term.admits(ty, &mut bound));
        fits.then(|| self.result.resolve(&bound))
    }
}

impl Term {
    fn parse(words: &mut std::str::Split<'static, char>) -> Self {
        let word = words.next().expect("a type has all its parameters");
        let mut inner = || Box::new(Self::parse(words));
        Self::Exact(match word {
            "A" => return Self::Variable(0),
            "B" => return Self::Variable(1),
            "C" => return Self::Comparable,
            "N" => return Self::Number,
            "list" => return Self::List(inner()),
            "map" => return Self::Map(inner(), inner()),
            "optional" => return Self::Optional(inner()),
            "dyn" => Kind::Dyn,
            "bool" => Kind::Bool,
            "int" => Kind::Int,
            "uint" => Kind::Uint,
            "double" => Kind::Double,
            "string" => Kind::String,
            "bytes" => Kind::Bytes,
            "duration" => Kind::Duration,
            "timestamp" => Kind::Timestamp,
            "type" => Kind::Opaque("type"),
            "quantity" => Kind::Opaque(crate::QUANTITY),
            "semver" => Kind::Opaque(crate::SEMVER),
            "url" => Kind::Opaque("kubernetes.URL"),
            "format" => Kind::Opaque("kubernetes.NamedFormat"),
            "ip" => Kind::Opaque("net.IP"),
            "cidr" => Kind::Opaque("net.CIDR"),
            "authorizer" => Kind::Opaque(access::AUTHORIZER),
            "path" => Kind::Opaque(access::PATH_CHECK),
            "group" => Kind::Opaque(access::GROUP_CHECK),
            "resource" => Kind::Opaque(access::RESOURCE_CHECK),
            "decision" => Kind::Opaque(access::DECISION),
            other => panic!("a signature names the unknown type {other:?}"),
        })
    }

    fn admits(&self, ty: &Type, bound: &mut Bound) -> bool {
        match (self, &ty.kind) {
            (Self::Exact(kind), _) => ty.may_be(&kind.clone().into()),
            (Self::Variable(index), _) => bind(&mut bound[*index], ty),
            (Self::Number, kind) => {
                matches!(kind, Kind::Dyn | Kind::Int | Kind::Uint | Kind::Double)
            }
            (Self::Comparable, kind) => has_order(kind) && bind(&mut bound[0], ty),
            (Self::List(term), Kind::List(inner, _))
            | (Self::Optional(term), Kind::Optional(inner)) => term.admits(inner, bound),
            (Self::Map(key, value), Kind::Map(keys, values)) => {
                key.admits(keys, bound) && value.admits(values, bound)
            }
            (Self::List(term) | Self::Optional(term), Kind::Dyn) => term.admits(ty, bound),
            (Self::Map(key, value), Kind::Dyn) => key.admits(ty, bound) && value.admits(ty, bound),
            (Self::List(_) | Self::Map(..) | Self::Optional(_), _) => false,
        }
    }

    fn resolve(&self, bound: &Bound) -> Type {
        let variable = |index: usize| bound[index].clone().unwrap_or(Kind::Dyn.into());
        match self {
            Self::Exact(kind) => kind.clone().into(),
            Self::Variable(index) => variable(*index),
            Self::Comparable => variable(0),
            Self::Number => Kind::Dyn.into(),
            Self::List(items) => Type::list(items.resolve(bound)),
            Self::Optional(value) => Type::optional(value.resolve(bound)),
            Self::Map(keys, values) => {
                let [keys, values] = [keys, values].map(|term| Arc::new(term.resolve(bound)));
                Kind::Map(keys, values).into()
            }
        }
    }
}

fn bind(variable: &mut Option<Type>, ty: &Type) -> bool {
    *variable = match variable.take() {
        Some(earlier) => earlier.join(ty),
        None => Some(ty.clone()),
    };
    variable.is_some()
}

fn has_order(kind: &Kind) -> bool {
    !matches!(
        kind,
        Kind::Null
            | Kind::List(..)
            | Kind::Map(..)
            | Kind::Optional(_)
            | Kind::Object(_)
            | Kind::Opaque(_)
    )
}
