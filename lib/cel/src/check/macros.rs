//! The macros that bind variables: `all`, `map`, `transformList`, `optMap` and their like.

use std::sync::Arc;

use cel::{IdedExpr, common::ast::Expr};

use super::{Checked, Checker, Shape, estimate, unwrap_optional};
use crate::{
    node::{Access, Constant, Entry, Fold, Loop, Member, Node},
    types::{DYN, Kind, Type},
};

impl Checker<'_> {
    /// `None` if no macro has this name and number of arguments.
    pub(super) fn expand_macro(
        &mut self,
        name: &str,
        target: &IdedExpr,
        arguments: &[IdedExpr],
    ) -> Option<Checked> {
        let (fold, variables) = match (name, arguments.len()) {
            ("all", count @ (2 | 3)) => (Fold::All, count - 1),
            ("exists", count @ (2 | 3)) => (Fold::Exists, count - 1),
            ("exists_one" | "existsOne", count @ (2 | 3)) => (Fold::ExistsOne, count - 1),
            ("filter", 2) => (Fold::Filter, 1),
            ("map", 2 | 3) => (Fold::List, 1),
            ("sortBy", 2) => (Fold::Sort, 1),
            ("transformList", 3 | 4) => (Fold::List, 2),
            ("transformMap", 3 | 4) => (Fold::Map, 2),
            ("transformMapEntry", 3 | 4) => (Fold::MapEntries, 2),
            ("optMap" | "optFlatMap", 2) => {
                return Some(self.map_optional(name == "optFlatMap", target, arguments));
            }
            ("bind", 3)
                if self.declarations.bindings
                    && matches!(&target.expr, Expr::Ident(name) if name == "cel") =>
            {
                return Some(self.binding(arguments));
            }
            _ => return None,
        };
        let (body, rest) = arguments.split_last()?;
        let (names, filter) = rest.split_at(variables);
        Some(self.visit(fold, target, names, filter.first(), body))
    }

    fn visit(
        &mut self,
        fold: Fold,
        target: &IdedExpr,
        names: &[IdedExpr],
        filter: Option<&IdedExpr>,
        body_tree: &IdedExpr,
    ) -> Checked {
        let range = self.check(target);
        let [key, member, item] = self.members(target, &range.shape);
        let pairs = names.len() == 2;
        let outer = self.locals.len();
        let shapes = if pairs {
            [&key, &member]
        } else {
            [&item, &item]
        };
        for (name, shape) in names.iter().zip(shapes) {
            self.bind(name, shape.clone(), outer);
        }
        let filter = filter.map(|tree| self.condition(tree));
        let body = match fold {
            Fold::All | Fold::Exists | Fold::ExistsOne | Fold::Filter => self.condition(body_tree),
            Fold::List | Fold::Map | Fold::MapEntries | Fold::Sort => self.check(body_tree),
        };
        self.locals.truncate(outer);

        let count = range.ty().size_max;
        let value = body.ty().clone();
        let ty = match fold {
            Fold::All | Fold::Exists | Fold::ExistsOne => Kind::Bool.into(),
            Fold::Filter | Fold::Sort => Type::list(item.ty).sized(count),
            Fold::List => Type::list(value).sized(count),
            Fold::Map => Type::new(Kind::Map(Arc::new(key.ty), Arc::new(value))).sized(count),
            Fold::MapEntries => {
                let any_map = Kind::Map(Arc::new(DYN.clone()), Arc::new(DYN.clone()));
                self.expect(body_tree, &value, &any_map.into());
                value.sized(count)
            }
        };
        let filter_cost = filter.as_ref().map_or(0, |filter| filter.cost);
        let round = estimate::sum([estimate::round(fold), filter_cost, body.cost]);
        let cost = estimate::sum([range.cost, count.saturating_mul(round), 1]);
        let visit = Loop {
            fold,
            range: range.node,
            pairs,
            filter: filter.map(|filter| filter.node),
            body: body.node,
        };
        Checked::new(Node::Loop(Box::new(visit)), ty, cost)
    }

    /// The shapes of a range's index or key, of its item or value, and of whichever of the two a
    /// macro with one variable binds.
    fn members(&mut self, at: &IdedExpr, range: &Shape) -> [Shape; 3] {
        match &range.ty.kind {
            Kind::List(items, _) => [
                Shape::computed(Kind::Int),
                range.part(items),
                range.part(items),
            ],
            Kind::Map(keys, values) => [range.part(keys), range.part(values), range.part(keys)],
            kind => {
                if !matches!(kind, Kind::Dyn) {
                    let ty = &range.ty;
                    let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                    self.refuse(at, format!("expression of type '{ty}' {rule}"));
                }
                std::array::from_fn(|_| Shape::computed(Kind::Dyn))
            }
        }
    }

    /// Brings a variable into scope. The same macro's variables start at `outer`.
    fn bind(&mut self, tree: &IdedExpr, shape: Shape, outer: usize) {
        let Expr::Ident(name) = &tree.expr else {
            self.refuse(tree, "argument must be a simple name".to_owned());
            return;
        };
        if self.locals[outer..].iter().any(|(other, _)| other == name) {
            self.refuse(tree, format!("duplicate variable name: {name}"));
        }
        self.locals.push((name.clone(), shape));
    }

    /// `cel.bind(name, value, body)` runs as `[value].map(name, body)[0]`.
    fn binding(&mut self, arguments: &[IdedExpr]) -> Checked {
        let value = self.check(&arguments[1]);
        let outer = self.locals.len();
        self.bind(&arguments[0], value.shape, outer);
        let body = self.check(&arguments[2]);
        self.locals.truncate(outer);
        let (ty, cost) = (body.ty().clone(), estimate::sum([value.cost, body.cost, 1]));
        let visit = Loop {
            fold: Fold::List,
            range: Node::List(vec![Entry {
                value: value.node,
                optional: false,
            }]),
            pairs: false,
            filter: None,
            body: body.node,
        };
        let only = Member {
            operand: Node::Loop(Box::new(visit)),
            key: Node::Constant(Constant::Int(0)),
            access: Access::Required,
        };
        Checked::new(Node::Member(Box::new(only)), ty, cost)
    }

    fn map_optional(&mut self, flat: bool, target: &IdedExpr, arguments: &[IdedExpr]) -> Checked {
        let any_optional = Type::optional(DYN.clone());
        let optional = self.check(target);
        self.expect(target, optional.ty(), &any_optional);
        let outer = self.locals.len();
        let value = unwrap_optional(optional.ty()).0.clone().sized(0);
        self.bind(&arguments[0], Shape::computed(value), outer);
        let body = self.check(&arguments[1]);
        self.locals.truncate(outer);
        let ty = if flat {
            self.expect(&arguments[1], body.ty(), &any_optional);
            body.ty().clone()
        } else {
            Type::optional(body.ty().clone())
        };
        let cost = estimate::sum([optional.cost, body.cost, 2]);
        let operands = Box::new([optional.node, body.node]);
        Checked::new(Node::MapOptional { flat, operands }, ty, cost)
    }
}
