//! What a table of fields is. `fields.rs` refuses every field that is not in the table of its object, and the API describes its
//! requests from the same tables. So a field that is read is also described.

/// The fields that an object of a request may have.
#[derive(Debug)]
pub struct Form {
    /// Its name in the description of the API.
    pub name: &'static str,
    pub fields: &'static [FormField],
    /// Exactly one of these fields must be there. Empty: there is no such rule.
    pub one_of: &'static [&'static str],
    /// Other fields are ignored. Otherwise they are an error.
    pub is_open: bool,
}

/// One field of an object.
#[derive(Clone, Copy, Debug)]
pub struct FormField {
    pub name: &'static str,
    pub kind: FieldKind,
    pub is_required: bool,
    /// What it means, for clients. Code stands in back quotes.
    pub about: &'static str,
}

/// Which values a field may have.
#[derive(Clone, Copy, Debug)]
pub enum FieldKind {
    Json,
    Null,
    Boolean,
    /// A text of at most so many characters.
    Text(usize),
    /// A text that matches this regular expression.
    Pattern(&'static str),
    /// One of these names.
    Choice(fn() -> Vec<&'static str>),
    Integer(u64, u64),
    /// A number with decimals.
    Decimal(u64, u64),
    /// A text such as `90s`, from and to so many milliseconds.
    Duration(u64, u64),
    /// An RFC 3339 instant.
    Instant,
    /// An object of at most so many texts.
    Texts(usize),
    List(&'static FieldKind),
    /// A value of any of these kinds.
    Any(&'static [FieldKind]),
    Object(&'static Form),
}

impl Form {
    pub const fn new(name: &'static str, fields: &'static [FormField]) -> Self {
        Self {
            name,
            fields,
            one_of: &[],
            is_open: false,
        }
    }

    /// A form that ignores other fields.
    pub const fn open(name: &'static str, fields: &'static [FormField]) -> Self {
        Self {
            is_open: true,
            ..Self::new(name, fields)
        }
    }

    #[must_use]
    pub const fn with_one_of(self, one_of: &'static [&'static str]) -> Self {
        Self { one_of, ..self }
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.fields.iter().map(|field| field.name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }
}

impl FormField {
    pub const fn new(name: &'static str, kind: FieldKind, about: &'static str) -> Self {
        Self {
            name,
            kind,
            is_required: false,
            about,
        }
    }

    pub const fn required(name: &'static str, kind: FieldKind, about: &'static str) -> Self {
        Self {
            is_required: true,
            ..Self::new(name, kind, about)
        }
    }
}

/// The names of a table of values, for [`FieldKind::Choice`].
pub fn names<T>(all: &[(&'static str, T)]) -> Vec<&'static str> {
    all.iter().map(|(name, _)| *name).collect()
}
