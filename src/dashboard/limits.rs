//! The form that sets the limits of a namespace, a target or a flow.
//!
//! With the parameter `edit`, it shows that name's limits, and an emptied field removes its limit. For any other name it
//! has shown nothing, so it only adds the limits that were typed.

use serde::Serialize;

use crate::error::PageError;
use crate::form::{Edits, Field, Form, Kind, Section};
use crate::visit::Visit;

/// The name whose stored limits the form shows.
pub(crate) fn edited_name(visit: &Visit) -> Option<&str> {
    let name = visit.fields.given("edit")?;
    (!visit.is_post || visit.fields.is("name", name)).then_some(name)
}

/// The form of a namespace's quota. `stored` is that of [`edited_name`], if it could be read.
pub(crate) fn of_namespace(visit: &Visit, stored: Option<&impl Serialize>) -> Result<Edits, PageError> {
    let name = Field::new("name", Kind::Text, visit.t("Namespace")).omit_from_json();
    let fields = vec![
        name.example("billing"),
        Field::new("pending", Kind::Number, visit.t("Max pending tasks")),
        Field::new("creates_per_second", Kind::Number, visit.t("Creates per second")),
        Field::new("task_bytes", Kind::Number, visit.t("Max task size (bytes)")),
        Field::new("attempts_per_second", Kind::Number, visit.t("Attempts per second")),
        Field::new("callbacks_in_flight", Kind::Number, visit.t("Concurrent callbacks")),
    ];
    edits(visit, fields, stored)
}

/// Like [`of_namespace`], for a target or a flow.
pub(crate) fn of_flow(visit: &Visit, stored: Option<&impl Serialize>) -> Result<Edits, PageError> {
    let name = Field::new("name", Kind::Text, visit.t("Target or flow")).omit_from_json();
    let fields = vec![
        name.example("https://api.example"),
        Field::new("rate", Kind::Text, visit.t("Rate")).example("100/s"),
        Field::new("concurrency", Kind::Number, visit.t("Concurrency")).example("20"),
    ];
    edits(visit, fields, stored)
}

fn edits(visit: &Visit, fields: Vec<Field>, stored: Option<&impl Serialize>) -> Result<Edits, PageError> {
    let mut form = Form(vec![Section::new(visit.t("Set limits"), fields)]);
    let Some(stored) = stored else {
        return Ok(Edits::without_stored(visit, form));
    };

    form.fill_from(stored, &visit.times);
    form.set("name", visit.fields.get("edit"));
    Edits::new(visit, form)
}
