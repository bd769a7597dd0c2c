//! etcd's v3 API: its messages, their two encodings, its errors, and the form that requests must have.

pub mod check;
mod definitions;
pub mod framing;
pub mod json;
pub mod status;

pub use self::definitions::*;
pub use self::status::*;

/// The release of etcd whose API this is. Clients choose their features by it.
pub const VERSION: &str = "3.5.16";

/// The fields that a message leaves out.
pub fn default<T: Default>() -> T {
    T::default()
}

/// A message in both encodings.
pub trait Message: prost::Message + json::Json + Default + 'static {}

impl<M: prost::Message + json::Json + Default + 'static> Message for M {}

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
    )*};
}
pub(crate) use messages;
