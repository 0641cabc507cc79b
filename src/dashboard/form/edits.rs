//! Editing a stored object in a form: only the fields that the visitor has changed are saved, and never over a change
//! that the visitor has not seen.
//!
//! The form carries a checksum of each value that it has shown, in the hidden input `shown`. A submission then has three
//! versions of a field: shown, typed and stored. For example, a form shows `a=1 b=1`, the visitor types `a=2`, and a
//! colleague stores `b=3`. Saving is refused, and the form returns with `a=2 b=3`. The next save writes only `a`.

use crate::definition::DefinitionText;
use crate::error::PageError;
use crate::form::{Field, Form, Kind};
use crate::format::excerpt;
use crate::visit::Visit;

/// The checksum that the submitted form has for the field `name`. `None` if the form has no checksums at all.
fn shown_checksum(visit: &Visit, name: &str) -> Option<u32> {
    let mut entries = visit.fields.given("shown")?.split(' ');
    let checksum = entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    Some(checksum.unwrap_or_default())
}

impl Field {
    fn checksum(&self, value: &str) -> u32 {
        if self.kind != Kind::Choices {
            return crc32fast::hash(value.as_bytes());
        }

        // A browser sends ticked boxes in the order of the page, which need not be the stored one.
        let mut options: Vec<&str> = value.split(", ").collect();
        options.sort_unstable();
        crc32fast::hash(options.join(",").as_bytes())
    }

    pub(super) fn read_input(&mut self, visit: &Visit) {
        self.value = self.input(visit);
        self.is_edited = true;
        self.shown = shown_checksum(visit, self.name).unwrap_or_default();
    }

    fn input(&self, visit: &Visit) -> String {
        match self.kind {
            Kind::Choices => visit.fields.all(self.name).collect::<Vec<_>>().join(", "),
            _ => visit.fields.get(self.name).to_owned(),
        }
    }

    /// Replaces the stored value by the input, if the visitor has changed that. Returns whether somebody else has
    /// changed the field since the form showed it.
    fn merge_input(&mut self, visit: &Visit) -> bool {
        let stored = self.checksum(&self.value);
        self.shown = stored;
        if !visit.is_post || self.kind == Kind::HiddenTrue {
            return false;
        }

        let input = self.input(visit);
        let typed = self.checksum(&input);
        let shown = shown_checksum(visit, self.name).unwrap_or(stored);
        if typed == stored {
            return false;
        }

        let has_changed_meanwhile = stored != shown;
        if has_changed_meanwhile {
            let message = if typed == shown {
                visit.t("Somebody else has changed this.")
            } else {
                let message = visit.t("Somebody else has changed this to “{}”. Saving replaces that.");
                message.with(excerpt(&self.value))
            };
            self.error = Some(message.into());
        }
        if typed != shown {
            self.value = input;
            self.is_edited = true;
        }
        has_changed_meanwhile
    }
}

/// A form with a stored object, and the visitor's changes on top.
pub(crate) struct Edits {
    pub(crate) form: Form,
    /// The stored object as the form would send it, so that a value which the form shows in another way is no change.
    pub(crate) before: DefinitionText,
    has_conflict: bool,
}

impl Edits {
    /// `form` is filled from the object as it is stored now.
    pub(crate) fn new(visit: &Visit, mut form: Form) -> Result<Self, PageError> {
        let before = form.to_definition(visit)?;

        let mut has_conflict = false;
        for field in form.fields_mut() {
            has_conflict |= field.merge_input(visit);
        }
        Ok(Self {
            form,
            before,
            has_conflict,
        })
    }

    /// For an object that is new, is gone or could not be read. The form has only the visitor's input.
    pub(crate) fn without_stored(visit: &Visit, mut form: Form) -> Self {
        form.read_input(visit);
        Self {
            form,
            before: DefinitionText::empty(),
            has_conflict: false,
        }
    }

    /// Returns the `loaded` edits. If they could not be loaded after a failed save, keeps the input in the `empty` form.
    pub(crate) fn or_input(visit: &Visit, loaded: Result<Self, PageError>, empty: Form) -> Result<Self, PageError> {
        match loaded {
            Err(_) if visit.is_post => Ok(Self::without_stored(visit, empty)),
            loaded => loaded,
        }
    }

    /// Fails if somebody else has changed the object since the form showed it.
    pub(crate) fn refuse_conflict(&self, visit: &Visit) -> Result<(), PageError> {
        if self.has_conflict {
            return Err(visit.conflict());
        }
        Ok(())
    }

    /// The merge patch with the visitor's changes.
    pub(crate) fn patch(&self, visit: &Visit) -> Result<String, PageError> {
        self.refuse_conflict(visit)?;
        Ok(self.before.patch_to(&self.form.to_definition(visit)?))
    }
}

impl Form {
    /// The value of the hidden input `shown`. It is never empty, because that would count as absent.
    pub(crate) fn shown(&self) -> String {
        let filled = self.fields().filter(|field| field.shown != 0);
        let entries: Vec<_> = filled.map(|field| format!("{}:{}", field.name, field.shown)).collect();
        format!("fields {}", entries.join(" "))
    }

    /// Whether the visitor has changed the field `name`.
    pub(crate) fn is_edited(&self, name: &str) -> bool {
        self.fields().any(|field| field.name == name && field.is_edited)
    }

    pub(crate) fn has_edits(&self) -> bool {
        self.fields().any(|field| field.is_edited)
    }

    pub(crate) fn to_definition(&self, visit: &Visit) -> Result<DefinitionText, PageError> {
        DefinitionText::read(visit, &self.to_json(visit)?)
    }
}
