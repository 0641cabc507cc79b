//! The description of the API. `document.rs` makes the OpenAPI document from the routes, and `pages.rs` serves it, as JSON and as HTML.
//!
//! An `Operation` beside the handler adds what types cannot express: path, id, summary, scope, problem codes and
//! example bodies. Arguments are extracted from left to right, so the signature also decides which error a client sees
//! first.
//!
//! For client generators, the document departs from the most precise form in four places:
//!
//! - A problem's `code` is a string, not an `enum`: a generated client would fail on a new code. Each
//!   response lists its codes in `x-problem-codes`.
//! - A type that is both sent and received has one schema, that of the request, which requires fewer fields.
//! - openapi-python-client knows no NDJSON. A batch's request mentions it only in words, and an NDJSON response also
//!   lists `text/*`.
//! - Defaults stand only in descriptions, so that clients leave them to the node.
//!
//! Rejected:
//!
//! - aide: its release for schemars 1 is an alpha (0.16.0-alpha.4). It also only describes routes, while our router
//!   needs the parameters' names at run time, to refuse unknown ones and to confine a token to its namespace.
//! - utoipa: it has its own derive in place of schemars, and responses are listed in an attribute beside the handler,
//!   which the compiler does not compare with the return type.
//! - axum's extractors: the body must be the last argument, but some handlers read it before they report an invalid
//!   path, so that a client that is still sending sees the error and not a reset. Its memory must also stay reserved
//!   until the handler returns.
//! - `serde_urlencoded`: it cannot read a repeated parameter into a `Vec`.

pub(crate) mod document;
mod examples;
mod html;
pub(crate) mod ignored;
mod normalize;
mod operations;
pub(crate) mod pages;
mod resources;
mod webhooks;
