//! ResourceQuota: counts what the objects of a namespace use, and refuses a write that would exceed a limit.
//!
//! A write and the quotas that it charges are one transaction, on condition that the quotas are unchanged. Usage is
//! released later, by a controller that calls [`status`].

mod claimed;
mod scope;
mod tally;
mod usage;

use fairlead_api::{
    Revision, metadata,
    quantity::Quantity,
    state::{State, Stored},
    status::Status,
    tenancy::TrustLevel,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use self::claimed::Claims;
pub use self::tally::{History, Tallies, Visitor};
use crate::{
    Write,
    amounts::{self, Amounts},
    write::{Kind, decode},
};

/// A ResourceQuota whose usage includes a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charge {
    /// The quota with its new status, without `managedFields`.
    pub quota: Value,
    /// The revision that the quota must still have when the write is committed.
    pub revision: Revision,
    /// Whether the usage is that of the stored status plus the writes', and no new count. Only then may it be
    /// [merged](merge).
    pub is_additive: bool,
}

/// Returns the quotas that a write takes more of.
///
/// # Errors
/// `Forbidden` if the write would exceed a quota, or if a pod omits a request or a limit that a quota counts.
pub fn charge(
    write: &Write<'_>,
    object: &Value,
    tallies: &Tallies,
    history: &dyn History,
) -> Result<Vec<Charge>, Status> {
    let Some(namespace) = write.namespace else {
        return Ok(Vec::new());
    };
    if write.old.is_some() && !usage::depends_on_content(write.kind()) {
        return Ok(Vec::new());
    }
    let mut charges = Vec::new();
    for stored in write.state.objects("", "resourcequotas", Some(namespace)) {
        let Some(mut quota) = decode(stored) else {
            continue;
        };
        let exact_total = || tallies.total(write, history, &quota);
        let used = charge_one(write, object, &quota, Some(&exact_total))
            .map_err(|why| write.forbidden(object, &why))?;
        if let Some((used, is_additive)) = used {
            quota["status"] = to_status(&quota, &used);
            charges.push(Charge {
                quota,
                revision: stored.revision,
                is_additive,
            });
        }
    }
    Ok(charges)
}

/// As [`charge`], for a write that shares its transaction with others, whose charges are `earlier`. Returns the
/// charges of all. `None` if the quotas' statuses do not admit the write: it must then be decided after the others,
/// because a count of the objects would miss them.
pub fn charge_after(write: &Write<'_>, object: &Value, earlier: &[Charge]) -> Option<Vec<Charge>> {
    let mut charges = Vec::new();
    let mut unchanged = 0;
    for stored in write
        .state
        .objects("", "resourcequotas", Some(write.namespace?))
    {
        let revision = stored.revision;
        let known = earlier.iter().find(|charge| charge.revision == revision);
        unchanged += usize::from(known.is_some());
        let mut quota = match known {
            Some(charge) => charge.quota.clone(),
            None => decode(stored)?,
        };
        let used = charge_one(write, object, &quota, None).ok()?;
        if let Some((used, _)) = &used {
            quota["status"] = to_status(&quota, used);
        }
        if used.is_some() || known.is_some() {
            charges.push(Charge {
                quota,
                revision,
                is_additive: known.is_none_or(|charge| charge.is_additive),
            });
        }
    }
    (unchanged == earlier.len()).then_some(charges)
}

/// Repeats an additive charge, which turned `base` into `charged`, on the quota as it is now. `None` if its limits
/// have changed, or if its status does not admit the charge: the write must then be decided again.
pub fn merge(base: &Value, charged: &Value, mut current: Value) -> Option<Value> {
    let is_same = |path: &&str| base.pointer(path) == current.pointer(path);
    if !["/metadata/uid", "/spec", "/status/hard"]
        .iter()
        .all(is_same)
    {
        return None;
    }
    let used_of = |quota: &Value| amounts::read(&quota["status"]["used"]);
    let (mut added, mut used) = (used_of(charged), used_of(&current));
    amounts::subtract(&mut added, &used_of(base));
    added.retain(|_, amount| *amount > Quantity::ZERO);
    let hard = amounts::read(&current["spec"]["hard"]);
    for (resource, amount) in &added {
        if *used.get(resource)? + *amount > amounts::of(&hard, resource) {
            return None;
        }
    }
    amounts::add(&mut used, &added);
    current["status"] = to_status(&current, &used);
    Some(current)
}

/// The `status` of a quota, counted from the objects in its namespace.
pub fn status(state: &dyn State, quota: &Value, now: Timestamp) -> Value {
    to_status(quota, &count(state, quota, now))
}

/// Whether an update of an object of this resource can change its usage.
pub fn depends_on_content(group: &str, plural: &str) -> bool {
    usage::depends_on_content((group, plural))
}

/// Whether a change of a DeviceClass can change the usage of a resource in `spec.hard`.
pub fn depends_on_classes(resource: &str) -> bool {
    claimed::is_shared(resource)
}

/// A tenant's pod must have each limit that its quota counts. A stored pod may go on lacking one.
fn require_limits(write: &Write<'_>, pod: &Value, hard: &Amounts) -> Result<(), String> {
    let mut escaped = usage::escaped_limits(pod, hard);
    if let Some(old) = write.old.filter(|_| !escaped.is_empty()) {
        let before = usage::escaped_limits(old, hard);
        escaped.retain(|name| !before.contains(name));
    }
    if escaped.is_empty() || write.trust_level() != TrustLevel::Tenant {
        return Ok(());
    }
    Err(format!(
        "in a tenant's namespace, every container must have a limit above 0 for {}",
        escaped.join(", ")
    ))
}

/// The usage after the write, and whether the status alone gave it; `None` if the write takes nothing of this quota.
/// Without `exact_total`, no objects are counted.
fn charge_one(
    write: &Write<'_>,
    object: &Value,
    quota: &Value,
    exact_total: Option<&dyn Fn() -> Amounts>,
) -> Result<Option<(Amounts, bool)>, String> {
    let (kind, name) = (write.kind(), metadata::name(quota));
    if !scope::matches(quota, kind, object) {
        return Ok(None);
    }
    let hard = amounts::read(&quota["spec"]["hard"]);
    let claims = (kind == usage::DEVICE_CLAIMS && hard.keys().any(|it| claimed::is_shared(it)))
        .then(|| Claims::read(write.state, write.namespace, write.now));
    let usage_by = |object: &Value| {
        let mut used = usage::of(kind, object, write.now);
        used.retain(|resource, _| usage::kind_of(resource) == Some(kind));
        used.extend(claims.iter().flat_map(|claims| claims.usage(object)));
        used
    };
    let before = match write.old.filter(|old| scope::matches(quota, kind, old)) {
        Some(old) => usage_by(old),
        None => {
            usage::require_stated(kind, object, &hard)
                .map_err(|why| format!("failed quota: {name}: {why}"))?;
            Amounts::new()
        }
    };
    if kind == usage::PODS {
        require_limits(write, object, &hard)
            .map_err(|why| format!("failed quota: {name}: {why}"))?;
    }
    let mut requested = usage_by(object);
    requested.retain(|resource, amount| {
        *amount = *amount - amounts::of(&before, resource);
        *amount > Quantity::ZERO && hard.contains_key(resource)
    });
    if requested.is_empty() {
        return Ok(None);
    }
    let exceeded = |used: &Amounts| -> Vec<&String> {
        let over = requested.iter().filter(|(resource, amount)| {
            amounts::of(used, resource) + **amount > amounts::of(&hard, resource)
        });
        over.map(|(resource, _)| resource).collect()
    };
    // The status lags behind a new limit and behind deletions. Neither lag may decide about the write.
    let mut used = amounts::read(&quota["status"]["used"]);
    let is_counted =
        |resource: &String| used.contains_key(resource) || usage::kind_of(resource).is_none();
    let is_current = amounts::read(&quota["status"]["hard"]) == hard && hard.keys().all(is_counted);
    let is_additive = is_current && exceeded(&used).is_empty();
    match (is_current, exact_total) {
        (false, None) => return Err(format!("status unknown for quota: {name}")),
        (false, Some(_)) => used = count(write.state, quota, write.now),
        (true, Some(_)) if !is_additive && claims.is_some() => {
            used = count(write.state, quota, write.now);
        }
        (true, Some(total)) if !is_additive => {
            let mut exact = limited(&hard, kind, &total());
            add_claimed(&mut exact, write.state, quota, write.now);
            used.extend(exact);
        }
        (true, _) => {}
    }
    let over = exceeded(&used);
    if !over.is_empty() {
        let [requested, used, limited] = [&requested, &used, &hard].map(|list| {
            let pairs = over
                .iter()
                .map(|resource| format!("{resource}={}", amounts::of(list, resource)));
            pairs.collect::<Vec<_>>().join(",")
        });
        return Err(format!(
            "exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"
        ));
    }
    amounts::add(&mut used, &requested);
    Ok(Some((used, is_additive)))
}

/// The usage of each limited resource that some kind of object can use.
fn count(state: &dyn State, quota: &Value, now: Timestamp) -> Amounts {
    let hard = amounts::read(&quota["spec"]["hard"]);
    let mut kinds: Vec<Kind<'_>> = hard
        .keys()
        .filter_map(|name| usage::kind_of(name))
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    let mut used = Amounts::new();
    for kind in kinds {
        used.extend(limited(&hard, kind, &total(state, quota, kind, now)));
    }
    add_claimed(&mut used, state, quota, now);
    used
}

/// Adds the claims' part to those resources in `used` that pods share with them.
fn add_claimed(used: &mut Amounts, state: &dyn State, quota: &Value, now: Timestamp) {
    if used.keys().any(|resource| claimed::is_shared(resource))
        && scope::matches(quota, usage::DEVICE_CLAIMS, &Value::Null)
    {
        let mut more = Claims::read(state, metadata::text(quota, "namespace"), now).total();
        more.retain(|resource, _| used.contains_key(resource));
        amounts::add(used, &more);
    }
}

/// The part of a kind's total usage that a quota limits.
fn limited(hard: &Amounts, kind: Kind<'_>, total: &Amounts) -> Amounts {
    let names = hard
        .keys()
        .filter(|name| usage::kind_of(name) == Some(kind));
    names
        .map(|name| (name.clone(), amounts::of(total, name)))
        .collect()
}

/// The usage of all objects of a kind that are in a quota's namespace and scopes.
fn total(state: &dyn State, quota: &Value, kind: Kind<'_>, now: Timestamp) -> Amounts {
    let objects = state.objects(kind.0, kind.1, metadata::text(quota, "namespace"));
    let mut total = Amounts::new();
    if usage::depends_on_content(kind) {
        for stored in objects {
            amounts::add(&mut total, &usage_of(stored, quota, kind, now));
        }
    } else if scope::matches(quota, kind, &Value::Null) {
        total = usage::of_objects(kind, objects.count());
    }
    total
}

/// The usage of one object; nothing if it is outside a quota's scopes.
fn usage_of(stored: Stored<'_>, quota: &Value, kind: Kind<'_>, now: Timestamp) -> Amounts {
    let object = if usage::depends_on_content(kind) {
        decode(stored)
    } else {
        Some(Value::Null)
    };
    let object = object.filter(|object| scope::matches(quota, kind, object));
    object.map_or_else(Amounts::new, |object| usage::of(kind, &object, now))
}

fn to_status(quota: &Value, used: &Amounts) -> Value {
    let mut status = json!({});
    for (key, list) in [
        ("hard", &amounts::read(&quota["spec"]["hard"])),
        ("used", used),
    ] {
        if !list.is_empty() {
            status[key] = amounts::to_json(list);
        }
    }
    status
}

#[cfg(test)]
mod tests;
