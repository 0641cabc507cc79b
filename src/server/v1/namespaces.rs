//! `/v1/namespaces` and `/v1/default-quota`: quotas and their usage. `core/quota.rs` has their meaning.

use std::collections::BTreeSet;

use axum::extract::State;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::auth::audit::Change;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::within;
use crate::http::{ApiError, Context, Json, JsonBytes, Operation, Path, PathParameter, Query, Routes, WithExtension};
use crate::v1::channels::redacted_for;
use crate::v1::directory::{edit_for, edit_result, known, newest};
use crate::v1::merge_patch::{self, MergePatch};
use crate::{ApiState, Shared};
use xcron_cluster::router::PendingTasks;
use xcron_core::directory::{Directory, Edit};
use xcron_core::features::alerts::rows::Delivery;
use xcron_core::features::calendars::expiry_warning;
use xcron_core::flow::parts_of;
use xcron_core::form::side_effects;
use xcron_core::quota::FullQuota;
use xcron_schedule::Calendar;
use xcron_types::id::Namespace;
use xcron_types::language::Language;
use xcron_types::namespaces::{DefaultQuota, NamespaceList, NamespaceStatus, Quota, SetQuota};
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&PUT, put)
        .route(&PATCH, patch)
        .route(&GET_DEFAULT, get_default)
        .route(&PUT_DEFAULT, put_default)
        .route(&PATCH_DEFAULT, patch_default)
}

impl PathParameter for Namespace {
    const DESCRIPTION: &str = "The namespace's name.";
    const EXAMPLE: &str = "billing";

    fn parse(text: String) -> Result<Self, ApiError> {
        Self::parse(&text).map_err(|error| ApiError::malformed(format!("the namespace's name {error}")))
    }
}

static LIST: Operation = Operation {
    id: "namespaces",
    summary: "List namespaces with quotas",
    description: "Also lists namespaces with a failing alert channel. With `namespace`, lists only that one, even if it has no quota of its own.",
    ..Operation::get("/v1/namespaces")
};

#[derive(Clone, Copy, Deserialize, JsonSchema)]
struct ListQuery {
    /// Count the pending tasks now, and also list the namespaces that only have such tasks. Defaults to `false`.
    #[schemars(example = true)]
    count: Option<bool>,
}

async fn list(
    State(api): Shared,
    visibility: UrlVisibility,
    only: Option<Namespace>,
    Query(query): Query<ListQuery>,
) -> Result<Json<NamespaceList>, ApiError> {
    let directory = known(&api)?;
    let is_counted = query.count == Some(true);
    let mut pending = PendingTasks::default();
    if is_counted {
        // Without a group, the counts are unknown, but the quotas can still be shown.
        pending = api.tasks.count_pending(only.clone()).await.unwrap_or_default();
    }

    let mut namespaces = match only {
        Some(only) => vec![status(&api, &directory, only.as_str(), visibility).await],
        None => notable_namespaces(&api, &directory, visibility, &pending).await,
    };
    for namespace in &mut namespaces {
        let count = pending.by_namespace.get(&namespace.name).copied();
        namespace.pending = count.or(pending.is_complete.then_some(0)).or(namespace.pending);
    }

    let more = is_counted && !pending.is_complete;
    Ok(Json(NamespaceList { namespaces, more }))
}

/// The namespaces that have a quota, a problem or `pending` tasks.
async fn notable_namespaces(
    api: &ApiState,
    directory: &Directory,
    visibility: UrlVisibility,
    pending: &PendingTasks,
) -> Vec<NamespaceStatus> {
    let with_quotas = directory.with_quotas();
    let with_tasks = pending.by_namespace.iter().filter(|(_, count)| **count > 0);
    let always_listed: BTreeSet<&str> = with_tasks
        .map(|(name, _)| name.as_str())
        .chain(with_quotas.iter().map(|name| name.as_str()))
        .collect();

    let with_rules = directory
        .rules
        .keys()
        .chain(directory.calendars.keys())
        .map(|key| parts_of(key).0);
    let blocked = api.risk_monitor.problems();
    let names: BTreeSet<&str> = with_rules
        .chain(blocked.iter().map(|(name, _)| name.as_str()))
        .chain(always_listed.iter().copied())
        .collect();

    let mut namespaces = join_all(names.into_iter().map(|name| status(api, directory, name, visibility))).await;
    namespaces.retain(|namespace| always_listed.contains(namespace.name.as_str()) || !namespace.problems.is_empty());
    namespaces
}

static GET: Operation = Operation {
    id: "getNamespace",
    summary: "Get a namespace's quota and usage",
    description: "Also works for a namespace without a quota.",
    ..Operation::get("/v1/namespaces/{name}")
};

async fn get(
    State(api): Shared,
    visibility: UrlVisibility,
    Path(name): Path<Namespace>,
    only: Option<Namespace>,
) -> Result<Json<NamespaceStatus>, ApiError> {
    if let Some(only) = only.filter(|only| *only != name) {
        let message = format!("the request is restricted to namespace {only}, but its path names {name}");
        return Err(ApiError::new(Code::NotAllowed, message));
    }
    let mut shown = status(&api, &*known(&api)?, name.as_str(), visibility).await;
    let measured = api.cluster.measure(name.as_str()).await;
    (shown.output_bytes, shown.output_bytes_max) = (measured.output_bytes.into_iter().sum(), measured.output_bytes_max);
    Ok(Json(shown))
}

static PUT: Operation = Operation {
    id: "putNamespace",
    summary: "Set a namespace's quota",
    description: "The quota applies across the cluster, and may be exceeded by what is accepted in two seconds. An omitted limit is \
                  removed, so that the default quota applies.",
    scope: Some(Scope::Admin),
    problems: &[&[Code::NameTaken, Code::Unknown]],
    examples: &[
        r#"{"pending":1000000,"creates_per_second":500,"task_bytes":4096}"#,
        "{}",
    ],
    ..Operation::put("/v1/namespaces/{name}")
};

async fn put(
    State(api): Shared,
    context: Context,
    Path(name): Path<Namespace>,
    Query(mode): Query<QuotaQuery>,
    Json(quota): Json<SetQuota>,
) -> WriteResult<NamespaceStatus> {
    let written = write(&api, &context, Some(&name), mode, &NewQuota::Whole(quota)).await?;
    Ok(written.response_for_namespace(&api, &name).await)
}

static PATCH: Operation = Operation {
    id: "patchNamespace",
    summary: "Update some limits of a namespace's quota",
    description: merge_patch::DESCRIPTION,
    scope: Some(Scope::Admin),
    problems: &[&[Code::NameTaken, Code::Unknown]],
    examples: &[r#"{"pending":2000000}"#],
    ..Operation::patch("/v1/namespaces/{name}")
};

async fn patch(
    State(api): Shared,
    context: Context,
    Path(name): Path<Namespace>,
    Query(mode): Query<QuotaQuery>,
    body: JsonBytes<MergePatch>,
) -> WriteResult<NamespaceStatus> {
    let written = write(&api, &context, Some(&name), mode, &NewQuota::Patch(body)).await?;
    Ok(written.response_for_namespace(&api, &name).await)
}

static GET_DEFAULT: Operation = Operation {
    id: "getDefaultQuota",
    summary: "Get the default quota",
    ..Operation::get("/v1/default-quota")
};

async fn get_default(State(api): Shared) -> Result<Json<DefaultQuota>, ApiError> {
    let quota = public(known(&api)?.default_quota);
    Ok(Json(DefaultQuota::new(quota)))
}

static PUT_DEFAULT: Operation = Operation {
    id: "putDefaultQuota",
    summary: "Set the default quota",
    description: "Each limit applies to every namespace that does not set it, including `default`. An omitted limit is removed.",
    scope: Some(Scope::Admin),
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"attempts_per_second":500,"callbacks_in_flight":200}"#, "{}"],
    ..Operation::put("/v1/default-quota")
};

async fn put_default(
    State(api): Shared,
    context: Context,
    Query(mode): Query<QuotaQuery>,
    Json(quota): Json<SetQuota>,
) -> WriteResult<DefaultQuota> {
    let written = write(&api, &context, None, mode, &NewQuota::Whole(quota)).await?;
    Ok(written.response_for_default())
}

static PATCH_DEFAULT: Operation = Operation {
    id: "patchDefaultQuota",
    summary: "Update some limits of the default quota",
    description: merge_patch::DESCRIPTION,
    scope: Some(Scope::Admin),
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"callbacks_in_flight":400}"#],
    ..Operation::patch("/v1/default-quota")
};

async fn patch_default(
    State(api): Shared,
    context: Context,
    Query(mode): Query<QuotaQuery>,
    body: JsonBytes<MergePatch>,
) -> WriteResult<DefaultQuota> {
    let written = write(&api, &context, None, mode, &NewQuota::Patch(body)).await?;
    Ok(written.response_for_default())
}

type WriteResult<T> = Result<WriteResponse<T>, ApiError>;
type WriteResponse<T> = WithExtension<Json<T>, Change>;

#[derive(Clone, Copy, Deserialize, JsonSchema)]
struct QuotaQuery {
    /// Only validate the write, and return what it would do. Defaults to `false`.
    #[schemars(example = true)]
    dry_run: Option<bool>,
}

enum NewQuota {
    Whole(SetQuota),
    Patch(JsonBytes<MergePatch>),
}

struct WrittenQuota {
    /// The directory with the new quota, even after a dry run.
    directory: Directory,
    notes: Vec<String>,
    change: Change,
}

impl WrittenQuota {
    async fn response_for_namespace(self, api: &ApiState, name: &Namespace) -> WriteResponse<NamespaceStatus> {
        let mut status = status(api, &self.directory, name.as_str(), UrlVisibility::Whole).await;
        status.notes = self.notes;
        WithExtension(Json(status), Some(self.change))
    }

    fn response_for_default(self) -> WriteResponse<DefaultQuota> {
        let mut response = DefaultQuota::new(public(self.directory.default_quota));
        response.notes = self.notes;
        WithExtension(Json(response), Some(self.change))
    }
}

/// Changes the quota of a namespace, or the default quota.
async fn write(
    api: &ApiState,
    context: &Context,
    name: Option<&Namespace>,
    mode: QuotaQuery,
    new: &NewQuota,
) -> Result<WrittenQuota, ApiError> {
    const FULL: &str = "too many namespaces have quotas; remove one, or use the default quota";

    merge_patch::retry_if_outdated(|| async {
        let before = newest(api, context.timeout).await?;
        let old = public(name.map_or(before.default_quota, |name| before.own_quota(name.as_str())));
        let wanted = match new {
            NewQuota::Whole(quota) => *quota,
            NewQuota::Patch(patch) => merge_patch::apply(patch, &old)?,
        };

        let edit = Edit::quota(name.map(Namespace::to_string), stored_form(wanted));
        let directory = before
            .edited(&edit)
            .ok_or_else(|| ApiError::new(Code::NameTaken, FULL))?;
        match new {
            _ if mode.dry_run == Some(true) => {}
            NewQuota::Whole(_) => edit_for(api, None, context.timeout, edit, FULL).await?,
            NewQuota::Patch(_) => {
                let editing = api.directory.edit_if_unchanged(None, edit, &before);
                edit_result(within(context.timeout, editing).await, FULL)?;
            }
        }

        let notes = side_effects::of_limits(&old, &wanted);
        Ok(WrittenQuota {
            directory,
            notes,
            change: Change::of("quota", &wanted),
        })
    })
    .await
}

fn stored_form(wanted: SetQuota) -> FullQuota {
    let narrow = |limit: u64| u32::try_from(limit).ok();
    FullQuota {
        pending: wanted.pending.map(|limit| limit.0),
        creates_per_second: wanted.creates_per_second.and_then(|limit| narrow(limit.0)),
        task_bytes: wanted.task_bytes.and_then(|limit| narrow(limit.0)),
        attempts_per_second: wanted.attempts_per_second.and_then(|limit| narrow(limit.0)),
        callbacks_in_flight: wanted.callbacks_in_flight.and_then(|limit| narrow(limit.0)),
    }
}

async fn status(api: &ApiState, directory: &Directory, name: &str, visibility: UrlVisibility) -> NamespaceStatus {
    let mut status = NamespaceStatus::default();
    name.clone_into(&mut status.name);
    status.quota = public(directory.own_quota(name));
    status.effective = Some(public(directory.quota(name)));
    status.pending = api.tasks.pending_of(name);
    status.problems = problems(api, directory, name, visibility).await;
    status
}

async fn problems(api: &ApiState, directory: &Directory, name: &str, visibility: UrlVisibility) -> Vec<String> {
    let expiry = |(name, calendar): (&str, &Calendar)| {
        expiry_warning(name, &calendar.days, api.clock.wall_ms(), Language::English)
    };
    let mut problems: Vec<String> = directory.calendars_of(name).filter_map(expiry).collect();
    problems.extend(
        api.risk_monitor
            .problems()
            .into_iter()
            .filter(|(of, _)| of == name)
            .map(|(_, line)| line),
    );
    if directory.rules_of(name).next().is_some() {
        match api.alerts.deliveries(name).await {
            Ok(deliveries) => problems.extend(
                redacted_for(deliveries, visibility)
                    .iter()
                    .filter_map(Delivery::problem),
            ),
            Err(_) => problems.push("Alerts may be delayed: the group that sends them is unavailable".to_owned()),
        }
    }
    problems
}

fn public(quota: FullQuota) -> Quota {
    Quota {
        pending: quota.pending,
        creates_per_second: quota.creates_per_second,
        task_bytes: quota.task_bytes,
        attempts_per_second: quota.attempts_per_second,
        callbacks_in_flight: quota.callbacks_in_flight,
    }
}
