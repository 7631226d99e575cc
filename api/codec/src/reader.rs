//! The deserializer. Its generic functions are compiled for every type, so each calls only the one method of a visitor
//! that JSON can need, and leaves the rest to functions that are not generic.

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, Expected, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::{Number, Value};

use crate::{
    DecodeError,
    tokens::{self, Append, Token},
};

type Result<T> = std::result::Result<T, DecodeError>;

/// Stored objects have about one token for this many bytes.
const BYTES_PER_TOKEN: usize = 10;
/// A long text is one token, so a large object says little about their number.
const RESERVED_TOKENS_MAX: usize = 1024;

pub(crate) struct Reader<'a> {
    tokens: Vec<Token<'a>>,
    next: usize,
    /// The position of the value that was read last, and that an error is therefore about.
    current: usize,
    /// The position of the key that was asked for last.
    key: Option<usize>,
}

impl<'a> Reader<'a> {
    pub(crate) fn of_json(json: &'a [u8]) -> Result<Self> {
        let mut tokens = Vec::with_capacity(RESERVED_TOKENS_MAX.min(json.len() / BYTES_PER_TOKEN));
        let mut source = serde_json::Deserializer::from_slice(json);
        Append(&mut tokens).deserialize(&mut source)?;
        source.end()?;
        Ok(Self::new(tokens))
    }

    pub(crate) fn of_value(value: &'a Value) -> Self {
        let mut tokens = Vec::new();
        Append(&mut tokens)
            .deserialize(value)
            .expect("every JSON value has tokens");
        Self::new(tokens)
    }

    fn new(tokens: Vec<Token<'a>>) -> Self {
        Self {
            tokens,
            next: 0,
            current: 0,
            key: None,
        }
    }

    pub(crate) fn path(&self) -> String {
        tokens::path(&self.tokens, self.current)
    }

    /// The next token. It never moves past the end of a list or a map.
    fn take(&mut self) -> &Token<'a> {
        let position = self.next;
        if !self.is_at_end() {
            self.current = position;
            self.next += 1;
        }
        &self.tokens[position]
    }

    fn text(&mut self, expected: &dyn Expected) -> Result<&str> {
        match self.take() {
            Token::Text(text) => Ok(text),
            other => Err(Error::invalid_type(other.unexpected(), expected)),
        }
    }

    fn open_list(&mut self, expected: &dyn Expected) -> Result<()> {
        match self.take() {
            Token::List => Ok(()),
            other => Err(Error::invalid_type(other.unexpected(), expected)),
        }
    }

    fn open_map(&mut self, expected: &dyn Expected) -> Result<()> {
        match self.take() {
            Token::Map => Ok(()),
            other => Err(Error::invalid_type(other.unexpected(), expected)),
        }
    }

    /// Whether the open list or map has no more entries.
    fn is_at_end(&mut self) -> bool {
        let Token::End(start) = self.tokens[self.next] else {
            return false;
        };
        self.current = start;
        true
    }

    fn close(&mut self) -> Result<()> {
        if !self.is_at_end() {
            self.take();
            return Err(Error::custom("expected no more entries"));
        }
        self.next += 1;
        Ok(())
    }

    fn take_null(&mut self) -> bool {
        let is_null = matches!(self.tokens[self.next], Token::Null);
        if is_null {
            self.take();
        }
        is_null
    }

    /// Takes the next token if it is a key that spells a number.
    fn take_numeric_key(&mut self) -> Option<Number> {
        let number = match &self.tokens[self.next] {
            Token::Text(text) if self.key == Some(self.next) => text.parse().ok()?,
            _ => return None,
        };
        self.take();
        Some(number)
    }

    fn integer<'de, V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        match self.take_numeric_key() {
            Some(number) => Ok(number.deserialize_any(visitor)?),
            None => self.deserialize_any(visitor),
        }
    }

    fn skip(&mut self) {
        self.current = self.next;
        self.next = tokens::skip(&self.tokens, self.next);
    }

    /// Whether a variant is a map of its name to its content, which this opens. Otherwise it is only the name.
    fn open_variant(&mut self) -> bool {
        let is_map = matches!(self.tokens[self.next], Token::Map);
        if is_map {
            self.take();
        }
        is_map
    }
}

macro_rules! integers {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.integer(visitor)
        }
    )+};
}

impl<'de> Deserializer<'de> for &mut Reader<'_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.tokens[self.next] {
            Token::List => return self.deserialize_seq(visitor),
            Token::Map => return self.deserialize_map(visitor),
            _ => {}
        }
        match self.take() {
            Token::Null => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(*value),
            Token::Unsigned(value) => visitor.visit_u64(*value),
            Token::Signed(value) => visitor.visit_i64(*value),
            Token::Float(value) => visitor.visit_f64(*value),
            Token::Text(text) => visitor.visit_str(text),
            other => Err(Error::invalid_type(other.unexpected(), &visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let text = self.text(&visitor)?;
        visitor.visit_str(text)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let text = self.text(&visitor)?;
        visitor.visit_str(text)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.open_list(&visitor)?;
        let value = visitor.visit_seq(Entries(self))?;
        self.close()?;
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.open_map(&visitor)?;
        let value = visitor.visit_map(Entries(self))?;
        self.close()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        // Stored annotations and users' files may have `[]` for `{}`, or a list of the fields' values.
        if matches!(self.tokens[self.next], Token::List) {
            return self.deserialize_seq(visitor);
        }
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let has_content = self.open_variant();
        let value = visitor.visit_enum(Variant {
            reader: self,
            has_content,
        })?;
        if has_content {
            self.close()?;
        }
        Ok(value)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.skip();
        visitor.visit_unit()
    }

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
    }

    serde::forward_to_deserialize_any! {
        bool i128 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct
    }
}

/// Those of the open list or map. The methods without a seed have defaults, which cost two more functions for each type.
struct Entries<'r, 'a>(&'r mut Reader<'a>);

impl<'de> SeqAccess<'de> for Entries<'_, '_> {
    type Error = DecodeError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.0.is_at_end() {
            return Ok(None);
        }
        Ok(Some(seed.deserialize(&mut *self.0)?))
    }

    fn next_element<T: Deserialize<'de>>(&mut self) -> Result<Option<T>> {
        if self.0.is_at_end() {
            return Ok(None);
        }
        Ok(Some(T::deserialize(&mut *self.0)?))
    }
}

impl<'de> MapAccess<'de> for Entries<'_, '_> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.0.key = Some(self.0.next);
        self.next_element_seed(seed)
    }

    fn next_key<T: Deserialize<'de>>(&mut self) -> Result<Option<T>> {
        self.0.key = Some(self.0.next);
        self.next_element()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.0)
    }

    fn next_value<T: Deserialize<'de>>(&mut self) -> Result<T> {
        T::deserialize(&mut *self.0)
    }
}

struct Variant<'r, 'a> {
    reader: &'r mut Reader<'a>,
    has_content: bool,
}

impl<'r, 'a> Variant<'r, 'a> {
    fn content(self) -> Result<&'r mut Reader<'a>> {
        if !self.has_content {
            return Err(Error::custom("expected a map with this name as its key"));
        }
        Ok(self.reader)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, '_> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<()> {
        if self.has_content {
            return Deserialize::deserialize(self.reader);
        }
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.content()?.deserialize_struct("", fields, visitor)
    }
}
