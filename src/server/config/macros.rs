//! The macros that generate settings from their declarations. `settings!` generates a table of settings, for `config.rs`.
//!
//! A declaration is `name: type = default, "UNIT"`. The doc comment above it is the help text. A number also has bounds:
//! `, in 1..=100`, or `, up to other`. The second form allows 1 up to the value of another setting in the same table. The
//! macro generates:
//! - the field, with its default, and its key in the TOML file (serde);
//! - the argument with this key as its id (clap). `config/load.rs` adds the default, and derives flag and variable;
//! - the bounds, checked by `config/check.rs`.
//!
//! Attributes of clap and serde above a declaration are copied to the field, for types that need their own parser.

/// Generates a table of settings. The top of this file describes a declaration.
macro_rules! settings {
    (
        $(#[$($about:tt)*])*
        pub struct $Table:ident in $prefix:literal {
            $(
                $(#[$($attribute:tt)*])*
                $field:ident: $type:ty = $default:expr, $unit:literal $(, in $range:expr)? $(, up to $most:ident)?;
            )*
        }
        $(tables { $($table:ident: $Inner:ty,)* })?
        $(no settings { $($(#[$($note:tt)*])* $other:ident: $Other:ty,)* })?
    ) => {
        $(#[$($about)*])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
        #[serde(default, deny_unknown_fields)]
        pub struct $Table {
            $(
                $(#[$($attribute)*])*
                // Not required: without a flag, the struct keeps its value, from the file or the default.
                #[arg(id = concat!($prefix, stringify!($field)), long, required = false, value_name = $unit)]
                pub $field: $type,
            )*
            $($($(#[$($note)*])* #[arg(skip)] #[serde(skip)] pub $other: $Other,)*)?
            $($(#[command(flatten)] pub $table: $Inner,)*)?
        }

        impl Default for $Table {
            fn default() -> Self {
                Self {
                    $($field: $default,)*
                    $($($other: Default::default(),)*)?
                    $($($table: Default::default(),)*)?
                }
            }
        }

        #[allow(unused_mut, unused_variables, clippy::unused_self, reason = "a table may have no bounds, and no tables")]
        impl $Table {
            /// Lowers a default to the setting that bounds it. So an operator who lowers only the bound gets no error.
            fn lower_defaults(&mut self, is_default: &impl Fn(&str) -> bool) {
                $($(
                    if is_default(concat!($prefix, stringify!($field))) {
                        self.$field = self.$field.min(self.$most);
                    }
                )?)*
                $($(self.$table.lower_defaults(is_default);)*)?
            }

            fn numbers(&self) -> Vec<Number> {
                let number = |key, value, range, bounded_by| Number { key, value, range, bounded_by };
                let mut numbers = vec![$(
                    $(number(concat!($prefix, stringify!($field)), self.$field.into(), $range, None),)?
                    $(number(
                        concat!($prefix, stringify!($field)),
                        self.$field.into(),
                        1..=self.$most.into(),
                        Some(concat!($prefix, stringify!($most))),
                    ),)?
                )*];
                $($(numbers.extend(self.$table.numbers());)*)?
                numbers
            }
        }
    };
}

pub(super) use settings;
