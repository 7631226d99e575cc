//! Operators and the calls of functions.

use cel::{
    IdedExpr,
    common::ast::{CallExpr, Expr, LiteralValue},
};

use super::{Checked, Checker, estimate, qualified_name, unwrap_optional};
use crate::{
    library::{self, time},
    node::{Access, Constant, Node},
    types::{DYN, Kind, Type},
};

impl Checker<'_> {
    pub(super) fn call(&mut self, at: &IdedExpr, call: &CallExpr) -> Checked {
        let name = call.func_name.trim_start_matches('.');
        match (call.target.as_deref(), name, call.args.as_slice()) {
            (None, "_||_" | "_&&_", [a, b]) => self.logic(name == "_||_", [a, b]),
            (None, "_?_:_", [condition, a, b]) => self.conditional(at, [condition, a, b]),
            (None, "_[_]", [a, b]) => self.index(at, name, [a, b], Access::Required),
            (None, "_[?_]", [a, b]) => self.index(at, name, [a, b], Access::Optional),
            (None, "_?._", [operand, field]) => match &field.expr {
                Expr::Literal(LiteralValue::String(field)) => {
                    self.select(at, operand, field.inner(), Access::Optional)
                }
                _ => self.refuse(at, "unsupported optional field selection".to_owned()),
            },
            (None, "has", [argument]) => match &argument.expr {
                Expr::Select(s) => self.select(at, &s.operand, &s.field, Access::Presence),
                _ => self.refuse(argument, "invalid argument to has() macro".to_owned()),
            },
            (None, _, arguments) => self.function(at, name, None, arguments),
            (Some(target), "or" | "orValue", [other]) => self.fallback(at, name, [target, other]),
            (Some(target), _, arguments) => {
                // As upstream, `ip.isCanonical` names the function even where `ip` is a variable.
                let qualified = qualified_name(target, &[]).map(|q| format!("{q}.{name}"));
                if let Some(name) = qualified.filter(|name| library::exists(name)) {
                    return self.function(at, &name, None, arguments);
                }
                self.expand_macro(name, target, arguments)
                    .unwrap_or_else(|| self.function(at, name, Some(target), arguments))
            }
        }
    }

    pub(super) fn condition(&mut self, tree: &IdedExpr) -> Checked {
        let checked = self.check(tree);
        self.expect(tree, checked.ty(), &Kind::Bool.into());
        checked
    }

    fn logic(&mut self, decisive: bool, trees: [&IdedExpr; 2]) -> Checked {
        let [a, b] = trees.map(|tree| self.condition(tree));
        let cost = a.cost.saturating_add(b.cost);
        let operands = Box::new([a.node, b.node]);
        Checked::new(Node::Logic { decisive, operands }, Kind::Bool, cost)
    }

    fn conditional(&mut self, at: &IdedExpr, trees: [&IdedExpr; 3]) -> Checked {
        let [condition, a, b] = trees.map(|tree| self.check(tree));
        let joined = a.ty().join(b.ty());
        let Some(ty) = joined.filter(|_| condition.ty().may_be(&Kind::Bool.into())) else {
            return self.no_overload(at, "_?_:_", false, &[condition.ty(), a.ty(), b.ty()]);
        };
        let ty = ty.sized(a.ty().size_max.max(b.ty().size_max));
        let cost = condition.cost.saturating_add(a.cost.max(b.cost));
        let node = Node::Conditional(Box::new([condition.node, a.node, b.node]));
        Checked::new(node, ty, cost)
    }

    fn fallback(&mut self, at: &IdedExpr, name: &str, trees: [&IdedExpr; 2]) -> Checked {
        let unwrap = name == "orValue";
        let [optional, other] = trees.map(|tree| self.check(tree));
        let own = if unwrap {
            unwrap_optional(optional.ty()).0
        } else {
            optional.ty()
        };
        let is_optional = optional.ty().may_be(&Type::optional(DYN.clone()));
        let Some(ty) = own.join(other.ty()).filter(|_| is_optional) else {
            return self.no_overload(at, name, true, &[optional.ty(), other.ty()]);
        };
        let cost = estimate::sum([optional.cost, other.cost, 1]);
        let operands = Box::new([optional.node, other.node]);
        Checked::new(Node::Fallback { unwrap, operands }, ty, cost)
    }

    fn function(
        &mut self,
        at: &IdedExpr,
        name: &str,
        target: Option<&IdedExpr>,
        trees: &[IdedExpr],
    ) -> Checked {
        let mixed_outside = self.mixed_literals;
        self.mixed_literals |= name == "format";
        let all = target.into_iter().chain(trees);
        let arguments: Vec<_> = all.map(|tree| self.check(tree)).collect();
        self.mixed_literals = mixed_outside;
        if !library::exists(name) {
            return self.undeclared(at, name);
        }
        let types: Vec<_> = arguments.iter().map(Checked::ty).collect();
        let Some((functions, ty)) = library::resolve(name, target.is_some(), &types) else {
            return self.no_overload(at, name, target.is_some(), &types);
        };
        let (cost, size) = estimate::call(name, &arguments);
        let cost = estimate::sum(arguments.iter().map(|a| a.cost).chain([cost]));
        let mut nodes: Vec<_> = arguments.into_iter().map(|a| a.node).collect();
        if let Err(message) = self.prepare_literals(name, &mut nodes) {
            return self.refuse(trees.last().unwrap_or(at), message);
        }
        Checked::new(Node::Call(functions, nodes), ty.sized(size), cost)
    }

    /// Refuses literal arguments that can never work, and compiles literal regular expressions.
    fn prepare_literals(&self, name: &str, arguments: &mut [Node]) -> Result<(), String> {
        let invalid = || format!("invalid {name} argument");
        match (name, arguments) {
            ("duration", [Node::Constant(Constant::String(text))]) => {
                time::parse_duration(text).map(drop).ok_or_else(invalid)
            }
            ("timestamp", [Node::Constant(Constant::String(text))]) => {
                time::parse_timestamp(text).map(drop).ok_or_else(invalid)
            }
            ("matches" | "find" | "findAll", [_, Node::Constant(constant), ..]) => {
                let Constant::String(source) = constant else {
                    return Ok(());
                };
                let pattern = self.declarations.patterns.compile(source);
                let pattern = pattern.map_err(|cause| format!("{}: {cause}", invalid()))?;
                *constant = Constant::Pattern(pattern);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
