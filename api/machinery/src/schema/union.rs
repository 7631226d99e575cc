//! Types that are a struct in protobuf and one of that struct's fields in JSON. The `items` of a schema, for
//! example, are either a schema or a list of schemas.

use serde_json::{Map, Value};

use super::{Field, Shape, Type};

impl Type {
    /// Whether JSON holds the value of one field in place of the struct.
    pub fn is_union(&self) -> bool {
        self.name.starts_with("apiextensions.v1.JSONSchemaPropsOr")
    }

    /// The field of a union that a JSON value stands for.
    pub fn variant(&self, value: &Value) -> Option<&Field> {
        let fits = |field: &&Field| match field.shape {
            Shape::Struct(_) | Shape::Map(_) => value.is_object(),
            Shape::List(_) => value.is_array(),
            Shape::Scalar(_) => value.is_boolean(),
        };
        self.is_union().then(|| self.fields.iter().find(fits))?
    }

    /// The JSON form of a struct with these members.
    pub fn to_json(&self, mut members: Map<String, Value>) -> Value {
        if !self.is_union() {
            return Value::Object(members);
        }
        let mut fields = self.fields.iter().rev();
        let chosen = fields.find_map(|field| members.remove(field.name?));
        chosen.unwrap_or_default()
    }
}
