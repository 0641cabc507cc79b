//! The operations on flows, namespaces, tokens, backups and the cluster.

use bytes::Bytes;
use http::Method;
use serde_json::Value;

use crate::client::{Client, segment};
use crate::request::{JsonLines, Request};
use crate::sender::Repeat;
use xcron_types::audit::AuditLog;
use xcron_types::backup::{
    BackupCompleted, BackupLogRequest, FreezeStatus, OverduePage, OverdueQuery, RestoreProgress, RestoreRequest,
};
use xcron_types::cluster::{
    Activity, ClockAccepted, ClusterFounded, ClusterSettings, ClusterStatus, FiringResumed, NodeDraining, NodeHealth,
    NodeRemoved, Replicas, RequestLimits, SetReplicas, Verification,
};
use xcron_types::flows::{Flow, FlowLimits, FlowList, PauseFlow};
use xcron_types::health::{ExpiredResolved, HealthReport, ResolveExpired};
use xcron_types::namespaces::{DefaultQuota, NamespaceList, NamespaceStatus, SetQuota};
use xcron_types::tokens::{CreatedToken, Identity, NewToken, SigningSecrets, TokenList, TokenRevoked};

/// Requests about flows. A flow is a set of tasks that share a queue and rate limits.
impl Client {
    /// Lists the flows (sets of tasks that share a queue and rate limits). Add `.param("activity", true)` for their
    /// current load.
    pub fn list_flows(&self) -> Request<FlowList> {
        self.scoped(Method::GET, "/v1/flows")
    }

    /// Reads a flow (a set of tasks that share a queue and rate limits). A flow that was never configured has no
    /// limits.
    pub fn get_flow(&self, name: &str) -> Request<Flow> {
        self.flow(Method::GET, name, "")
    }

    /// Replaces the limits of a flow (a set of tasks that share a queue and rate limits).
    pub fn put_flow(&self, name: &str, limits: &FlowLimits) -> Request<Flow> {
        self.flow(Method::PUT, name, "").body(limits)
    }

    /// Changes some of a flow's limits by a JSON merge patch: omitted limits stay, and `null` removes one.
    pub fn update_flow(&self, name: &str, patch: &Value) -> Request<Flow> {
        self.flow(Method::PATCH, name, "").body(patch)
    }

    /// Pauses a flow (a set of tasks that share a queue). Its tasks send no callbacks until the pause ends.
    pub fn pause_flow(&self, name: &str, pause: &PauseFlow) -> Request<Flow> {
        self.flow(Method::POST, name, "/pause").body(pause)
    }

    /// Ends the pause of a flow.
    pub fn resume_flow(&self, name: &str) -> Request<Flow> {
        self.flow(Method::POST, name, "/resume")
    }

    fn flow(&self, method: Method, name: &str, action: &str) -> Request<Flow> {
        let path = format!("/v1/flows/{}{action}", segment(name));
        self.scoped(method, &path).repeat(Repeat::Always)
    }
}

/// Namespaces and their quotas.
impl Client {
    /// Lists the namespaces that have tasks or a quota.
    pub fn list_namespaces(&self) -> Request<NamespaceList> {
        self.request(Method::GET, "/v1/namespaces")
    }

    /// Reads the quota and usage of a namespace.
    pub fn get_namespace(&self, name: &str) -> Request<NamespaceStatus> {
        self.request(Method::GET, &format!("/v1/namespaces/{}", segment(name)))
    }

    /// Replaces the quota of a namespace.
    pub fn put_namespace(&self, name: &str, quota: &SetQuota) -> Request<NamespaceStatus> {
        let request = self.request(Method::PUT, &format!("/v1/namespaces/{}", segment(name)));
        request.body(quota).repeat(Repeat::Always)
    }

    /// Changes some limits of a namespace's quota by a JSON merge patch.
    pub fn update_namespace(&self, name: &str, patch: &Value) -> Request<NamespaceStatus> {
        let request = self.request(Method::PATCH, &format!("/v1/namespaces/{}", segment(name)));
        request.body(patch).repeat(Repeat::Always)
    }

    /// Reads the default quota of namespaces.
    pub fn get_default_quota(&self) -> Request<DefaultQuota> {
        self.request(Method::GET, "/v1/default-quota")
    }

    /// Replaces the default quota.
    pub fn put_default_quota(&self, quota: &SetQuota) -> Request<DefaultQuota> {
        let request = self.request(Method::PUT, "/v1/default-quota");
        request.body(quota).repeat(Repeat::Always)
    }

    /// Changes some limits of the default quota by a JSON merge patch.
    pub fn update_default_quota(&self, patch: &Value) -> Request<DefaultQuota> {
        let request = self.request(Method::PATCH, "/v1/default-quota");
        request.body(patch).repeat(Repeat::Always)
    }

    /// Reads the limits on the size and rate of requests.
    pub fn limits(&self) -> Request<RequestLimits> {
        self.request(Method::GET, "/v1/limits")
    }
}

/// Tokens, secrets and the audit log.
impl Client {
    /// Lists the API tokens, without their secrets.
    pub fn list_tokens(&self) -> Request<TokenList> {
        self.request(Method::GET, "/v1/tokens")
    }

    /// Creates an API token. The token's secret appears only in this response, so the client does not retry the request
    /// once a node may have received it.
    pub fn create_token(&self, token: &NewToken) -> Request<CreatedToken> {
        self.request(Method::POST, "/v1/tokens").body(token)
    }

    /// Revokes an API token.
    pub fn revoke_token(&self, name: &str) -> Request<TokenRevoked> {
        self.request(Method::DELETE, &format!("/v1/tokens/{}", segment(name)))
    }

    /// Shows what the client's token allows.
    pub fn whoami(&self) -> Request<Identity> {
        self.request(Method::GET, "/v1/whoami")
    }

    /// Reads the secrets that verify the signatures of callbacks. `name` is the receiver's URL, or a task's
    /// `callback.sign_with`.
    pub fn get_secret(&self, name: &str) -> Request<SigningSecrets> {
        self.scoped(Method::GET, &format!("/v1/secrets/{}", segment(name)))
    }

    /// Lists the audit log of all nodes, newest first. To filter it, pass an
    /// [`AuditFilter`](xcron_types::audit::AuditFilter) to [`Request::query`].
    pub fn audit(&self) -> Request<AuditLog> {
        self.request(Method::GET, "/v1/audit")
    }
}

/// Requests about the cluster. Those about "the current node" go to the endpoint that the client is using, and never
/// fail over to another one.
impl Client {
    /// Reads the status of all nodes and Raft groups.
    pub fn cluster(&self) -> Request<ClusterStatus> {
        self.request(Method::GET, "/v1/cluster")
    }

    /// Reads, from each node, the settings that must be equal across the cluster.
    pub fn cluster_settings(&self) -> Request<ClusterSettings> {
        self.request(Method::GET, "/v1/cluster/settings")
    }

    /// Reads the recent load of the cluster.
    pub fn activity(&self) -> Request<Activity> {
        self.request(Method::GET, "/v1/activity")
    }

    /// Succeeds if the current node is ready. Otherwise the error's message is the reason.
    pub fn ready(&self) -> Request<NodeHealth> {
        self.request(Method::GET, "/readyz").repeat(Repeat::Never).node_local()
    }

    /// Reads the health report for the client's namespace. A client without a namespace gets a report on everything
    /// that its token may see.
    pub fn health_report(&self) -> Request<HealthReport> {
        self.scoped(Method::GET, "/v1/health")
    }

    /// Marks failed runs in the namespace as resolved (needing no more attention) if their tasks were removed at the
    /// end of their retention time. `note` records the reason.
    pub fn resolve_expired(&self, note: &str) -> Request<ExpiredResolved> {
        let mut request = ResolveExpired::default();
        note.clone_into(&mut request.note);
        self.scoped(Method::POST, "/v1/fires:resolve-expired").body(&request)
    }

    /// Initialises a new cluster, with the current node as its first member.
    pub fn init_cluster(&self) -> Request<ClusterFounded> {
        self.request(Method::POST, "/v1/cluster/init").node_local()
    }

    /// Moves all replicas off a node, which then leaves the cluster. `id` is the node's id or name.
    pub fn drain_node(&self, id: &str) -> Request<NodeDraining> {
        self.request(Method::POST, &format!("/v1/cluster/nodes/{}:drain", segment(id)))
    }

    /// Removes a dead node from the cluster. `id` is the node's id or name.
    pub fn remove_node(&self, id: &str) -> Request<NodeRemoved> {
        self.request(Method::DELETE, &format!("/v1/cluster/nodes/{}", segment(id)))
    }

    /// Sets the number of replicas of each Raft group.
    pub fn set_replicas(&self, replicas: &SetReplicas) -> Request<Replicas> {
        let request = self.request(Method::PUT, "/v1/cluster/replicas");
        request.body(replicas).repeat(Repeat::Always)
    }

    /// Lets tasks run again after a restore or recovery with `--hold-runs`.
    pub fn resume_firing(&self) -> Request<FiringResumed> {
        self.request(Method::POST, "/v1/cluster/resume-firing")
            .repeat(Repeat::Always)
    }

    /// Checks that the replicas of each Raft group are intact and equal. While the response has `pending` groups, poll
    /// by repeating the request with `.param("run", run)`, using the response's `run`.
    pub fn verify_cluster(&self) -> Request<Verification> {
        self.request(Method::POST, "/v1/cluster/verify")
    }

    /// Tells the current node to trust its wall clock again after that clock has jumped.
    pub fn accept_clock(&self) -> Request<ClockAccepted> {
        self.request(Method::POST, "/v1/clock/accept").node_local()
    }
}

/// Exports and backups.
impl Client {
    /// Exports the tasks, one on each line. `finished` includes finished tasks. Read the whole export with
    /// [`lines`](Request::lines) or [`pages`](Request::pages).
    ///
    /// A client without a namespace exports all namespaces.
    pub fn export(&self, finished: bool) -> Request<JsonLines> {
        self.json_lines("/v1/export").param("finished", finished)
    }

    /// Exports the flows and quotas, one on each line.
    pub fn export_limits(&self) -> Request<JsonLines> {
        self.json_lines("/v1/export/limits")
    }

    /// Reads the first part of a Raft group's snapshot. Each response links to the next part; a link works only once,
    /// and only within a minute.
    pub fn backup_group(&self, group: u16) -> Request<Bytes> {
        let request = self.request::<()>(Method::GET, "/v1/backup").param("group", group);
        request.repeat(Repeat::Never).decode_with(|body| Ok(body.clone()))
    }

    /// Records the time of a finished backup, for the metric `xcron_last_backup_timestamp_seconds`.
    pub fn complete_backup(&self) -> Request<BackupCompleted> {
        self.request(Method::POST, "/v1/backup/complete").repeat(Repeat::Always)
    }

    /// Reads each Raft group's log entries after the positions in `from`, for a continuous backup.
    pub fn backup_log(&self, from: &BackupLogRequest) -> Request<Bytes> {
        let request = self.request::<()>(Method::POST, "/v1/backup/log").body(from);
        request.repeat(Repeat::Always).decode_with(|body| Ok(body.clone()))
    }

    /// Uploads one part of a backup to a node that belongs to no cluster yet, as one step of a restore.
    pub fn restore_cluster(&self, step: &RestoreRequest) -> Request<RestoreProgress> {
        self.request(Method::POST, "/v1/cluster/restore")
            .body(step)
            .repeat(Repeat::Always)
    }

    /// Freezes the cluster, so that it starts no runs and refuses writes. Repeat the request until `draining` is 0,
    /// which means that every callback in flight has an outcome.
    pub fn freeze(&self) -> Request<FreezeStatus> {
        self.request(Method::POST, "/v1/cluster/freeze").repeat(Repeat::Always)
    }

    pub fn unfreeze(&self) -> Request<FreezeStatus> {
        self.request(Method::POST, "/v1/cluster/unfreeze")
            .repeat(Repeat::Always)
    }

    /// For a cluster whose runs are on hold, as after a restore with `--hold-runs`: lists one page of the overdue
    /// runs that would start at once if the hold ended now.
    pub fn list_overdue(&self, from: &OverdueQuery) -> Request<OverduePage> {
        self.request(Method::GET, "/v1/cluster/overdue").query(from)
    }

    fn json_lines(&self, path: &str) -> Request<JsonLines> {
        let request = self.scoped::<()>(Method::GET, path);
        request.decode_with(|body| Ok(JsonLines(body.clone())))
    }
}
