//! Literals: scalars, lists, maps and the objects of mutations.

use std::sync::Arc;

use cel::{
    IdedExpr,
    common::ast::{EntryExpr, ListExpr, LiteralValue, MapExpr, StructExpr},
};

use super::{Checked, Checker, estimate, unwrap_optional};
use crate::{
    node::{Constant, Entry, Node},
    types::{DYN, Kind, Type},
};

pub(super) fn scalar(literal: &LiteralValue) -> Checked {
    let (constant, kind, size) = match literal {
        LiteralValue::String(text) => return Checked::text(text.inner()),
        LiteralValue::Bytes(bytes) => {
            let bytes = bytes.inner();
            (Constant::Bytes(bytes.to_vec()), Kind::Bytes, bytes.len())
        }
        LiteralValue::Null => (Constant::Null, Kind::Null, 1),
        LiteralValue::Boolean(value) => (Constant::Bool(*value.inner()), Kind::Bool, 1),
        LiteralValue::Int(value) => (Constant::Int(*value.inner()), Kind::Int, 1),
        LiteralValue::UInt(value) => (Constant::Uint(*value.inner()), Kind::Uint, 1),
        LiteralValue::Double(value) => (Constant::Double(*value.inner()), Kind::Double, 1),
    };
    let ty = Type::new(kind).sized(size as u64);
    Checked::new(Node::Constant(constant), ty, 0)
}

/// The type and the cost of a literal's items, keys or values so far.
#[derive(Default)]
struct Members {
    ty: Option<Type>,
    cost: u64,
}

impl Members {
    fn ty(self) -> Type {
        self.ty.unwrap_or(Kind::Dyn.into())
    }
}

impl Checker<'_> {
    pub(super) fn list(&mut self, list: &ListExpr) -> Checked {
        let mut items = Members::default();
        let mut entries = Vec::new();
        for (index, item) in list.elements.iter().enumerate() {
            let optional = list.optional_indices.binary_search(&index).is_ok();
            entries.push(self.entry(item, optional, &mut items));
        }
        let cost = items.cost.saturating_add(10);
        let ty = Type::list(items.ty()).sized(entries.len() as u64);
        Checked::new(Node::List(entries), ty, cost)
    }

    pub(super) fn map(&mut self, map: &MapExpr) -> Checked {
        let (mut keys, mut values) = (Members::default(), Members::default());
        let mut entries = Vec::new();
        for entry in &map.entries {
            if let EntryExpr::MapEntry(entry) = &entry.expr {
                let key = self.entry(&entry.key, false, &mut keys).value;
                entries.push((key, self.entry(&entry.value, entry.optional, &mut values)));
            }
        }
        let cost = estimate::sum([keys.cost, values.cost, 30]);
        let keys = Some(keys.ty()).filter(|ty| ty.depth() == 0);
        let keys = keys.unwrap_or(Kind::Dyn.into());
        let ty = Type::new(Kind::Map(Arc::new(keys), Arc::new(values.ty())));
        let ty = ty.sized(entries.len() as u64);
        Checked::new(Node::Map(entries), ty, cost)
    }

    pub(super) fn object(&mut self, at: &IdedExpr, literal: &StructExpr) -> Checked {
        let name = literal.type_name.trim_start_matches('.');
        let Some(Kind::Object(object)) = self.declarations.literal(name).map(|ty| ty.kind) else {
            return self.undeclared(at, name);
        };
        let mut entries = Vec::new();
        let mut cost = 40;
        for entry in &literal.entries {
            let EntryExpr::StructField(field) = &entry.expr else {
                continue;
            };
            let mut value = Members::default();
            let entry = self.entry(&field.value, field.optional, &mut value);
            entries.push((Checked::text(&field.field).node, entry));
            cost = value.cost.saturating_add(cost);
            match object.fields.get(&field.field) {
                Some((_, wanted)) => self.expect(&field.value, &value.ty(), wanted),
                None if object.open => {}
                None => drop(self.refuse(at, format!("undefined field '{}'", field.field))),
            }
        }
        Checked::new(Node::Map(entries), Kind::Object(object), cost)
    }

    /// Checks one member of a literal. Kubernetes wants all members to have the same type.
    fn entry(&mut self, tree: &IdedExpr, optional: bool, members: &mut Members) -> Entry {
        let value = self.check(tree);
        let mut ty = value.ty();
        if optional {
            self.expect(tree, ty, &Type::optional(DYN.clone()));
            ty = unwrap_optional(ty).0;
        }
        members.cost = members.cost.saturating_add(value.cost);
        members.ty = Some(match members.ty.take() {
            None => ty.clone(),
            Some(earlier) => earlier.join(ty).unwrap_or_else(|| {
                if !self.mixed_literals {
                    self.expect(tree, ty, &earlier);
                }
                Kind::Dyn.into()
            }),
        });
        let value = value.node;
        Entry { value, optional }
    }
}
