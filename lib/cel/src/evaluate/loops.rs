//! The macros that visit a list or a map.

use super::{Session, Verdict};
use crate::{
    budget::Meter,
    error::{EvalError, Outcome, failure},
    library::lists,
    node::{Fold, Loop},
    value::{Entries, List, Value},
};

/// What one round costs beside its body.
const ROUND_UNITS: usize = 2;

/// The pairs that a macro visits. A list is read as the macro goes, since it may stop early.
enum Range<'a> {
    List(List<'a>),
    Map(Vec<(Value<'a>, Value<'a>)>),
}

/// One pair of a range, and the body's value for it.
struct Round<'a> {
    key: Value<'a>,
    /// What a macro with one variable binds.
    item: Value<'a>,
    value: Value<'a>,
}

impl Range<'_> {
    fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Map(entries) => entries.len(),
        }
    }
}

impl<'a> Session<'a> {
    pub(super) fn run_loop(
        &mut self,
        meter: &mut Meter<'_>,
        visit: &'a Loop,
    ) -> Outcome<Value<'a>> {
        let range = match self.value(meter, &visit.range)? {
            Value::List(list) => Range::List(list),
            Value::Map(map) => Range::Map(map.entries(meter)?),
            other => return Err(not_iterable(&other)),
        };
        if let Fold::All | Fold::Exists = visit.fold {
            return self.quantify(meter, visit, &range);
        }
        let mut rounds = Vec::new();
        for index in 0..range.len() {
            rounds.extend(self.round(meter, visit, &range, index)?);
        }
        fold(meter, visit.fold, rounds)
    }

    fn quantify(
        &mut self,
        meter: &mut Meter<'_>,
        visit: &'a Loop,
        range: &Range<'a>,
    ) -> Outcome<Value<'a>> {
        let decisive = visit.fold == Fold::Exists;
        let mut verdict = Verdict::new(decisive);
        for index in 0..range.len() {
            if let Some(round) = self.round(meter, visit, range, index).transpose()
                && verdict.is_decided_by(round.map(|round| round.value))?
            {
                return Ok(Value::Bool(decisive));
            }
        }
        verdict.undecided()
    }

    /// Evaluates the body for one pair, unless the filter rejects it.
    fn round(
        &mut self,
        meter: &mut Meter<'_>,
        visit: &'a Loop,
        range: &Range<'a>,
        index: usize,
    ) -> Outcome<Option<Round<'a>>> {
        meter.charge(ROUND_UNITS)?;
        let (key, member) = match range {
            Range::List(list) => (Value::count(index), list.get(meter, index)?),
            Range::Map(entries) => entries[index].clone(),
        };
        let item = match range {
            Range::List(_) => member.clone(),
            Range::Map(_) => key.clone(),
        };
        let outer = self.locals.len();
        if visit.pairs {
            self.locals.extend([key.clone(), member]);
        } else {
            self.locals.push(item.clone());
        }
        let value = self.body(meter, visit);
        self.locals.truncate(outer);
        Ok(value?.map(|value| Round { key, item, value }))
    }

    fn body(&mut self, meter: &mut Meter<'_>, visit: &'a Loop) -> Outcome<Option<Value<'a>>> {
        if let Some(filter) = &visit.filter
            && !self.value(meter, filter)?.as_bool()?
        {
            return Ok(None);
        }
        self.value(meter, &visit.body).map(Some)
    }
}

fn fold<'a>(meter: &mut Meter<'_>, fold: Fold, rounds: Vec<Round<'a>>) -> Outcome<Value<'a>> {
    let rounds = rounds.into_iter();
    match fold {
        Fold::List => List::build(rounds.map(|round| round.value).collect()),
        Fold::Sort => lists::sort_by_keys(meter, rounds.map(|r| (r.value, r.item)).collect()),
        Fold::Map | Fold::MapEntries => {
            let mut map = Entries::default();
            for round in rounds {
                let entries = match (fold, round.value) {
                    (Fold::Map, value) => vec![(round.key, value)],
                    (_, Value::Map(entries)) => entries.entries(meter)?,
                    _ => return Err(EvalError::NoSuchOverload),
                };
                for (key, value) in entries {
                    if !map.insert(meter, key.clone(), value)? {
                        let key = key.describe();
                        return Err(failure(format!("insert failed: key {key} already exists")));
                    }
                }
            }
            map.build()
        }
        Fold::All | Fold::Exists | Fold::ExistsOne | Fold::Filter => {
            let mut kept = Vec::new();
            for round in rounds {
                if round.value.as_bool()? {
                    kept.push(round.item);
                }
            }
            match fold {
                Fold::Filter => List::build(kept),
                _ => Ok(Value::Bool(kept.len() == 1)),
            }
        }
    }
}

fn not_iterable(value: &Value<'_>) -> EvalError {
    failure(format!(
        "got '{}', expected iterable type",
        value.type_name()
    ))
}
