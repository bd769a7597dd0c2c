//! etcd's v3 API: its messages, their two encodings, its errors, and the form that requests must have.

mod auth;
pub mod check;
mod definitions;
pub mod framing;
pub mod json;
pub mod pieces;
mod shared;
pub mod status;

pub use self::auth::*;
pub use self::definitions::*;
pub use self::shared::{SharedKv, Unread};
pub use self::status::*;

/// Is short for `Default::default()`, with which most literals of messages end.
pub fn default<T: Default>() -> T {
    T::default()
}

/// A message that can be encoded in protobuf and in JSON, whole or in pieces.
pub trait Message: prost::Message + json::Json + pieces::Split + Default + 'static {}

impl<M: prost::Message + json::Json + pieces::Split + Default + 'static> Message for M {}

/// Defines messages. A field is `name [as "name in JSON"]: type = tag, protobuf's type [names of an enum's values];`.
macro_rules! messages {
    ($($(#[$about:meta])* $name:ident {
        $($(#[$doc:meta])* $field:ident $(as $json:literal)?: $type:ty = $tag:tt, $($kind:ident $(= $as:tt)?)+ $([$($value:literal),+])?;)*
    })*) => {$(
        $(#[$about])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            $($(#[$doc])* #[prost($($kind $(= $as)?,)+ tag = $tag)] pub $field: $type,)*
        }

        #[allow(unused, reason = "some messages have no fields")]
        impl $crate::api::json::Json for $name {
            fn write(&self, _: &[&str], out: &mut Vec<u8>) {
                out.push(b'{');
                $($crate::api::json::write_field([$($json,)? stringify!($field)][0], &self.$field, &[$($($value),+)?], out);)*
                out.push(b'}');
            }

            fn read(value: &serde_json::Value, _: &[&str]) -> $crate::api::Result<Self> {
                let object = $crate::api::json::object(value)?;
                Ok($name {
                    $($field: $crate::api::json::read_field([$($json,)? stringify!($field)][0], object, &[$($($value),+)?])?,)*
                })
            }
        }

        #[allow(unused, clippy::needless_update, reason = "some messages have no fields, or one")]
        impl $crate::api::pieces::Split for $name {
            fn into_fields(self) -> Vec<$crate::api::pieces::Field> {
                use $crate::api::pieces::{Field, Name, Value, field};
                let mut fields = Vec::new();
                $(if self.$field != <$type>::default() {
                    let name = Name { tag: $tag, json: [$($json,)? stringify!($field)][0] };
                    fields.push(field!(name, self.$field, $name { $field: self.$field, ..Default::default() }, $($kind)+));
                })*
                fields
            }
        }
    )*};
}
pub(crate) use messages;
