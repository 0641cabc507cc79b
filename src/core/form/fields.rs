//! Reads the fields of a JSON object one by one. Every error names the field by its path, and what it must be.
//!
//! An unknown field is refused, with the name that was probably meant. A null counts as absent.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use serde_json::value::RawValue;

use crate::form::invalid::{Invalid, malformed, misspelt};
use crate::form::json::{self, JsonMembers};
use crate::form::table::Form;
use xcron_types::instant;

/// From this similarity on, a known name is suggested for an unknown one.
const SIMILAR: f64 = 0.75;

/// The fields of one object.
pub struct Fields<'a> {
    /// The path of the object, with a dot at its end; empty for the whole request.
    path: Cow<'static, str>,
    members: Vec<(Cow<'a, str>, &'a RawValue)>,
}

impl<'a> Fields<'a> {
    /// The fields of a whole request. `known`: all that it may have.
    pub fn of_request(bytes: &'a [u8], known: &Form) -> Result<Self, Invalid> {
        Self::checked("".into(), json::request(bytes)?, known)
    }

    /// The fields of an action whose body may be empty.
    pub fn of_action(bytes: &'a [u8], known: &Form) -> Result<Self, Invalid> {
        if bytes.is_empty() {
            return Self::checked("".into(), JsonMembers::default(), known);
        }
        Self::of_request(bytes, known)
    }

    /// The known fields of an object; others are ignored. `path` is its path with a dot at the end.
    pub fn of_lenient(bytes: &'a [u8], path: &'static str, known: &Form) -> Result<Self, Invalid> {
        let JsonMembers(mut members) = json::request(bytes)?;
        members.retain(|(name, _)| known.has(name));
        Self::checked(path.into(), JsonMembers(members), known)
    }

    fn checked(path: Cow<'static, str>, JsonMembers(members): JsonMembers<'a>, known: &Form) -> Result<Self, Invalid> {
        for (at, (name, _)) in members.iter().enumerate() {
            if members[..at].iter().any(|(other, _)| other == name) {
                return Err(malformed(format!("`{path}{name}` is given twice")));
            }
            if !known.has(name) {
                return Err(unknown(&path, name, known));
            }
        }
        Ok(Self { path, members })
    }

    /// The value as the client wrote it.
    #[inline]
    pub fn raw(&self, name: &str) -> Option<&'a RawValue> {
        let found = self.members.iter().find(|(known, _)| known == name);
        found.map(|(_, raw)| *raw).filter(|raw| raw.get() != "null")
    }

    /// Whether the field is given, even as null.
    pub fn is_named(&self, name: &str) -> bool {
        self.members.iter().any(|(known, _)| known == name)
    }

    /// Whether no other field is given.
    pub fn is_alone(&self, name: &str) -> bool {
        self.members.iter().all(|(known, _)| known == name)
    }

    /// An object in this one. `path` is its path with a dot at the end.
    #[inline]
    pub fn object(&self, name: &str, path: &'static str, known: &Form) -> Result<Option<Self>, Invalid> {
        let Some(raw) = self.raw(name) else { return Ok(None) };
        let members = json::object(raw, format_args!("{}{name}", self.path))?;
        Self::checked(path.into(), members, known).map(Some)
    }

    /// A list of up to `most` objects, and not an empty one.
    pub fn objects(&self, name: &str, most: usize, known: &Form) -> Result<Option<Vec<Self>>, Invalid> {
        let Some(raw) = self.raw(name) else { return Ok(None) };
        let listed: Result<Vec<&'a RawValue>, _> = serde_json::from_str(raw.get());
        let listed = listed.ok().filter(|listed| (1..=most).contains(&listed.len()));
        let listed = listed.ok_or_else(|| self.must_be(name, &format!("a list of 1 to {most} objects")))?;
        let read = |(at, raw): (usize, &'a RawValue)| {
            let path = format!("{}[{at}]", self.path_of(name));
            Self::checked(format!("{path}.").into(), json::object(raw, &path)?, known)
        };
        listed
            .into_iter()
            .enumerate()
            .map(read)
            .collect::<Result<_, _>>()
            .map(Some)
    }

    /// Inlined, as [`Self::object`] is: most fields are missing, and the length of a constant name tells that at once.
    #[inline]
    pub fn text(&self, name: &str) -> Result<Option<Cow<'a, str>>, Invalid> {
        let raw = self.raw(name);
        raw.map(|raw| json::string(raw, format_args!("{}{name}", self.path)))
            .transpose()
    }

    /// One of these names. `all` has each name with its value.
    pub fn choice<T: Copy>(&self, name: &str, all: &[(&str, T)]) -> Result<Option<T>, Invalid> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let found = all.iter().find(|(known, _)| *known == text);
        found.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let names: Vec<_> = all.iter().map(|(known, _)| format!("\"{known}\"")).collect();
            self.must_be(name, &names.join(" or "))
        })
    }

    pub fn integer(&self, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, Invalid> {
        let Some(raw) = self.raw(name) else { return Ok(None) };
        let wanted = format!("a number from {} to {}", range.start(), range.end());
        let digits = json::integer(raw, &self.path_of(name), &wanted)?;
        let number = digits.parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| self.must_be(name, &wanted))
    }

    /// A duration such as `"90s"`, in milliseconds.
    pub fn duration_ms(&self, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, Invalid> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let ms = instant::duration_ms(&text).filter(|ms| range.contains(ms));
        ms.map(Some).ok_or_else(|| {
            let (least, most) = (instant::duration(*range.start()), instant::duration(*range.end()));
            self.must_be(
                name,
                &format!("a duration from {least} to {most}, such as \"90s\" or \"1h30m\""),
            )
        })
    }

    /// An RFC 3339 instant, in milliseconds since the Unix epoch.
    pub fn instant_ms(&self, name: &str) -> Result<Option<u64>, Invalid> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        instant::instant_ms(&text).map(Some).ok_or_else(|| {
            self.must_be(
                name,
                "an RFC 3339 instant of 1970 to 9999, such as 2027-01-01T08:00:00Z",
            )
        })
    }

    /// An object of texts, in the order of their names.
    pub fn texts(&self, name: &str) -> Result<Vec<(String, String)>, Invalid> {
        let Some(raw) = self.raw(name) else {
            return Ok(Vec::new());
        };
        let path = format_args!("{}{name}", self.path);
        let JsonMembers(members) = json::object(raw, path)?;
        let mut texts = Vec::new();
        for (member, value) in members {
            if !value.get().starts_with('"') {
                return Err(malformed(format!(
                    "`{path}` must have texts, and the value of {member:?} is no text: write it in quotes"
                )));
            }
            let text = json::string(value, path)?;
            texts.push((member.into_owned(), text.into_owned()));
        }
        texts.sort();
        Ok(texts)
    }

    /// The path of the object itself, for error texts.
    pub fn path(&self) -> &str {
        self.path.trim_end_matches('.')
    }

    /// The path of a field, for error texts.
    pub fn path_of(&self, name: &str) -> String {
        [&self.path, name].concat()
    }

    /// The error for a value that is not allowed.
    pub fn must_be(&self, name: &str, what: &str) -> Invalid {
        malformed(format!("`{}{name}` must be {what}", self.path))
    }
}

fn unknown(path: &str, name: &str, known: &Form) -> Invalid {
    // A name with other characters could be taken for a path.
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
    {
        let of = path
            .strip_suffix('.')
            .map_or("the request".to_owned(), |path| format!("`{path}`"));
        return malformed(format!("{of} has an unknown field {name:?}"));
    }
    let similar = known.names().map(|known| (strsim::jaro_winkler(name, known), known));
    let nearest = similar
        .filter(|(similarity, _)| *similarity >= SIMILAR)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    let there = match nearest {
        Some((_, meant)) => return misspelt(&format!("{path}{name}"), &format!("{path}{meant}")),
        None if known.fields.is_empty() => "this call has no fields".to_owned(),
        None => format!("there are {}", known.names().collect::<Vec<_>>().join(", ")),
    };
    malformed(format!("`{path}{name}` is not known: {there}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form::table::{FieldKind, FormField};

    const fn field(name: &'static str) -> FormField {
        FormField::new(name, FieldKind::Json, "")
    }

    const NONE: Form = Form::new("None", &[]);
    const TASK: Form = Form::new("Task", &[field("schedule"), field("callback")]);
    const CALLBACK: Form = Form::new("Callback", &[field("timeout"), field("count"), field("url")]);

    #[test]
    fn an_unknown_field_is_refused_with_the_one_that_was_meant() {
        for (name, hint) in [
            ("shedule", "did you mean `schedule`?"),
            ("colour", "there are schedule, callback"),
        ] {
            let request = format!(r#"{{"{name}":1}}"#);
            let Err(refused) = Fields::of_request(request.as_bytes(), &TASK) else {
                panic!("{name} is taken");
            };
            assert!(refused.message.ends_with(hint), "{refused}");
            assert_eq!(refused.field(), Some(name));
            assert_eq!(refused.meant(), (name == "shedule").then_some("schedule"));
        }
        assert!(Fields::of_action(b"", &NONE).is_ok());
        assert!(Fields::of_request(br#"{"callback":1,"callback":2}"#, &TASK).is_err());
    }

    #[test]
    fn each_error_names_the_path_and_the_right_form() {
        let request = br#"{"callback":{"timeout":"soon","count":7,"url":5}}"#;
        let whole = Fields::of_request(request, &TASK).expect("an object");
        let inner = whole
            .object("callback", "callback.", &CALLBACK)
            .expect("an object")
            .expect("there");
        for error in [
            inner.duration_ms("timeout", 1..=1_000).expect_err("no duration"),
            inner.integer("count", 1..=6).expect_err("too large"),
            inner.text("url").expect_err("no text"),
        ] {
            assert!(
                error.message.starts_with("`callback.") && error.message.contains("must be"),
                "{error}"
            );
        }
    }
}
