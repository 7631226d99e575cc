//! The checked tree that is evaluated. Names are resolved, and macros are nodes of their own.

use std::sync::Arc;

use crate::{library::Function, pattern::Pattern};

#[derive(Debug)]
pub(crate) enum Node {
    Constant(Constant),
    Variable(String),
    /// A macro's variable, by its position among those in scope.
    Local(usize),
    /// `operand.field`, `operand[key]`, their optional forms, and `has()`.
    Member(Box<Member>),
    List(Vec<Entry>),
    /// A map, or an object's literal.
    Map(Vec<(Node, Entry)>),
    /// `||` if `decisive` is true, `&&` otherwise.
    Logic {
        decisive: bool,
        operands: Box<[Node; 2]>,
    },
    Conditional(Box<[Node; 3]>),
    /// `orValue` if `unwrap` is true, `or` otherwise. The fallback is evaluated only if needed.
    Fallback {
        unwrap: bool,
        operands: Box<[Node; 2]>,
    },
    /// `optFlatMap` if `flat` is true, `optMap` otherwise.
    MapOptional {
        flat: bool,
        operands: Box<[Node; 2]>,
    },
    /// The first function that takes the arguments' values is applied. A receiver comes first.
    Call(Vec<&'static Function>, Vec<Node>),
    Loop(Box<Loop>),
}

#[derive(Debug)]
pub(crate) enum Constant {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
    Type(&'static str),
    /// A string literal in the place of a regular expression, compiled once.
    Pattern(Arc<Pattern>),
}

#[derive(Debug)]
pub(crate) struct Member {
    pub operand: Node,
    pub key: Node,
    pub access: Access,
}

/// What the lookup of a member yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// The value, or an error.
    Required,
    /// An optional value.
    Optional,
    /// Whether the member exists.
    Presence,
}

/// An item of a list's literal, or a value of a map's.
#[derive(Debug)]
pub(crate) struct Entry {
    pub value: Node,
    /// Written with `?`: left out if the value is absent.
    pub optional: bool,
}

/// A macro that visits a list or a map.
#[derive(Debug)]
pub(crate) struct Loop {
    pub fold: Fold,
    pub range: Node,
    /// Whether the macro binds the index or key and the value, not just the item or key.
    pub pairs: bool,
    pub filter: Option<Node>,
    pub body: Node,
}

/// What a [`Loop`] makes of its body's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fold {
    All,
    Exists,
    ExistsOne,
    /// A list of the items for which the body is true.
    Filter,
    /// A list of the values.
    List,
    /// A map from the same keys to the values.
    Map,
    /// The union of the values, which are maps.
    MapEntries,
    /// The items, ordered by the values.
    Sort,
}
