//! Access checks: `authorizer.group('apps').resource('deployments').check('get').allowed()`.

use std::rc::Rc;

use fairlead_syntax::names;

use super::{Function, overloads};
use crate::{
    authorizer::{Authorizer, Check},
    budget::Meter,
    error::{Outcome, failure},
    value::Value::{self, Access, Bool, Decision, String as Text},
};

pub(crate) const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
pub(crate) const PATH_CHECK: &str = "kubernetes.authorization.PathCheck";
pub(crate) const GROUP_CHECK: &str = "kubernetes.authorization.GroupCheck";
pub(crate) const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";
pub(crate) const DECISION: &str = "kubernetes.authorization.Decision";
/// The authorizer's only field.
pub(crate) const REQUEST_RESOURCE: &str = "requestResource";
/// Upstream's price, which allows two checks in one expression.
pub(crate) const CHECK_UNITS: usize = 350_000;

/// A check that is being put together.
pub(crate) struct Draft<'a> {
    /// The name of its type, which tells what may follow.
    pub stage: &'static str,
    authorizer: &'a dyn Authorizer,
    check: Check,
    /// The length of the texts in `check`, which each step copies.
    bytes: usize,
}

/// A function that sets one part of a check.
macro_rules! step {
    ($name:literal, $signature:literal, $from:expr => $to:expr, $part:ident) => {
        overloads!($name, $signature, |meter| [Access(draft), Text(text)] if draft.stage == $from => {
            if text.trim().is_empty() && matches!($name, "path" | "resource") {
                return Err(failure(concat!($name, " must not be empty")));
            }
            draft.advance(meter, $to, text.len(), |check| check.$part = (**text).to_owned())
        })
    };
    ($name:literal, $part:ident) => {
        step!($name, ".resource string -> resource", RESOURCE_CHECK => RESOURCE_CHECK, $part)
    };
}

pub(super) static FUNCTIONS: &[Function] = &[
    step!("path", ".authorizer string -> path", AUTHORIZER => PATH_CHECK, path),
    step!("group", ".authorizer string -> group", AUTHORIZER => GROUP_CHECK, group),
    step!("resource", ".group string -> resource", GROUP_CHECK => RESOURCE_CHECK, resource),
    step!("subresource", subresource),
    step!("namespace", namespace),
    step!("name", name),
    step!("fieldSelector", field_selector),
    step!("labelSelector", label_selector),
    overloads!("serviceAccount", ".authorizer string string -> authorizer", |meter|
        [Access(draft), Text(namespace), Text(name)] if draft.stage == AUTHORIZER => {
            if names::dns_1123_subdomain(name).is_some() {
                return Err(failure("Invalid service account name"));
            }
            if names::dns_1123_label(namespace).is_some() {
                return Err(failure("Invalid service account namespace"));
            }
            let account = ((**namespace).to_owned(), (**name).to_owned());
            draft.advance(meter, AUTHORIZER, name.len(), |check| check.service_account = Some(account))
        }
    ),
    overloads!("check", ".path string -> decision; .resource string -> decision", |meter|
        [Access(draft), Text(verb)] if matches!(draft.stage, PATH_CHECK | RESOURCE_CHECK) => {
            meter.charge(CHECK_UNITS)?;
            let check = Check { verb: (**verb).to_owned(), ..draft.check.clone() };
            Ok(Decision(Rc::new(draft.authorizer.decide(&check))))
        }
    ),
    overloads!("allowed", ".decision -> bool", |_| [Decision(d)] => Ok(Bool(d.allowed))),
    overloads!("reason", ".decision -> string", |_| [Decision(d)] => Ok(Value::text(&*d.reason))),
    overloads!("errored", ".decision -> bool", |_| [Decision(d)] => Ok(Bool(!d.error.is_empty()))),
    overloads!("error", ".decision -> string", |_| [Decision(d)] => Ok(Value::text(&*d.error))),
];

/// The value of the variable `authorizer`.
pub(crate) fn start(authorizer: &dyn Authorizer) -> Value<'_> {
    draft(authorizer, AUTHORIZER, Check::default(), 0)
}

fn draft<'a>(
    authorizer: &'a dyn Authorizer,
    stage: &'static str,
    check: Check,
    bytes: usize,
) -> Value<'a> {
    Access(Rc::new(Draft {
        stage,
        authorizer,
        check,
        bytes,
    }))
}

impl<'a> Draft<'a> {
    pub(crate) fn field(&self, name: &str) -> Option<Value<'a>> {
        (self.stage == AUTHORIZER && name == REQUEST_RESOURCE).then(|| {
            let check = self.authorizer.request_resource();
            draft(self.authorizer, RESOURCE_CHECK, check, 0)
        })
    }

    fn advance(
        &self,
        meter: &mut Meter<'_>,
        stage: &'static str,
        added_bytes: usize,
        set: impl FnOnce(&mut Check),
    ) -> Outcome<Value<'a>> {
        let bytes = self.bytes + added_bytes;
        meter.scan(bytes)?;
        let mut check = self.check.clone();
        set(&mut check);
        Ok(draft(self.authorizer, stage, check, bytes))
    }
}
