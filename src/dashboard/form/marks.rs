//! Ties the API's texts to a form: its labels replace their paths, and the page's error marks its field.

use crate::form::{Field, Form, Kind};
use crate::visit::Visit;

/// Whether `inner` is a part of the value at the path `outer`.
fn is_inside(inner: &str, outer: &str) -> bool {
    inner
        .strip_prefix(outer)
        .is_some_and(|rest| rest.starts_with(['.', '[']))
}

impl Form {
    /// Call it before the page is shown.
    pub(crate) fn mark_error(&mut self, visit: &Visit) {
        let invalid_path = visit.invalid_field();
        let marked = invalid_path.as_deref().and_then(|path| self.field_at(path));
        let marked_name = marked.map(|field| field.name);
        self.publish_labels(visit);

        if let Some(field) = self.fields_mut().find(|field| Some(field.name) == marked_name) {
            field.error = visit.error().map(|error| visit.say(&error.detail));
        }
    }

    /// Lets `Visit::say` name fields by their labels.
    pub(crate) fn publish_labels(&self, visit: &Visit) {
        // Two fields can have one path, and then the one that applies counts.
        let fields: Vec<&Field> = self.visible_fields().chain(self.fields()).collect();
        let by_path = fields.iter().map(|field| (field.path, field.label.to_string()));
        let by_name = fields.iter().map(|field| (field.name, field.label.to_string()));
        visit.form_labels.get_or_init(|| by_path.chain(by_name).collect());
    }

    fn visible_fields(&self) -> impl Iterator<Item = &Field> {
        self.fields()
            .filter(|field| field.kind != Kind::HiddenTrue && self.applies(field))
    }

    /// The field with this path or name, or else the one that contains it, or else the first that it contains.
    fn field_at(&self, path: &str) -> Option<&Field> {
        let find = |is_meant: &dyn Fn(&Field) -> bool| self.visible_fields().find(|field| is_meant(field));

        find(&|field| field.path == path)
            .or_else(|| find(&|field| field.name == path))
            .or_else(|| find(&|field| is_inside(path, field.path)))
            .or_else(|| find(&|field| is_inside(field.path, path)))
    }
}
