//! Declares an object of the API and its merge patch from one list of fields.

/// The regular expression for the id of a task, and for the name of a flow or a secret.
pub const ID_PATTERN: &str = "^[A-Za-z0-9._:-]{1,64}$";
/// The regular expression for the name of a namespace.
pub const NAMESPACE_PATTERN: &str = "^[a-z0-9-]{1,32}$";

/// Declares a struct whose fields may all be absent, and are not written while they have their defaults.
///
/// With `field: Type => Patched`, the patch struct that follows has the field as `Patch<Patched>`, after its own fields. A third struct
/// gets its own fields and then those of the first, and converts from and into it. serde's `flatten` cannot do that for a request.
/// A fourth struct gets all fields of the third, followed by its own.
macro_rules! object {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* }) => {
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        $(#[$meta])*
        pub struct $name {
            $(
                $(#[$about])*
                #[serde(default, skip_serializing_if = "crate::json::is_default")]
                pub $field: $type,
            )*
        }
    };
    (
        $(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty => $patched:ty,)* }
        $(#[$patch_meta:meta])* pub struct $patch:ident { $($own:tt)* }
    ) => {
        object! { $(#[$meta])* pub struct $name { $($(#[$about])* $field: $type,)* } }
        object! {
            $(#[$patch_meta])*
            #[schemars(deny_unknown_fields)]
            pub struct $patch { $($own)* $($(#[$about])* $field: $crate::json::Patch<$patched>,)* }
        }
    };
    (
        $(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty => $patched:ty,)* }
        $(#[$patch_meta:meta])* pub struct $patch:ident { $($own:tt)* }
        $(#[$wider_meta:meta])* pub struct $wider:ident { $($more:tt)* }
        $(#[$complete_meta:meta])* pub struct $complete:ident { $($later:tt)* }
    ) => {
        object! {
            $(#[$meta])* pub struct $name { $($(#[$about])* $field: $type => $patched,)* }
            $(#[$patch_meta])* pub struct $patch { $($own)* }
        }
        object! { $(#[$wider_meta])* pub struct $wider { $($more)* $($(#[$about])* $field: $type,)* } }
        object! {
            $(#[$complete_meta])* pub struct $complete { $($more)* $($(#[$about])* $field: $type,)* $($later)* }
        }
        object! { @convert $name, $wider, $($field)* }
        object! { @convert $name, $complete, $($field)* }
    };
    (@convert $name:ident, $wider:ident, $($field:ident)*) => {
        impl From<$name> for $wider {
            fn from(narrow: $name) -> Self {
                Self { $($field: narrow.$field,)* ..Self::default() }
            }
        }

        impl From<$wider> for $name {
            fn from(wide: $wider) -> Self {
                Self { $($field: wide.$field,)* }
            }
        }
    };
}

pub(crate) use object;
