//! Finds the values that MessagePack would silently change. It writes `Some(x)` as `x`, and both `None` and `()` as nil.

use rmp_serde::encode::Error;
use serde::ser::{
    SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant,
};
use serde::{Serialize, Serializer};

/// Returns an error if a part of the value is `Some(None)` or `Some(())`.
pub(super) fn check<T: Serialize + ?Sized>(value: &T) -> Result<(), Error> {
    value.serialize(Check { is_in_some: false })
}

/// A serializer that writes nothing.
#[derive(Clone, Copy)]
struct Check {
    is_in_some: bool,
}

macro_rules! accept {
    ($($method:ident($($argument:ty),*) -> $result:ty = $value:expr;)*) => {
        $(fn $method(self $(, _: $argument)*) -> Result<$result, Error> {
            Ok($value)
        })*
    };
}

macro_rules! accept_scalars {
    ($($method:ident $scalar:ty,)*) => {
        accept! { $($method($scalar) -> () = ();)* }
    };
}

const PARTS: Check = Check { is_in_some: false };

impl Serializer for Check {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept_scalars! {
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128,
        serialize_f32 f32, serialize_f64 f64, serialize_bool bool, serialize_char char,
        serialize_str &str, serialize_bytes &[u8], serialize_unit_struct &'static str,
    }

    accept! {
        serialize_unit_variant(&'static str, u32, &'static str) -> () = ();
        serialize_seq(Option<usize>) -> Self = PARTS;
        serialize_tuple(usize) -> Self = PARTS;
        serialize_tuple_struct(&'static str, usize) -> Self = PARTS;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self = PARTS;
        serialize_map(Option<usize>) -> Self = PARTS;
        serialize_struct(&'static str, usize) -> Self = PARTS;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self = PARTS;
    }

    fn serialize_none(self) -> Result<(), Error> {
        if self.is_in_some {
            let words =
                "Some(None) and Some(()) would be read as None: use an enum or a bool instead";
            return Err(Error::Syntax(words.to_owned()));
        }
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.serialize_none()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(Check { is_in_some: true })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        check(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! check_parts {
    ($($compound:ident { $($method:ident($($name:ty)?))* })*) => {
        $(impl $compound for Check {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Result<(), Error> {
                check(part)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

check_parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}
