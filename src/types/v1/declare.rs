//! The macros that declare the objects of the API.

/// The regular expression for the id of a task, and for the name of a flow or a secret.
pub const ID_PATTERN: &str = "^[A-Za-z0-9._:-]{1,64}$";
/// The regular expression for the name of a namespace.
pub const NAMESPACE_PATTERN: &str = "^[a-z0-9-]{1,32}$";

/// Declares a non-exhaustive struct whose fields may all be absent, and are not serialized while they have their defaults.
///
/// A second struct is the merge patch of the first: after its own fields, it gets each `field: Type => Patched` as
/// `Patch<Patched>`. Fields in square brackets cannot be patched.
macro_rules! object {
    (
        $(#[$meta:meta])* pub struct $name:ident {
            $([$($before:tt)*])?
            $($(#[$about:meta])* $field:ident: $type:ty => $patched:ty,)+
            $([$($after:tt)*])?
        }
        $(#[$patch_meta:meta])* pub struct $patch:ident { $($own:tt)* }
    ) => {
        object! { $(#[$meta])* pub struct $name { $($($before)*)? $($(#[$about])* $field: $type,)* $($($after)*)? } }
        object! {
            $(#[$patch_meta])*
            #[schemars(deny_unknown_fields)]
            pub struct $patch { $($own)* $($(#[$about])* $field: $crate::json::Patch<$patched>,)* }
        }
    };
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* }) => {
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[non_exhaustive]
        $(#[$meta])*
        pub struct $name {
            $(
                $(#[$about])*
                #[serde(default, skip_serializing_if = "crate::json::is_default")]
                pub $field: $type,
            )*
        }
    };
}

/// Declares builder methods for fields that are an `Option` or a `Patch`.
macro_rules! setters {
    ($($method:ident($field:ident: $type:ty),)*) => {$(
        #[doc = concat!("Sets [`", stringify!($field), "`](Self::", stringify!($field), ").")]
        #[must_use]
        pub fn $method(mut self, $field: impl Into<$type>) -> Self {
            let value: $type = $field.into();
            self.$field = value.into();
            self
        }
    )*};
}

pub(crate) use {object, setters};
