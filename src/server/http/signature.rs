//! The parameters, body and responses of an operation, as the types in its handler's signature describe them.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;

use crate::http::operation::Operation;
use xcron_types::query;

/// The media type of JSON.
pub(crate) const JSON: &str = "application/json";
/// The media type of one JSON value per line.
pub(crate) const NDJSON: &str = "application/x-ndjson";

/// Builds a JSON Schema lazily, so that a node pays for schemas only if its OpenAPI document is requested.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// An operation and the signature of its handler.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) operation: Operation,
    pub(crate) signature: Signature,
}

#[derive(Debug, Default)]
pub(crate) struct Signature {
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) body: Option<RequestBody>,
    /// The responses that are not errors.
    pub(crate) responses: Vec<ResponseBody>,
}

#[derive(Debug)]
pub(crate) enum Parameter {
    Path {
        place: usize,
        description: &'static str,
        example: &'static str,
    },
    /// Query parameters, one for each field of a struct.
    Query {
        names: &'static [&'static str],
        schema: SchemaFn,
    },
    Header {
        name: &'static str,
        pattern: &'static str,
        description: &'static str,
        example: &'static str,
    },
}

#[derive(Debug)]
pub(crate) struct RequestBody {
    pub(crate) schema: SchemaFn,
    pub(crate) is_required: bool,
    /// Whether the body is an array whose items may also be sent as NDJSON.
    pub(crate) accepts_ndjson: bool,
}

#[derive(Debug)]
pub(crate) struct ResponseBody {
    pub(crate) status: u16,
    pub(crate) media_type: &'static str,
    /// The body's schema, or `None` if the body is not JSON.
    pub(crate) schema: Option<SchemaFn>,
    /// The name and description of each response header.
    pub(crate) headers: Vec<(&'static str, &'static str)>,
}

impl Signature {
    /// Adds the fields of `T` as query parameters.
    pub(crate) fn query<T: DeserializeOwned + JsonSchema>(&mut self) {
        self.parameters.push(Parameter::Query {
            names: query::names::<T>(),
            schema: T::json_schema,
        });
    }

    /// Adds a request header to the API description. A test sends `example` as the header's value, so it must be valid
    /// or empty.
    pub(crate) fn header(
        &mut self,
        name: &'static str,
        pattern: &'static str,
        description: &'static str,
        example: &'static str,
    ) {
        self.parameters.push(Parameter::Header {
            name,
            pattern,
            description,
            example,
        });
    }

    /// Sets a JSON request body.
    pub(crate) fn body<T: JsonSchema>(&mut self, is_required: bool) -> &mut RequestBody {
        self.body.insert(RequestBody {
            schema: SchemaGenerator::subschema_for::<T>,
            is_required,
            accepts_ndjson: false,
        })
    }

    /// Adds a JSON response.
    pub(crate) fn json<T: JsonSchema>(&mut self, status: u16) {
        self.response(status, JSON, Some(SchemaGenerator::subschema_for::<T>));
    }

    /// Adds a response that is not JSON.
    pub(crate) fn media(&mut self, status: u16, media_type: &'static str) {
        self.response(status, media_type, None);
    }

    fn response(&mut self, status: u16, media_type: &'static str, schema: Option<SchemaFn>) {
        self.responses.push(ResponseBody {
            status,
            media_type,
            schema,
            headers: Vec::new(),
        });
    }

    /// Adds a header to the responses that were added so far.
    pub(crate) fn response_header(&mut self, name: &'static str, description: &'static str) {
        for response in &mut self.responses {
            response.headers.push((name, description));
        }
    }

    /// The names of the query parameters.
    pub(crate) fn query_names(&self) -> impl Iterator<Item = &'static str> {
        let names = self.parameters.iter().flat_map(|parameter| match parameter {
            Parameter::Query { names, .. } => *names,
            Parameter::Path { .. } | Parameter::Header { .. } => &[],
        });
        names.copied()
    }

    pub(crate) fn has_query(&self, name: &str) -> bool {
        self.query_names().any(|known| known == name)
    }

    /// Whether the operation can be confined to one namespace.
    pub(crate) fn has_namespace(&self) -> bool {
        self.has_query("namespace")
    }
}
