//! Names the fields of our own kinds through their Rust types, so the compiler refuses a field that does not exist.

use std::{marker::PhantomData, ops::Deref};

use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde_json::Value;

/// A field of a [`Typed`] variable: `at!(spec.bfd.multiplier)`. It looks through every `Option`.
#[macro_export]
macro_rules! at {
    ($parent:ident $(. $field:ident)+) => {{
        #[allow(unused_imports, reason = "a path of only options does not need it")]
        use $crate::field::NoOption as _;
        $parent $(.field(stringify!($field), |it| &it.$field).without_option())+
    }};
}

/// An array with the locations of several fields, whose types may differ: `each!(spec: ca, webhook.url)`.
#[macro_export]
macro_rules! each {
    ($parent:ident: $($($field:ident).+),+) => {
        [$($crate::field::at!($parent $(. $field)+).location),+]
    };
}

/// A field's path in JSON: `path_of!(BGPPeer.spec.local_asn)` is `spec.localASN`.
#[macro_export]
macro_rules! path_of {
    ($root:ident $(. $field:ident)+) => {{
        let root = $crate::field::Typed::<String, $root>::new(String::new());
        $crate::field::at!(root $(. $field)+).location
    }};
}
pub use {at, each, path_of};

/// A position within an object.
pub trait Location {
    /// The position of the member with this name in JSON.
    fn member(&self, name: &str) -> Self;
}

/// A position that knows the value there.
pub trait Within<'a>: Location + Sized {
    /// The position of a whole object.
    fn root(object: &'a Value) -> Self;

    /// The value; null if it is absent.
    fn value(&self) -> &'a Value;

    /// The positions of a list's items.
    fn items(&self) -> Vec<Self>;
}

/// A path such as `spec.bfd`.
impl Location for String {
    fn member(&self, name: &str) -> Self {
        let dot = if self.is_empty() { "" } else { "." };
        format!("{self}{dot}{name}")
    }
}

/// A location that holds a `T`, or nothing.
pub struct Typed<P, T> {
    /// Where it is.
    pub location: P,
    holds: PhantomData<T>,
}

impl<P, T> Typed<P, T> {
    /// Says that `location` holds a `T`.
    pub fn new(location: P) -> Self {
        let holds = PhantomData;
        Self { location, holds }
    }
}

impl<P: Location, T: DeserializeOwned> Typed<P, T> {
    /// For [`at!`]. The function is never called: it proves that `T` has the field, and gives the field's type.
    pub fn field<F>(&self, rust_name: &str, _: fn(&T) -> &F) -> Typed<P, F> {
        let mut names = JsonNames(&[]);
        T::deserialize(&mut names).ok();
        Typed::new(self.location.member(names.of(rust_name)))
    }
}

impl<'a, P: Within<'a>, T: DeserializeOwned> Typed<P, T> {
    /// A whole object.
    pub fn root(object: &'a Value) -> Self {
        Self::new(P::root(object))
    }

    /// An object's `spec`.
    pub fn spec(object: &'a Value) -> Self {
        Self::new(P::root(object).member("spec"))
    }

    /// The value, unless it is absent. Decoding has refused a value of another type.
    pub fn read(&self) -> Option<T> {
        fairlead_codec::from_value(self.location.value()).ok()
    }
}

impl<'a, P: Within<'a>, T> Typed<P, Vec<T>> {
    /// The list's items.
    pub fn items(&self) -> Vec<Typed<P, T>> {
        self.location.items().into_iter().map(Typed::new).collect()
    }
}

impl<P, T> Typed<P, Option<T>> {
    /// For [`at!`]: the same location, with the type inside the option.
    pub fn without_option(self) -> Typed<P, T> {
        Typed::new(self.location)
    }
}

/// Gives all other types that method too. Rust prefers the inherent method if both apply.
pub trait NoOption: Sized {
    /// The same location.
    fn without_option(self) -> Self {
        self
    }
}

impl<P, T> NoOption for Typed<P, T> {}

impl<P, T> Deref for Typed<P, T> {
    type Target = P;

    fn deref(&self) -> &P {
        &self.location
    }
}

/// A deserializer that reads nothing, and only notes the names of the fields that a struct asks it for.
struct JsonNames(&'static [&'static str]);

impl JsonNames {
    fn of(&self, rust_name: &str) -> &'static str {
        let letters = rust_name.replace('_', "");
        let found = self.0.iter().find(|it| it.eq_ignore_ascii_case(&letters));
        found.expect("the schema's generator refuses a name in JSON with other letters")
    }
}

impl<'de> Deserializer<'de> for &mut JsonNames {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom(""))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use crate::{bgp::BGPPeer, network::VpcRoute, trigger::Action};

    #[test]
    fn path_has_the_names_of_the_json() {
        let paths = [
            path_of!(VpcRoute.spec.via.nat_gateway),
            path_of!(BGPPeer.spec.local_asn),
            path_of!(BGPPeer.spec.bfd.interval_milliseconds),
            path_of!(Action.job.spec.ttl_seconds_after_finished),
        ];
        let expected = [
            "spec.via.natGateway",
            "spec.localASN",
            "spec.bfd.intervalMilliseconds",
            "job.spec.ttlSecondsAfterFinished",
        ];
        assert_eq!(paths, expected);
    }
}
