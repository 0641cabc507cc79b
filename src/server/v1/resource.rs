//! The list, get, put and delete routes that calendars, channels and alert rules have in common, including their
//! limits, dry runs, owners and audit entries.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::time::Duration;

use axum::extract::State;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

use crate::Shared;
use crate::auth::audit::Change;
use crate::http::{ApiError, Json, JsonBytes, Operation, Path, PathParameter, QueryFirst, Routes, WithExtension};
use crate::v1::directory::{ResourceCaller, ResourceRequest};
use crate::v1::merge_patch::{self, MergePatch};
use xcron_core::directory::resource::Resource;
use xcron_core::directory::{Directory, Edit};
use xcron_core::flow::flow_key;
use xcron_core::form::side_effects;
use xcron_types::alerts::Removed;
use xcron_types::id::TaskId;
use xcron_types::json::{Invalid, RawJson};
use xcron_types::problem::Code;
use xcron_types::resources::{ImportQuery, ResourceQuery};

/// The type-specific behaviour of a [`Resource`], such as a calendar or a channel, in the generic list, get, put and
/// delete routes.
pub(super) trait ApiResource: Resource<Definition: JsonSchema + Clone + Send> + Send + Sync {
    const NAME: &'static str;
    const EXAMPLE: &'static str;
    const NOT_FOUND: Code;

    type Response: Serialize + JsonSchema + Send;

    fn to_response(&self, request: &ResourceRequest, name: &str, owner: Option<String>) -> Self::Response;

    fn notes_of(response: &mut Self::Response) -> &mut Vec<String>;

    /// Adds live status, such as delivery failures, to the response. This needs a separate read, because the status is
    /// stored in the tasks' Raft groups, while the resource is in the directory (the replicated cluster settings).
    fn add_status(_request: &ResourceRequest, _response: &mut [Self::Response]) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Validates the definition in a request, and converts it to the stored form.
    fn from_definition(request: &ResourceRequest, given: Self::Definition) -> Result<Self, Invalid> {
        Self::read(given, request.api.clock.wall_ms())
    }

    /// Refuses a valid resource that its author cannot mean. An import skips this, because it restores what was stored.
    fn refuse_mistakes(&self, _request: &ResourceRequest) -> Result<(), Invalid> {
        Ok(())
    }

    /// Adds the effects that the write would have to the response of a dry run.
    fn add_dry_run_effects(&self, _request: &ResourceRequest, _response: &mut Self::Response) -> impl Step<()> {
        async { Ok(()) }
    }

    /// Called after the resource has been stored, for follow-up work such as sending it to every Raft group.
    fn after_write(&self, _request: &ResourceRequest, _response: &mut Self::Response) -> impl Step<()> {
        async { Ok(()) }
    }

    /// Returns the notes on a write that a comparison of the visible definitions cannot give.
    fn own_notes(&self, _request: &ResourceRequest) -> Vec<String> {
        Vec::new()
    }

    /// Deletes the resource, and returns the Raft groups that have not confirmed the delete.
    fn delete(request: &ResourceRequest) -> impl Step<Vec<u16>> {
        async {
            request
                .edit(Self::remove(request.resource_key()))
                .await
                .map(|()| Vec::new())
        }
    }

    fn audit_change(&self) -> Change {
        Change::of(Self::WORD, &self.show())
    }
}

pub(super) trait Step<T>: Future<Output = Result<T, ApiError>> + Send {}

impl<T, F: Future<Output = Result<T, ApiError>> + Send> Step<T> for F {}

pub(super) fn routes<R: ApiResource>([of_list, of_get, of_put, of_delete]: [&Operation; 4]) -> Routes {
    let reads = Routes::default().route(of_list, list::<R>).route(of_get, get::<R>);
    reads.route(of_put, put::<R>).route(of_delete, delete::<R>)
}

pub(super) struct Name<R>(pub(super) String, pub(super) PhantomData<R>);

impl<R: ApiResource> PathParameter for Name<R> {
    const DESCRIPTION: &str = R::NAME;
    const EXAMPLE: &str = R::EXAMPLE;

    fn parse(text: String) -> Result<Self, ApiError> {
        TaskId::parse(&text).map_err(|error| ApiError::malformed(format!("the {}'s name {error}", R::NOUN)))?;
        Ok(Self(text, PhantomData))
    }
}

pub(super) struct List<R, T>(pub(super) Vec<T>, pub(super) PhantomData<R>);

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
        let items = generator.subschema_for::<T>();

        json_schema!({
            "description": format!("The {}s of a namespace.", R::NOUN),
            "type": "object",
            "required": [field],
            "properties": {field: {"description": "Sorted by name.", "type": "array", "items": items}},
        })
    }
}

impl ResourceRequest {
    pub(super) fn timeout(&self) -> Option<Duration> {
        self.caller.timeout
    }

    /// Looks up the resource that the request names, as it was before the request.
    pub(super) fn stored_resource<R: ApiResource>(&self) -> Result<&R, ApiError> {
        R::table(&self.directory).get(&self.resource_key()).ok_or_else(|| {
            let namespace = &self.caller.namespace;
            let message = format!("namespace {namespace} has no {} named {:?}", R::NOUN, self.name);
            ApiError::new(R::NOT_FOUND, message)
        })
    }

    fn response_with_owner<R: ApiResource>(&self, directory: &Directory, name: &str, resource: &R) -> R::Response {
        let owner = directory.owner(R::WORD, &flow_key(&self.caller.namespace, name));
        resource.to_response(self, name, owner.cloned())
    }
}

async fn list<R: ApiResource>(
    State(api): Shared,
    caller: ResourceCaller,
) -> Result<Json<List<R, R::Response>>, ApiError> {
    let request = ResourceRequest::for_read(api, caller, String::new()).await?;
    let resources = request.directory.resources_of::<R>(request.caller.namespace.as_str());
    let mut response: Vec<_> = resources
        .map(|(name, resource)| request.response_with_owner(&request.directory, name, resource))
        .collect();
    R::add_status(&request, &mut response).await;
    Ok(Json(List(response, PhantomData)))
}

async fn get<R: ApiResource>(
    State(api): Shared,
    Path(Name(name, _)): Path<Name<R>>,
    caller: ResourceCaller,
) -> Result<Json<R::Response>, ApiError> {
    let request = ResourceRequest::for_read(api, caller, name).await?;
    let mut response = request.response_with_owner(&request.directory, &request.name, request.stored_resource::<R>()?);
    R::add_status(&request, std::slice::from_mut(&mut response)).await;
    Ok(Json(response))
}

type WriteResult<R> = Result<WithExtension<Json<<R as ApiResource>::Response>, Change>, ApiError>;

/// Creates or replaces a resource, such as a calendar, in the directory (the cluster's replicated settings). A dry run
/// only reports what the write would change.
async fn put<R: ApiResource>(
    State(api): Shared,
    caller: ResourceCaller,
    Path(Name(name, _)): Path<Name<R>>,
    QueryFirst(query): QueryFirst<ResourceQuery>,
    QueryFirst(import): QueryFirst<ImportQuery>,
    Json(definition): Json<R::Definition>,
) -> WriteResult<R> {
    let request = ResourceRequest::for_write(api, caller, name).await?;
    if import.imported != Some(true) {
        R::from_definition(&request, definition.clone())?.refuse_mistakes(&request)?;
    }
    store::<R>(request, &query, definition).await
}

/// Changes some fields of a resource that exists.
pub(super) async fn patch<R: ApiResource>(
    State(api): Shared,
    caller: ResourceCaller,
    Path(Name(name, _)): Path<Name<R>>,
    QueryFirst(query): QueryFirst<ResourceQuery>,
    body: JsonBytes<MergePatch>,
) -> WriteResult<R> {
    merge_patch::retry_if_outdated(|| async {
        let request = ResourceRequest::for_patch(&api, &caller, &name).await?;
        let definition = merge_patch::apply(&body, &request.stored_resource::<R>()?.show())?;
        store::<R>(request, &query, definition).await
    })
    .await
}

async fn store<R: ApiResource>(
    request: ResourceRequest,
    query: &ResourceQuery,
    definition: R::Definition,
) -> WriteResult<R> {
    let requested = RawJson::of(&definition).expect("plain structs always encode");
    let edit = edit_that_stores::<R>(&request, definition)?;

    // Even a dry run returns a copy of the directory that includes the edit.
    let edited_directory = request.commit_or_dry_run(edit, query).await?;
    let new_version = &R::table(&edited_directory)[&request.resource_key()];
    // The response shows the resource, and who manages it if it has an owner.
    let mut body = request.response_with_owner(&edited_directory, &request.name, new_version);

    // A dry run changes nothing, so it has no change to record in the audit log.
    let audit_change = if query.dry_run == Some(true) {
        new_version.add_dry_run_effects(&request, &mut body).await?;
        None
    } else {
        new_version.after_write(&request, &mut body).await?;
        R::add_status(&request, std::slice::from_mut(&mut body)).await;
        Some(new_version.audit_change())
    };

    let notes = R::notes_of(&mut body);
    notes.extend(new_version.own_notes(&request));
    if let Ok(old) = request.stored_resource::<R>() {
        notes.extend(side_effects::of_resource(&old.show(), &new_version.show(), &requested));
    }
    Ok(WithExtension(Json(body), audit_change))
}

fn edit_that_stores<R: ApiResource>(request: &ResourceRequest, definition: R::Definition) -> Result<Edit, Invalid> {
    let resource = R::from_definition(request, definition)?;
    Ok(resource.put(request.resource_key(), request.api.clock.wall_ms()))
}

async fn delete<R: ApiResource>(
    State(api): Shared,
    caller: ResourceCaller,
    Path(Name(name, _)): Path<Name<R>>,
) -> Result<Json<Removed>, ApiError> {
    let request = ResourceRequest::for_write(api, caller, name).await?;
    request.stored_resource::<R>()?;
    Ok(Json(Removed {
        unconfirmed_groups: R::delete(&request).await?,
        name: request.name,
        deleted: true,
    }))
}
