//! From JSON values to Kubernetes' protobuf, by the table of types. [`decode`](crate::decode) is the inverse.
//!
//! Source: `k8s.io/apimachinery/pkg/runtime/serializer/protobuf`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::Value;

use crate::decode::PROTOBUF_MAGIC;
use crate::schema::{Scalar, Shape, Type, protobuf_type_of, type_named};

/// Encodes an object, a list of objects or a `Status` in the envelope of `application/vnd.kubernetes.protobuf`.
/// Returns `None` if its kind has no protobuf form, or a field does not have the type that the table gives it.
pub fn protobuf(object: &Value) -> Option<Vec<u8>> {
    let (api_version, kind) = (object["apiVersion"].as_str()?, object["kind"].as_str()?);
    let content = match protobuf_type_of(api_version, kind) {
        Some(fields) => Message::of(fields, object)?,
        None => {
            let item = protobuf_type_of(api_version, kind.strip_suffix("List")?)?;
            Message::of_list(item, object)?
        }
    };
    let mut type_meta = Message::default();
    type_meta.bytes(1, api_version).bytes(2, kind);
    let mut envelope = Message(PROTOBUF_MAGIC.to_vec());
    envelope.bytes(1, type_meta.0).bytes(2, content.0);
    Some(envelope.0)
}

/// Encodes `{"type": …, "object": …}` as one frame of a protobuf watch: a length of four bytes, then a `WatchEvent`.
pub fn protobuf_event(event: &Value) -> Option<Vec<u8>> {
    let mut object = Message::default();
    object.bytes(1, protobuf(&event["object"])?);
    let mut message = Message::default();
    message.bytes(1, event["type"].as_str()?).bytes(2, object.0);
    let length = u32::try_from(message.0.len()).ok()?;
    Some([&length.to_be_bytes()[..], &message.0].concat())
}

/// The fields of one message, as they are on the wire.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn of(kind: &Type, object: &Value) -> Option<Self> {
        let mut message = Self::default();
        if let Some(chosen) = kind.variant(object) {
            // A union's flag says whether it allows values at all, and one that holds a schema does.
            if let Some(flag) = kind
                .variant(&true.into())
                .filter(|flag| flag.tag != chosen.tag)
            {
                message.integer(flag.tag, 1);
            }
            message.field(chosen.tag, &chosen.shape, object)?;
            return Some(message);
        }
        for field in kind.fields.iter().filter(|field| field.tag != 0) {
            let value = field.name.map_or(object, |name| &object[name]);
            if !value.is_null() {
                message.field(field.tag, &field.shape, value)?;
            }
        }
        Some(message)
    }

    /// All list kinds have the same two fields, so the table does not hold them.
    fn of_list(item: &Type, list: &Value) -> Option<Self> {
        let mut message = Self::default();
        message.single(1, &Shape::Struct("meta.v1.ListMeta"), &list["metadata"])?;
        for object in list["items"].as_array()? {
            message.bytes(2, Self::of(item, object)?.0);
        }
        Some(message)
    }

    fn field(&mut self, tag: u32, shape: &Shape, value: &Value) -> Option<()> {
        match shape {
            Shape::List(inner) => {
                for item in value.as_array()? {
                    self.single(tag, inner, item)?;
                }
            }
            Shape::Map(inner) => {
                for (key, member) in value.as_object()? {
                    let mut entry = Self::default();
                    entry.bytes(1, key).single(2, inner, member)?;
                    self.bytes(tag, entry.0);
                }
            }
            Shape::Scalar(_) | Shape::Struct(_) => self.single(tag, shape, value)?,
        }
        Some(())
    }

    /// Writes a value under one occurrence of its tag.
    fn single(&mut self, tag: u32, shape: &Shape, value: &Value) -> Option<()> {
        let inner = match shape {
            Shape::Scalar(scalar) => return self.scalar(tag, *scalar, value),
            Shape::Struct(name) => Self::of(type_named(name)?, value)?,
            // A list in a map, such as a user's `extra`, is a message whose field 1 repeats.
            Shape::List(_) | Shape::Map(_) => {
                let mut wrapper = Self::default();
                wrapper.field(1, shape, value)?;
                wrapper
            }
        };
        self.bytes(tag, inner.0);
        Some(())
    }

    fn scalar(&mut self, tag: u32, scalar: Scalar, value: &Value) -> Option<()> {
        let mut wrapper = Self::default();
        match scalar {
            Scalar::String => self.bytes(tag, value.as_str()?),
            Scalar::Bytes => self.bytes(tag, STANDARD.decode(value.as_str()?).ok()?),
            Scalar::Bool => self.integer(tag, value.as_bool()?.into()),
            Scalar::Int32 | Scalar::Int64 => self.integer(tag, value.as_i64()?),
            Scalar::Float64 => self.double(tag, value.as_f64()?),
            // Go's zero time, which a map can hold.
            Scalar::Time | Scalar::MicroTime if value.is_null() => self.bytes(tag, []),
            Scalar::Time | Scalar::MicroTime => {
                let time: jiff::Timestamp = value.as_str()?.parse().ok()?;
                wrapper.integer(1, time.as_second());
                wrapper.integer(2, time.subsec_nanosecond().into());
                self.bytes(tag, wrapper.0)
            }
            Scalar::Quantity => {
                match value {
                    Value::String(text) => wrapper.bytes(1, text),
                    number => wrapper.bytes(1, number.as_number()?.to_string()),
                };
                self.bytes(tag, wrapper.0)
            }
            Scalar::IntOrString => {
                match value {
                    Value::String(text) => wrapper.integer(1, 1).bytes(3, text),
                    number => wrapper.integer(1, 0).integer(2, number.as_i64()?),
                };
                self.bytes(tag, wrapper.0)
            }
            Scalar::Raw => {
                wrapper.bytes(1, value.to_string());
                self.bytes(tag, wrapper.0)
            }
        };
        Some(())
    }

    fn bytes(&mut self, tag: u32, bytes: impl AsRef<[u8]>) -> &mut Self {
        let bytes = bytes.as_ref();
        encode_key(tag, WireType::LengthDelimited, &mut self.0);
        encode_varint(bytes.len() as u64, &mut self.0);
        self.0.extend_from_slice(bytes);
        self
    }

    /// Negative numbers of every width are 64-bit two's complement.
    fn integer(&mut self, tag: u32, number: i64) -> &mut Self {
        encode_key(tag, WireType::Varint, &mut self.0);
        encode_varint(number.cast_unsigned(), &mut self.0);
        self
    }

    fn double(&mut self, tag: u32, number: f64) -> &mut Self {
        encode_key(tag, WireType::SixtyFourBit, &mut self.0);
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }
}

#[cfg(test)]
mod tests;
