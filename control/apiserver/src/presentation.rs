//! The forms in which a client can ask for objects: whole, as a Table, or only their metadata.

use std::borrow::Cow;

use fairlead_api::{
    resource::Resource,
    schema::{Served, as_served},
    status::Status,
    table::{self, IncludeObject},
};
use fairlead_store::Entry;
use http::{StatusCode, header};
use serde_json::{Value, json};

use crate::{
    accept::{self, Form},
    request::Request,
    response::{Response, decode, json_value, whole},
};

/// A stored object of `resource` in the form that clients get.
pub(crate) fn served<'a>(resource: &Resource, entry: &'a Entry) -> Served<'a> {
    Served::stored(
        resource.served_type(),
        &entry.value,
        &entry.index,
        entry.revision,
    )
}

/// How the client wants to see objects.
#[derive(Clone, Copy)]
pub(crate) struct Presentation {
    pub(crate) form: Form,
    include: IncludeObject,
    meta_version: &'static str,
}

impl Presentation {
    /// Reads `Accept` and `includeObject`.
    pub(crate) fn of(request: &Request) -> Result<Self, Status> {
        let preferred = accept::preferred(request.header(header::ACCEPT))?;
        Ok(Self {
            form: preferred.form,
            include: IncludeObject::parse(request.query.get("includeObject"))?,
            meta_version: preferred.meta_version,
        })
    }

    /// One object, from its stored bytes.
    pub(crate) fn stored(
        self,
        code: StatusCode,
        resource: &Resource,
        entry: &Entry,
    ) -> Result<Response, Status> {
        let bytes = match served(resource, entry).to_bytes() {
            Cow::Borrowed(_) => entry.value.clone(),
            Cow::Owned(changed) => changed.into(),
        };
        Ok(match self.form {
            Form::Object => whole(code, "application/json", bytes),
            Form::Table | Form::Metadata => self.respond(code, resource, decode(&bytes)?),
        })
    }

    /// One object that the store does not hold.
    pub(crate) fn object(self, code: StatusCode, resource: &Resource, object: Value) -> Response {
        self.respond(code, resource, as_served(resource.served_type(), object))
    }

    fn respond(self, code: StatusCode, resource: &Resource, object: Value) -> Response {
        let value = match self.form {
            Form::Object => object,
            Form::Metadata => self.partial(object),
            Form::Table => self.row(resource, &object, true),
        };
        json_value(code, &value)
    }

    /// A Table of one object.
    pub(crate) fn row(self, resource: &Resource, object: &Value, with_columns: bool) -> Value {
        let now = jiff::Timestamp::now();
        self.versioned(table::render_event(
            resource,
            object,
            now,
            self.include,
            with_columns,
        ))
    }

    /// A Table or a PartialObjectMetadataList of stored objects, with this `metadata`. It decodes one object at a
    /// time, because they can be fifty times as large as their JSON.
    pub(crate) fn list<'a>(
        self,
        resource: &Resource,
        items: impl Iterator<Item = Served<'a>>,
        metadata: Value,
    ) -> Result<Vec<u8>, Status> {
        let (now, is_table) = (jiff::Timestamp::now(), self.form == Form::Table);
        let empty = if is_table {
            self.versioned(table::render(resource, &[], now, self.include, metadata))
        } else {
            json!({
                "kind": "PartialObjectMetadataList",
                "apiVersion": self.meta_version,
                "metadata": metadata,
                "items": [],
            })
        };
        // The list of rows or items is the last member.
        let mut body = empty.to_string().into_bytes();
        let end = body.split_off(body.len() - "]}".len());
        for (index, item) in items.enumerate() {
            let object = decode(&item.to_bytes())?;
            let shown = if is_table {
                let mut row = table::row(resource, &object, now, self.include);
                if self.include == IncludeObject::Metadata {
                    row["object"]["apiVersion"] = self.meta_version.into();
                }
                row
            } else {
                self.partial(object)
            };
            if index > 0 {
                body.push(b',');
            }
            body.extend(shown.to_string().into_bytes());
        }
        body.extend(end);
        Ok(body)
    }

    /// The metadata of an object, as PartialObjectMetadata.
    pub(crate) fn partial(self, mut object: Value) -> Value {
        json!({
            "kind": "PartialObjectMetadata",
            "apiVersion": self.meta_version,
            "metadata": object.get_mut("metadata").map(Value::take),
        })
    }

    fn versioned(self, mut table: Value) -> Value {
        if self.meta_version != accept::META_V1 {
            table["apiVersion"] = self.meta_version.into();
            if self.include == IncludeObject::Metadata {
                for row in fairlead_api::json::items(&mut table, "rows") {
                    row["object"]["apiVersion"] = self.meta_version.into();
                }
            }
        }
        table
    }
}
