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

/// Declares types of earlier releases, with the traits that they all have.
macro_rules! records {
    ($($item:item)*) => {$(
        /// A type of earlier releases. [`crate::v1`] has its successor, and describes the fields.
        #[derive(Clone, Debug, PartialEq, serde::Serialize)]
        $item
    )*};
}

/// Gives a type of earlier releases the JSON schema of its successor, so that a document has one schema for both.
macro_rules! same_schema {
    ($($type:ty => $successor:ty,)*) => {$(
        impl schemars::JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$successor>::schema_name()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                <$successor>::schema_id()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$successor>::json_schema(generator)
            }
        }
    )*};
}

pub(crate) use {object, records, same_schema, setters};
