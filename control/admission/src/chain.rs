//! The order of admission.

use std::sync::Arc;

use fairlead_access::Authorizer;
use fairlead_api::{catalog::Catalog, metadata, status::Status};
use fairlead_outbound::Outbound;
use fairlead_registry::{Charges, Context, Decision, Deletion, Draft, Registry, Subject};
use fairlead_store::{Snapshot, Store};
use futures::future::BoxFuture;
use serde_json::Value;

use crate::{
    Operation, Request, attributes::Attributes, cache, policy::Policies,
    reinvocation::Reinvocation, webhook::Webhooks,
};

/// The admission of one member. Clones share the compiled configurations.
#[derive(Clone)]
pub struct Chain(Arc<Steps>);

struct Steps {
    registry: Registry,
    /// It reads the roles only when an expression first asks.
    authorizer: Authorizer,
    outbound: Outbound,
    policies: Policies,
    webhooks: Webhooks,
}

impl Chain {
    /// A chain that calls webhooks through `outbound`. It also teaches the store to merge the charges of quotas.
    pub fn new(store: Store, registry: Registry, outbound: Outbound) -> Self {
        store.merge_with(Charges::merge);
        Self(Arc::new(Steps {
            registry,
            authorizer: Authorizer::new(store),
            outbound,
            policies: Policies::new(),
            webhooks: Webhooks::new(),
        }))
    }

    /// Admits a create or an update. Without a `request`, no webhook or policy is asked.
    ///
    /// # Errors
    /// The refusal of any step.
    pub async fn write(
        &self,
        context: &Context<'_>,
        request: Option<Request<'_>>,
        draft: Draft<'_>,
    ) -> Result<Decision, Status> {
        let mut decision =
            match request.filter(|_| is_configured(context.subject, context.snapshot)) {
                // The box keeps the state of webhook calls out of the future of every other write.
                Some(request) => Box::pin(self.write_configured(context, request, draft)).await,
                None => draft.decide(context),
            }?;
        if let Some(request) = request {
            for (key, value) in decision.audit_annotations.drain(..) {
                request.notes.annotate(key, value);
            }
        }
        Ok(decision)
    }

    /// Admits a deletion. Without a `request`, no webhook or policy is asked.
    ///
    /// # Errors
    /// The refusal of any step.
    pub async fn delete(
        &self,
        context: &Context<'_>,
        request: Option<Request<'_>>,
        current: Value,
        deletion: &Deletion,
    ) -> Result<Decision, Status> {
        let Some(request) = request.filter(|_| is_configured(context.subject, context.snapshot))
        else {
            return fairlead_registry::delete(context, current, deletion);
        };
        let decision = fairlead_registry::delete(context, current.clone(), deletion)?;
        let catalog = self.catalog();
        let attributes = Attributes {
            operation: Operation::Delete,
            subject: context.subject,
            request,
            old: &current,
            deletion: Some(deletion),
            snapshot: context.snapshot,
            catalog: &catalog,
            authorizer: &self.0.authorizer,
            outbound: &self.0.outbound,
        };
        Box::pin(self.mutate_and_validate(&attributes, Value::Null)).await?;
        Ok(decision)
    }

    /// Admits the body of a subresource that is not stored, such as an Eviction or the options of `exec`, and
    /// returns it with its mutations.
    ///
    /// # Errors
    /// The refusal of any step.
    pub async fn body(
        &self,
        operation: Operation,
        subject: Subject<'_>,
        request: Request<'_>,
        snapshot: &Snapshot,
        mut body: Value,
    ) -> Result<Value, Status> {
        if !is_configured(subject, snapshot) {
            return Ok(body);
        }
        let catalog = self.catalog();
        let attributes = Attributes {
            operation,
            subject,
            request,
            old: &Value::Null,
            deletion: None,
            snapshot,
            catalog: &catalog,
            authorizer: &self.0.authorizer,
            outbound: &self.0.outbound,
        };
        attributes.set_body_kind(&mut body);
        Box::pin(self.mutate_and_validate(&attributes, body)).await
    }

    async fn write_configured(
        &self,
        context: &Context<'_>,
        request: Request<'_>,
        mut draft: Draft<'_>,
    ) -> Result<Decision, Status> {
        let show = |object: &Value| match request.projection {
            Some(projection) => projection.show(object),
            None => object.clone(),
        };
        let (catalog, old) = (self.catalog(), draft.current().map(show));
        let mut attributes = Attributes {
            operation: match old {
                Some(_) => Operation::Update,
                None => Operation::Create,
            },
            subject: context.subject,
            request,
            old: old.as_ref().unwrap_or(&Value::Null),
            deletion: None,
            snapshot: context.snapshot,
            catalog: &catalog,
            authorizer: &self.0.authorizer,
            outbound: &self.0.outbound,
        };

        let mut reinvocation = Reinvocation::default();
        loop {
            let (mut shown, changes) = (show(draft.object()), reinvocation.changes());
            self.mutate(&attributes, &mut shown, &mut reinvocation)
                .await?;
            if reinvocation.changes() != changes {
                let mutated = match request.projection {
                    Some(projection) => {
                        let mut object = draft.object().clone();
                        projection.take(&shown, &mut object);
                        object
                    }
                    None => shown,
                };
                if draft.replace(context, mutated)? {
                    reinvocation.record_change();
                }
            }
            if !reinvocation.next_round() {
                break;
            }
        }

        let (decision, late_refusal) = draft.decide_for_validators(context)?;
        attributes.subject.name = metadata::name(&decision.object);
        self.validate(&attributes, &show(&decision.object)).await?;
        late_refusal.map_or(Ok(decision), Err)
    }

    async fn mutate_and_validate(
        &self,
        attributes: &Attributes<'_>,
        mut object: Value,
    ) -> Result<Value, Status> {
        let mut reinvocation = Reinvocation::default();
        self.mutate(attributes, &mut object, &mut reinvocation)
            .await?;
        if reinvocation.next_round() {
            self.mutate(attributes, &mut object, &mut reinvocation)
                .await?;
        }
        self.validate(attributes, &object).await?;
        Ok(object)
    }

    /// One round of the configured mutators. Each records its call in `reinvocation`.
    fn mutate<'a>(
        &'a self,
        attributes: &'a Attributes<'_>,
        object: &'a mut Value,
        reinvocation: &'a mut Reinvocation,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let Steps {
                policies, webhooks, ..
            } = &*self.0;
            policies.mutate(attributes, object, reinvocation).await?;
            webhooks.mutate(attributes, object, reinvocation).await
        })
    }

    /// The configured validators.
    fn validate<'a>(
        &'a self,
        attributes: &'a Attributes<'_>,
        object: &'a Value,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            self.0.policies.validate(attributes, object).await?;
            self.0.webhooks.validate(attributes, object).await
        })
    }

    fn catalog(&self) -> Arc<Catalog> {
        self.0.registry.catalog()
    }
}

/// Whether a webhook or a policy may apply. Their own objects are exempt, so a broken one can always be fixed.
fn is_configured(subject: Subject<'_>, snapshot: &Snapshot) -> bool {
    subject.resource.group != cache::GROUP && cache::is_anything_configured(snapshot)
}
