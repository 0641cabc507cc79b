//! A macro for enums whose variants serialize as plain strings.

/// Lists names for a message: `"a", "b" or "c"`.
pub fn one_of(names: &[&str]) -> String {
    let quoted: Vec<_> = names.iter().map(|name| format!("\"{name}\"")).collect();
    match quoted.split_last() {
        Some((last, others @ [_, ..])) => format!("{} or {last}", others.join(", ")),
        _ => quoted.concat(),
    }
}

/// Declares an enum with a name for each variant: `Variant = "name"`. The enum gets `ALL`, `name`, `Display`,
/// `FromStr`, serde's traits, and a JSON schema that is a plain `enum`. A derived schema would be a union of constants,
/// from which client generators make poor types.
///
/// An enum that appears in responses may end with `_ => Unknown,`. Any other name is deserialized
/// as that variant, which is not in `ALL` or the schema.
///
/// After the enum, `schema = Other;` gives it the JSON schema of another enum with the same variants.
#[macro_export]
macro_rules! named_enum {
    (@schema $generator:ident, $docs:tt, $names:tt, $other:ty) => {
        <$other as schemars::JsonSchema>::json_schema($generator)
    };
    (@schema $generator:ident, [$($doc:literal)*], [$($name:literal)*]) => {{
        let _ = $generator;
        let description = concat!($($doc),*).trim();
        schemars::json_schema!({"type": "string", "enum": [$($name),*], "description": description})
    }};
    (
        $(#[doc = $doc:literal])*
        $(#[derive($($derive:path),*)])?
        $(#[non_exhaustive $($non_exhaustive:tt)?])?
        pub enum $type:ident {
            $($(#[$meta:meta])* $variant:ident = $name:literal,)*
            $(_ => $unknown:ident,)?
        }
        $(schema = $other:ty;)?
    ) => {
        $(#[doc = $doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize $($(, $derive)*)?)]
        $(#[non_exhaustive $($non_exhaustive)?])?
        pub enum $type {
            $($(#[$meta])* #[serde(rename = $name)] $variant,)*
            $(
                /// A value that this version of the crate does not know.
                #[serde(other, rename = "unknown")]
                $unknown,
            )?
        }

        impl $type {
            /// Each variant with its name, in the order of declaration.
            pub const ALL: [(&'static str, Self); [$($name),*].len()] = [$(($name, Self::$variant)),*];

            /// Returns the variant's name in the API.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    $(Self::$unknown => "unknown",)?
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl std::str::FromStr for $type {
            type Err = String;

            fn from_str(name: &str) -> Result<Self, String> {
                match name {
                    $($name => Ok(Self::$variant),)*
                    _ => Err(format!("must be {}", $crate::json::one_of(&[$($name),*]))),
                }
            }
        }

        impl schemars::JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                $crate::named_enum!(@schema generator, [$($doc)*], [$($name)*] $(, $other)?)
            }
        }
    };
}
