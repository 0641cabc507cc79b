//! Declares an object of the API and its merge patch from one list of fields.

/// The regular expression for the id of a task, and for the name of a flow or a secret.
pub const ID_PATTERN: &str = "^[A-Za-z0-9._:-]{1,64}$";
/// The regular expression for the name of a namespace.
pub const NAMESPACE_PATTERN: &str = "^[a-z0-9-]{1,32}$";

/// Declares API structs whose fields may all be absent, and are not serialized while they have their defaults.
///
/// Takes one, two or four structs, and copies fields between them, because request types cannot use serde's `flatten`:
///
/// 1. The base struct, such as `Definition`.
/// 2. Its merge patch. After its own fields, this gets each `field: Type => Patched` of the base as `Patch<Patched>`.
/// 3. A wider struct, such as `NewTask`: its own fields, then those of the base. Converts from and into the base.
/// 4. A complete struct, such as `TaskSpec`: all fields of the third struct, then its own.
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
