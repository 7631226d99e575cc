use std::{borrow::Cow, sync::Arc};

use jiff::Timestamp;
use serde_json::Value;

use super::Resource;

type Render = dyn Fn(&Value, Timestamp) -> Value + Send + Sync;

/// A column of `kubectl get`.
#[derive(Clone)]
pub struct Column {
    /// The heading, in title case.
    pub name: Cow<'static, str>,
    /// `string`, `integer`, `boolean` or `date`.
    pub kind: &'static str,
    /// A hint for clients, such as `name` or `int64`; may be empty.
    pub format: &'static str,
    /// 0 is always shown; 1 only by `-o wide`.
    pub priority: u8,
    /// The help text.
    pub description: Cow<'static, str>,
    /// Computes the cell of one object.
    pub cell: Cell,
}

/// Computes a cell from an object and the current time.
#[derive(Clone)]
pub enum Cell {
    /// A plain function, which a constant can hold.
    Function(fn(&Value, Timestamp) -> Value),
    /// A closure with state, such as a parsed path.
    Closure(Arc<Render>),
}

impl Column {
    /// The columns of `stored`, for another version whose objects `to_stored` converts.
    pub fn of_stored(stored: &Resource, to_stored: fn(&mut Value)) -> Vec<Self> {
        let convert = |mut column: Self| {
            let cell = column.cell.clone();
            column.cell = Cell::Closure(Arc::new(move |object, now| {
                let mut object = object.clone();
                to_stored(&mut object);
                cell.render(&object, now)
            }));
            column
        };
        stored.columns.iter().cloned().map(convert).collect()
    }
}

impl Cell {
    /// The cell of one object.
    pub fn render(&self, object: &Value, now: Timestamp) -> Value {
        match self {
            Self::Function(render) => render(object, now),
            Self::Closure(render) => render(object, now),
        }
    }
}
