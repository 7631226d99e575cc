//! Turns a syntax tree into a [`Program`]: resolves names, checks types, and estimates the cost.

mod calls;
mod estimate;
mod literals;
mod macros;

use std::collections::BTreeSet;

use cel::{
    IdedExpr,
    common::ast::{Expr, SourceInfo},
};

use crate::{
    Declarations, Program,
    error::{CompileError, Issue},
    library::access,
    node::{Access, Constant, Member, Node},
    parse::DEPTH_MAX,
    types::{Kind, Type},
};

/// Deeper types that an expression builds become `dyn`, which keeps the checks shallow.
const TYPE_DEPTH_MAX: usize = 16;

/// The identifiers that denote types.
const TYPE_NAMES: [&str; 15] = [
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
    "google.protobuf.Duration",
    "google.protobuf.Timestamp",
    "net.IP",
    "net.CIDR",
];

pub(crate) fn program(
    source: &str,
    tree: &IdedExpr,
    positions: &SourceInfo,
    declarations: &Declarations,
) -> Result<Program, CompileError> {
    let mut checker = Checker {
        source,
        positions,
        declarations,
        locals: Vec::new(),
        used: BTreeSet::new(),
        issues: Vec::new(),
        depth: 0,
        mixed_literals: false,
    };
    let root = checker.check(tree);
    if !checker.issues.is_empty() {
        return Err(CompileError::new(source, checker.issues));
    }
    Ok(Program {
        root: root.node,
        result: root.shape.ty,
        cost_max: root.cost,
        used: checker.used,
    })
}

struct Checker<'c> {
    source: &'c str,
    positions: &'c SourceInfo,
    declarations: &'c Declarations,
    /// The macros' variables in scope, outermost first.
    locals: Vec<(String, Shape)>,
    used: BTreeSet<String>,
    issues: Vec<Issue>,
    depth: u16,
    /// Whether a literal's items may differ in type, as the arguments of `format` do.
    mixed_literals: bool,
}

/// What is known about an expression's value.
#[derive(Clone)]
struct Shape {
    ty: Type,
    /// Whether the value is a variable or a part of one. Upstream knows the sizes of the members
    /// only then, and an estimate must not exceed upstream's.
    declared: bool,
}

struct Checked {
    node: Node,
    shape: Shape,
    cost: u64,
}

impl Shape {
    fn computed(ty: impl Into<Type>) -> Self {
        let ty: Type = ty.into();
        let shallow = ty.depth() <= TYPE_DEPTH_MAX;
        Self {
            ty: if shallow { ty } else { Kind::Dyn.into() },
            declared: false,
        }
    }

    /// The shape of a member of this value that has the type `ty`.
    fn part(&self, ty: &Type) -> Self {
        let size = if self.declared { ty.size_max } else { 0 };
        Self {
            ty: ty.clone().sized(size),
            declared: self.declared,
        }
    }
}

impl Checked {
    fn new(node: Node, ty: impl Into<Type>, cost: u64) -> Self {
        let shape = Shape::computed(ty);
        Self { node, shape, cost }
    }

    fn text(text: &str) -> Self {
        let ty = Type::new(Kind::String).sized(text.chars().count() as u64);
        Self::new(Node::Constant(Constant::String(text.to_owned())), ty, 0)
    }

    fn ty(&self) -> &Type {
        &self.shape.ty
    }
}

impl Checker<'_> {
    fn check(&mut self, tree: &IdedExpr) -> Checked {
        if self.depth > DEPTH_MAX {
            return self.refuse(
                tree,
                format!("expression recursion limit exceeded: {DEPTH_MAX}"),
            );
        }
        self.depth += 1;
        let checked = match &tree.expr {
            Expr::Literal(literal) => literals::scalar(literal),
            Expr::Ident(name) => self.identifier(tree, name),
            Expr::Select(select) => {
                match qualified_name(tree, &self.locals).and_then(|n| type_name(&n)) {
                    Some(name) => name,
                    None => self.select(tree, &select.operand, &select.field, Access::Required),
                }
            }
            Expr::Call(call) => self.call(tree, call),
            Expr::List(list) => self.list(list),
            Expr::Map(map) => self.map(map),
            Expr::Struct(object) => self.object(tree, object),
            // The parser expands no macros.
            Expr::Comprehension(_) | Expr::Unspecified => {
                self.refuse(tree, "unexpected expression".to_owned())
            }
        };
        self.depth -= 1;
        checked
    }

    /// Reports a problem. The result is `dyn`, so that the problem causes no further ones.
    fn refuse(&mut self, at: &IdedExpr, message: String) -> Checked {
        if self.issues.len() < CompileError::ISSUES_MAX {
            let (offset, _) = self.positions.offset_for(at.id).unwrap_or_default();
            let issue = Issue::at(self.source, offset as usize, message);
            self.issues.push(issue);
        }
        Checked::new(Node::Constant(Constant::Null), Kind::Dyn, 0)
    }

    fn undeclared(&mut self, at: &IdedExpr, name: &str) -> Checked {
        self.refuse(
            at,
            format!("undeclared reference to '{name}' (in container '')"),
        )
    }

    fn no_overload(&mut self, at: &IdedExpr, name: &str, member: bool, of: &[&Type]) -> Checked {
        let mut types: Vec<_> = of.iter().map(ToString::to_string).collect();
        let receiver = if member {
            types.remove(0) + "."
        } else {
            String::new()
        };
        let applied = format!("{receiver}({})", types.join(", "));
        self.refuse(
            at,
            format!("found no matching overload for '{name}' applied to '{applied}'"),
        )
    }

    fn expect(&mut self, at: &IdedExpr, found: &Type, wanted: &Type) {
        if !found.may_be(wanted) {
            self.refuse(at, format!("expected type '{wanted}' but found '{found}'"));
        }
    }

    fn identifier(&mut self, tree: &IdedExpr, written: &str) -> Checked {
        if let Some(index) = self.locals.iter().rposition(|(name, _)| name == written) {
            let (node, shape) = (Node::Local(index), self.locals[index].1.clone());
            return Checked {
                node,
                shape,
                cost: 1,
            };
        }
        let name = written.trim_start_matches('.');
        let Some(ty) = self.declarations.variables.get(name).cloned() else {
            return type_name(name).unwrap_or_else(|| self.undeclared(tree, name));
        };
        self.used.insert(name.to_owned());
        Checked {
            node: Node::Variable(name.to_owned()),
            shape: Shape { ty, declared: true },
            cost: 1,
        }
    }

    fn select(
        &mut self,
        at: &IdedExpr,
        operand: &IdedExpr,
        field: &str,
        access: Access,
    ) -> Checked {
        let operand = self.check(operand);
        let (holder, chained) = unwrap_optional(operand.ty());
        let ty = match &holder.kind {
            Kind::Dyn => Kind::Dyn.into(),
            Kind::Map(_, values) => Type::clone(values),
            Kind::Object(object) => match object.fields.get(field) {
                Some((_, ty)) => ty.clone(),
                None if object.open => Kind::Dyn.into(),
                None => return self.refuse(at, format!("undefined field '{field}'")),
            },
            Kind::Opaque(access::AUTHORIZER) if field == access::REQUEST_RESOURCE => {
                Kind::Opaque(access::RESOURCE_CHECK).into()
            }
            _ => {
                return self.refuse(
                    at,
                    format!("type '{holder}' does not support field selection"),
                );
            }
        };
        let free = chained || access == Access::Presence || matches!(holder.kind, Kind::Dyn);
        member(operand, Checked::text(field), &ty, access, u64::from(!free))
    }

    fn index(
        &mut self,
        at: &IdedExpr,
        name: &str,
        trees: [&IdedExpr; 2],
        access: Access,
    ) -> Checked {
        let [operand, key] = trees.map(|tree| self.check(tree));
        let ty = match &unwrap_optional(operand.ty()).0.kind {
            Kind::Dyn => Kind::Dyn.into(),
            Kind::List(items, _) if key.ty().may_be(&Kind::Int.into()) => Type::clone(items),
            Kind::Map(keys, values) if key.ty().may_be(keys) => Type::clone(values),
            _ => return self.no_overload(at, name, false, &[operand.ty(), key.ty()]),
        };
        member(operand, key, &ty, access, 1)
    }
}

/// `a.b.c` as a text, unless `a` is one of `locals`.
fn qualified_name(tree: &IdedExpr, locals: &[(String, Shape)]) -> Option<String> {
    let mut parts = Vec::new();
    let mut tree = tree;
    // No type or function has a longer name.
    while parts.len() < 3 {
        match &tree.expr {
            Expr::Select(select) => {
                parts.insert(0, select.field.as_str());
                tree = &select.operand;
            }
            Expr::Ident(name) if locals.iter().all(|(local, _)| local != name) => {
                parts.insert(0, name.trim_start_matches('.'));
                return Some(parts.join("."));
            }
            _ => break,
        }
    }
    None
}

/// The lookup of a member that has the type `ty`.
fn member(operand: Checked, key: Checked, ty: &Type, access: Access, cost: u64) -> Checked {
    let shape = match (access, unwrap_optional(operand.ty()).1) {
        (Access::Presence, _) => Shape::computed(Kind::Bool),
        (Access::Required, false) => operand.shape.part(ty),
        (Access::Required | Access::Optional, _) => Shape::computed(Type::optional(ty.clone())),
    };
    let cost = estimate::sum([operand.cost, key.cost, cost]);
    let node = Node::Member(Box::new(Member {
        operand: operand.node,
        key: key.node,
        access,
    }));
    Checked { node, shape, cost }
}

/// The type inside an optional, and whether `ty` is one.
fn unwrap_optional(ty: &Type) -> (&Type, bool) {
    match &ty.kind {
        Kind::Optional(inner) => (inner, true),
        _ => (ty, false),
    }
}

fn type_name(name: &str) -> Option<Checked> {
    let name = TYPE_NAMES.into_iter().find(|known| *known == name)?;
    let node = Node::Constant(Constant::Type(name));
    Some(Checked::new(node, Kind::Opaque("type"), 1))
}
