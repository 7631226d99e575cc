//! Reads types, doc comments and attributes from Rust's source text.

use std::fs;

use syn::{Attribute, Expr, ExprLit, GenericArgument, Item, Lit, Meta, PathArguments, Type};

use crate::in_repository;

/// The items of a file, which is named from the repository's root.
pub(crate) fn items(source: &str) -> Vec<Item> {
    let text = fs::read_to_string(in_repository(source))
        .unwrap_or_else(|error| panic!("read {source}, one of this test's sources: {error}"));
    syn::parse_file(&text).expect("the file is Rust").items
}

/// Splits `a::B<C, D>` into `B`, `a` and `D`.
pub(crate) fn parts(written: &Type) -> (String, Option<String>, Option<&Type>) {
    let Type::Path(written) = written else {
        panic!("a key's type must be a path");
    };
    let mut segments = written.path.segments.iter();
    let last = segments.next_back().expect("a path has a segment");
    let argument = match &last.arguments {
        PathArguments::AngleBracketed(list) => match list.args.last() {
            Some(GenericArgument::Type(argument)) => Some(argument),
            _ => None,
        },
        PathArguments::None | PathArguments::Parenthesized(_) => None,
    };
    let qualifier = segments.next().map(|first| first.ident.to_string());
    (last.ident.to_string(), qualifier, argument)
}

pub(crate) fn documentation(attributes: &[Attribute]) -> String {
    let line = |attribute: &Attribute| match &attribute.meta {
        Meta::NameValue(pair) if pair.path.is_ident("doc") => string(&pair.value),
        _ => None,
    };
    attributes.iter().filter_map(line).collect()
}

pub(crate) fn string(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(ExprLit {
            lit: Lit::Str(text),
            ..
        }) => Some(text.value()),
        _ => None,
    }
}

/// The arguments of all attributes `#[name(…)]`.
pub(crate) fn words(attributes: &[Attribute], name: &str) -> impl Iterator<Item = String> {
    let named = attributes
        .iter()
        .filter(move |one| one.path().is_ident(name));
    let lists = named.filter_map(|attribute| attribute.meta.require_list().ok());
    lists.flat_map(|list| {
        let text = list.tokens.to_string();
        let words = text.split(',').map(|word| word.trim().to_owned());
        words.collect::<Vec<_>>()
    })
}

pub(crate) fn has_word(attributes: &[Attribute], name: &str, word: &str) -> bool {
    words(attributes, name).any(|found| found == word)
}
