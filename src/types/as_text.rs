//! A macro for types that serialize as a single string.

/// Implements `Serialize` and `Deserialize` for a type through its `Display` and `FromStr`. With `or a number`, a JSON
/// number is also accepted, and parsed as if it were a string.
#[macro_export]
macro_rules! as_text {
    ($type:ty) => {
        $crate::as_text!($type, deserialize_string);
    };
    ($type:ty, or a number) => {
        $crate::as_text!($type, deserialize_any, visit_u64(u64), visit_f64(f64));
    };
    ($type:ty, $deserialize_method:ident $(, $visit_number:ident($number:ty))*) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                // The string is parsed inside the visitor, so that the deserializer can add the field's name to an error.
                struct Text;

                impl serde::de::Visitor<'_> for Text {
                    type Value = $type;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("a string")
                    }

                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<$type, E> {
                        text.parse().map_err(E::custom)
                    }

                    // Only for a type declared with `or a number`: `visit_u64` and `visit_f64`.
                    $(fn $visit_number<E: serde::de::Error>(self, number: $number) -> Result<$type, E> {
                        self.visit_str(&number.to_string())
                    })*
                }

                deserializer.$deserialize_method(Text)
            }
        }
    };
}
