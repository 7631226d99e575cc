//! A create or an update between its two stages, where mutating admission can change it.

use fairlead_api::{metadata, ownership::Tracker, status::Status};
use fairlead_store::Check;
use serde_json::Value;

use crate::{Context, Decision, Part, SnapshotState, create, update};

/// An object that has its defaults and the owners of its fields, but is not validated yet. Fields that are
/// added from here on get no owner.
pub struct Draft<'a> {
    pub(crate) object: Value,
    pub(crate) base: Base<'a>,
    pub(crate) tracker: Tracker<'a>,
    pub(crate) warnings: Vec<String>,
    pub(crate) checks: Vec<Check>,
    /// Whether a webhook or a policy has changed the object.
    pub(crate) is_replaced: bool,
    /// The stored object in Go's spelling, if that differs. The write is judged against it.
    pub(crate) respelled: Option<Value>,
    /// A refusal that must wait for the response of admission.
    pub(crate) late_refusal: Option<Status>,
}

/// The starting point of a draft.
#[derive(Clone, Copy)]
pub(crate) enum Base<'a> {
    /// No object. If the request's path names the new one, mutation cannot rename it.
    Absent {
        is_named_by_path: bool,
    },
    Stored {
        current: &'a Value,
        part: Part,
    },
}

impl<'a> Base<'a> {
    fn stored(self) -> Option<&'a Value> {
        match self {
            Self::Absent { .. } => None,
            Self::Stored { current, .. } => Some(current),
        }
    }
}

impl Draft<'_> {
    /// The object as it stands. A new one has no uid yet, and no name if it uses `generateName`.
    pub fn object(&self) -> &Value {
        &self.object
    }

    /// The stored object, in the same spelling as the new one; `None` for a create.
    pub fn current(&self) -> Option<&Value> {
        self.respelled.as_ref().or(self.base.stored())
    }

    /// Takes the normalised outcome of a mutation. It can change no more than the request itself could, and it is
    /// validated even if the control plane is the author.
    ///
    /// The built-in plugins run again, because an added container needs its token and its default resources too.
    /// Returns whether they changed the object.
    ///
    /// # Errors
    /// `Forbidden` if a built-in plugin refuses the object.
    pub fn replace(&mut self, context: &Context<'_>, mutated: Value) -> Result<bool, Status> {
        self.is_replaced = true;
        self.object = match self.base {
            Base::Absent { is_named_by_path } => {
                create::restrict(context, is_named_by_path, mutated)
            }
            Base::Stored { current, part } => update::restrict(context, part, current, mutated),
        };
        let before = self.object.clone();
        self.run_plugins(context)?;
        Ok(self.object != before)
    }

    /// Completes and validates the object. A new object gets its name here: commit the decision with
    /// [`Context::named`].
    ///
    /// # Errors
    /// `AlreadyExists` if a new object's name is taken, and the errors of validation, of the kind's admission and of
    /// the built-in plugins.
    pub fn decide(self, context: &Context<'_>) -> Result<Decision, Status> {
        let (decision, late_refusal) = self.decide_for_validators(context)?;
        late_refusal.map_or(Ok(decision), Err)
    }

    /// As [`decide`](Self::decide), but returns the refusals that Kubernetes makes only when it stores an object
    /// beside the decision: the name is taken, or a new object has a `resourceVersion`. The refusal of a validating
    /// policy or webhook comes first. A decision with a refusal must not be committed.
    ///
    /// # Errors
    /// The other errors of [`decide`](Self::decide).
    pub fn decide_for_validators(
        mut self,
        context: &Context<'_>,
    ) -> Result<(Decision, Option<Status>), Status> {
        let (respelled, passes_plugins) = (self.respelled.take(), self.passes_plugins(context));
        let old = respelled.as_ref().or(self.base.stored());
        let (mut decision, late_refusal) = match self.base {
            Base::Absent { .. } => create::decide(context, self)?,
            Base::Stored { current, part } => {
                let decision = update::decide(context, part, current, respelled.as_ref(), self)?;
                (decision, None)
            }
        };
        if passes_plugins {
            let state = SnapshotState(context.snapshot);
            let write = context
                .named(metadata::name(&decision.object))
                .plugin_input(&state, old);
            let remarks = fairlead_plugins::validate(&write, &decision.object)?;
            decision.warnings.extend(remarks.warnings);
            decision.audit_annotations = remarks.audit_annotations;
            decision.is_subject_to_quota = true;
        }
        Ok((decision, late_refusal))
    }

    pub(crate) fn mutated_by_plugins(mut self, context: &Context<'_>) -> Result<Self, Status> {
        self.run_plugins(context)?;
        Ok(self)
    }

    fn run_plugins(&mut self, context: &Context<'_>) -> Result<(), Status> {
        if self.passes_plugins(context) {
            let state = SnapshotState(context.snapshot);
            let old = self.respelled.as_ref().or(self.base.stored());
            context.check_bulk(old, &self.object)?;
            let write = context.plugin_input(&state, old);
            fairlead_plugins::mutate(&write, &mut self.object)?;
        }
        Ok(())
    }

    /// Only a client's change to the object or its spec passes them, so a rule never blocks a status.
    fn passes_plugins(&self, context: &Context<'_>) -> bool {
        match self.base {
            Base::Absent { .. } => true,
            Base::Stored {
                part: Part::Section(_),
                ..
            } => true,
            Base::Stored { part, .. } => {
                part == Part::Main && context.manager.subresource.is_empty()
            }
        }
    }
}
