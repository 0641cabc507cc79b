//! The description of the API. `document.rs` makes the OpenAPI document from the routes, and `pages.rs` serves it, as JSON and as HTML.

pub(crate) mod document;
mod examples;
mod html;
pub(crate) mod ignored;
mod normalize;
mod operations;
pub(crate) mod pages;
mod renamed;
mod resources;
mod webhooks;
