//! The list, get, put and delete routes that calendars, channels and alert rules have in common, including their
//! limits, dry runs, owners and audit entries.

use std::borrow::Cow;
use std::marker::PhantomData;

use axum::extract::State;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

use crate::Shared;
use crate::auth::audit::Change;
use crate::http::{ApiError, Extended, Json, Operation, Path, PathParameter, QueryFirst, Routes};
use crate::v1::directory::{Editor, ResourceCall};
use xcron_core::directory::Directory;
use xcron_core::directory::resource::Resource;
use xcron_core::flow::flow_key;
use xcron_types::alerts::Removed;
use xcron_types::id::TaskId;
use xcron_types::json::Invalid;
use xcron_types::problem::Code;
use xcron_types::resources::{Owned, ResourceQuery};

/// The type-specific behaviour of a [`Resource`], such as a calendar or a channel, in the generic list, get, put and
/// delete routes.
pub(super) trait Served: Resource<Definition: JsonSchema + Send> + Send + Sync {
    const NAME: &'static str;
    const EXAMPLE: &'static str;
    const NOT_FOUND: Code;

    type Shown: Serialize + JsonSchema + Send;

    fn shown(&self, call: &ResourceCall, name: &str) -> Self::Shown;

    /// Adds live status, such as delivery failures, to the response. This needs a separate read, because the status is
    /// stored in the tasks' Raft groups, while the resource is in the directory (the replicated cluster settings).
    fn add_status(_call: &ResourceCall, _shown: &mut [Owned<Self::Shown>]) -> impl Future<Output = ()> + Send {
        async {}
    }

    fn accept(call: &ResourceCall, given: Self::Definition) -> Result<Self, Invalid> {
        Self::read(given, call.api.clock.wall_ms())
    }

    /// Adds the effects that the write would have to the response of a dry run.
    fn preview(&self, _call: &ResourceCall, _shown: &mut Self::Shown) -> impl Step<()> {
        async { Ok(()) }
    }

    /// Called after the resource has been stored, for follow-up work such as sending it to every Raft group.
    fn written(&self, _call: &ResourceCall, _shown: &mut Self::Shown) -> impl Step<()> {
        async { Ok(()) }
    }

    /// Deletes the resource, and returns the Raft groups that have not confirmed the delete.
    fn delete(call: &ResourceCall) -> impl Step<Vec<u16>> {
        async { call.edit(Self::remove(call.key())).await.map(|()| Vec::new()) }
    }

    fn audited(&self) -> Change {
        Change::of(Self::WORD, &self.show())
    }
}

pub(super) trait Step<T>: Future<Output = Result<T, ApiError>> + Send {}

impl<T, F: Future<Output = Result<T, ApiError>> + Send> Step<T> for F {}

pub(super) fn routes<R: Served>([of_list, of_get, of_put, of_delete]: [&Operation; 4]) -> Routes {
    let reads = Routes::default().route(of_list, list::<R>).route(of_get, get::<R>);
    reads.route(of_put, put::<R>).route(of_delete, delete::<R>)
}

pub(super) struct Name<R>(pub(super) String, pub(super) PhantomData<R>);

impl<R: Served> PathParameter for Name<R> {
    const DESCRIPTION: &str = R::NAME;
    const EXAMPLE: &str = R::EXAMPLE;

    fn parse(text: String) -> Result<Self, ApiError> {
        TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the {}'s name {error}", R::NOUN)))?;
        Ok(Self(text, PhantomData))
    }
}

pub(super) struct List<R, T>(pub(super) Vec<Owned<T>>, pub(super) PhantomData<R>);

impl<R: Resource, T: Serialize> Serialize for List<R, T> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([(format!("{}s", R::WORD), &self.0)])
    }
}

impl<R: Resource, T: JsonSchema> JsonSchema for List<R, T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name() + "List"
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let field = format!("{}s", R::WORD);
        let items = generator.subschema_for::<Owned<T>>();

        json_schema!({
            "description": format!("The {}s of a namespace.", R::NOUN),
            "type": "object",
            "required": [field],
            "properties": {field: {"description": "Sorted by name.", "type": "array", "items": items}},
        })
    }
}

impl ResourceCall {
    pub(super) fn find<R: Served>(&self) -> Result<&R, ApiError> {
        R::table(&self.directory).get(&self.key()).ok_or_else(|| {
            let namespace = &self.editor.namespace;
            let message = format!("namespace {namespace} has no {} named {:?}", R::NOUN, self.name);
            ApiError::new(R::NOT_FOUND, message)
        })
    }

    fn shown<R: Served>(&self, directory: &Directory, name: &str, resource: &R) -> Owned<R::Shown> {
        let owner = directory.owner(R::WORD, &flow_key(&self.editor.namespace, name));
        Owned::new(resource.shown(self, name), owner.cloned())
    }
}

async fn list<R: Served>(State(api): Shared, editor: Editor) -> Result<Json<List<R, R::Shown>>, ApiError> {
    let call = editor.reading(api, String::new()).await?;
    let resources = call.directory.resources_of::<R>(call.editor.namespace.as_str());
    let mut shown: Vec<_> = resources
        .map(|(name, resource)| call.shown(&call.directory, name, resource))
        .collect();
    R::add_status(&call, &mut shown).await;
    Ok(Json(List(shown, PhantomData)))
}

async fn get<R: Served>(
    State(api): Shared,
    Path(Name(name, _)): Path<Name<R>>,
    editor: Editor,
) -> Result<Json<Owned<R::Shown>>, ApiError> {
    let call = editor.reading(api, name).await?;
    let mut shown = call.shown(&call.directory, &call.name, call.find::<R>()?);
    R::add_status(&call, std::slice::from_mut(&mut shown)).await;
    Ok(Json(shown))
}

/// Creates or replaces a resource. A dry run only reports what the write would change.
async fn put<R: Served>(
    State(api): Shared,
    editor: Editor,
    Path(Name(name, _)): Path<Name<R>>,
    QueryFirst(query): QueryFirst<ResourceQuery>,
    Json(definition): Json<R::Definition>,
) -> Result<Extended<Json<Owned<R::Shown>>, Change>, ApiError> {
    let call = editor.writing(api, name).await?;
    let edit = R::accept(&call, definition)?.put(call.key(), call.api.clock.wall_ms());
    let edited_directory = call.put(edit, &query).await?;

    let resource = &R::table(&edited_directory)[&call.key()];
    let mut shown = call.shown(&edited_directory, &call.name, resource);
    if query.dry_run == Some(true) {
        resource.preview(&call, &mut shown.resource).await?;
        return Ok(Extended(Json(shown), None));
    }

    resource.written(&call, &mut shown.resource).await?;
    R::add_status(&call, std::slice::from_mut(&mut shown)).await;
    Ok(Extended(Json(shown), Some(resource.audited())))
}

async fn delete<R: Served>(
    State(api): Shared,
    editor: Editor,
    Path(Name(name, _)): Path<Name<R>>,
) -> Result<Json<Removed>, ApiError> {
    let call = editor.writing(api, name).await?;
    call.find::<R>()?;
    Ok(Json(Removed {
        unconfirmed_groups: R::delete(&call).await?,
        name: call.name,
        deleted: true,
    }))
}
