//! Strict parsing of JSON requests, with errors that name the field.
