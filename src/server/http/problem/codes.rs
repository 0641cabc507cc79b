//! The table of all problems that `/v1` answers with. `/problems/{code}` shows a row to people.

use hyper::StatusCode;

/// One kind of problem.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Code {
    pub(crate) status: StatusCode,
    /// Stable: clients decide by it.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// When it occurs.
    pub(crate) about: &'static str,
    /// What the client can do.
    pub(crate) advice: &'static str,
}

/// Declares the problems, and [`ALL`] of them.
macro_rules! codes {
    ($($constant:ident: $status:ident $name:literal $title:literal $about:literal $advice:literal;)*) => {
        $(pub(crate) static $constant: Code = Code {
            status: StatusCode::$status,
            name: $name,
            title: $title,
            about: $about,
            advice: $advice,
        };)*
        /// Every problem, in the order of their statuses.
        pub(crate) static ALL: &[&Code] = &[$(&$constant),*];
    };
}

codes! {
    MALFORMED: BAD_REQUEST "malformed" "the request cannot be read"
        "The request is not JSON, or has an unknown field, a field of the wrong kind, or an invalid id, header or parameter."
        "Correct the request: `detail` names the place and the right form.";
    BAD_HOST: BAD_REQUEST "bad_host" "no usable Host"
        "The header `Host` is missing, repeated, or not a host."
        "Send one header `Host` with the host and port that the request goes to. Every HTTP library does.";
    UNAUTHORISED: UNAUTHORIZED "unauthorised" "no valid token"
        "The call needs a token. The request has none, or one that is unknown, revoked or expired."
        "Send the header `Authorization: Bearer TOKEN`. `xcron token create` makes a token.";
    NOT_ALLOWED: FORBIDDEN "not_allowed" "the token does not allow this"
        "The token has a smaller scope than the call needs, or it is for another namespace."
        "Use another token. `GET /v1/whoami` shows what a token allows.";
    FOREIGN_ORIGIN: FORBIDDEN "foreign_origin" "a foreign web page"
        "A web page of another origin has sent the request (`Origin` or `Sec-Fetch-Site`)."
        "Open the address directly, or send the request from a program.";
    FOREIGN_HOST: FORBIDDEN "foreign_host" "a foreign name"
        "The node listens on loopback, and `Host` is the name of another machine."
        "Use `127.0.0.1` or `localhost`, or add the name to the setting `allowed_hosts`.";
    TASK_NOT_FOUND: NOT_FOUND "task_not_found" "no such task"
        "No task has this id, or it was deleted."
        "Check the id. A finished task is shown only until its retention ends.";
    NODE_NOT_FOUND: NOT_FOUND "node_not_found" "no such node"
        "The cluster has no node with this id."
        "`GET /v1/cluster` lists the nodes.";
    TOKEN_NOT_FOUND: NOT_FOUND "token_not_found" "no such token"
        "The cluster has no token with this name."
        "`GET /v1/tokens` lists the tokens.";
    OPERATION_NOT_FOUND: NOT_FOUND "operation_not_found" "no such operation on this node"
        "The node knows no operation with this id. An operation lives on the node that accepted it, and ends with its process."
        "Ask that node, or send the bulk call again.";
    NOT_FOUND: NOT_FOUND "not_found" "no such path"
        "The API has no such path."
        "`/docs` describes every call.";
    METHOD_NOT_ALLOWED: METHOD_NOT_ALLOWED "method_not_allowed" "no such method"
        "The path exists, but not with this method."
        "The header `Allow` names the methods that the path has.";
    REQUEST_TIMEOUT: REQUEST_TIMEOUT "request_timeout" "the request did not come in time"
        "The body of the request did not arrive within `request_timeout_ms`. Nothing was done."
        "Send the same request again.";
    ID_TAKEN: CONFLICT "id_taken" "the id is taken"
        "Another task has this id, or had it until it was deleted within its retention."
        "Choose another id, or change the task with `PUT`.";
    NAME_TAKEN: CONFLICT "name_taken" "the name is taken"
        "There is something else with this name, or there are as many as there may be."
        "Choose another name, or remove what has it.";
    DELETED: CONFLICT "deleted" "the task was deleted"
        "The task was deleted, and its id stays taken until its retention ends."
        "Choose another id.";
    FINISHED: CONFLICT "finished" "the task is finished"
        "The task has no due time left."
        "Give it a new schedule with `PUT`, or fire it with `/run`.";
    FIRING: CONFLICT "firing" "the task is being fired"
        "The task is due within 100 ms, or its fire has no outcome yet."
        "Read the task again in a moment, then repeat the request.";
    NOT_FAILED: CONFLICT "not_failed" "no such failed fire"
        "The task has no failed fire with this id, or the fire was sent again already."
        "`GET /v1/fires` lists the failed fires that can be sent again.";
    NODE_ALONE: CONFLICT "node_alone" "no node can take over"
        "The node is the only one that could hold its groups."
        "Add a node first, or stop this one with a signal.";
    NODE_ALIVE: CONFLICT "node_alive" "the node is alive"
        "Only a dead node can be removed."
        "Drain the node instead.";
    CLOCK_NOT_HELD: CONFLICT "clock_not_held" "nothing to accept"
        "The node holds no jump of its clock."
        "If the node is not ready, `/readyz` has the reason.";
    ALREADY_MEMBER: CONFLICT "already_member" "the node has a cluster"
        "The node belongs to a cluster already."
        "There is nothing to do. `GET /v1/cluster` shows the cluster.";
    CLUSTER_EXISTS: CONFLICT "cluster_exists" "there is a cluster"
        "A reachable node has a cluster, and this node joins it."
        "There is nothing to do: wait until the node is ready.";
    INIT_ELSEWHERE: CONFLICT "init_elsewhere" "another node founds it"
        "Another node is founding the cluster at this moment."
        "Wait until the node is ready.";
    OTHER_SECRET: CONFLICT "other_secret" "another node has another secret"
        "A node in `join` has another cluster secret, or none."
        "Give all nodes the same secret.";
    EXISTS: PRECONDITION_FAILED "exists" "there is such a task"
        "The request had `If-None-Match: *`, and the task exists."
        "Read the task. To replace it, leave the header out.";
    OUTDATED: PRECONDITION_FAILED "outdated" "the task has changed"
        "The task has another revision than `If-Match` demands."
        "Read the task again, and repeat the change on what it is now.";
    TOO_LARGE: PAYLOAD_TOO_LARGE "too_large" "the request is too large"
        "The request is larger than 256 KiB, or `callback.body` than 64 KiB."
        "Send a reference to the data instead of the data.";
    PAST: UNPROCESSABLE_ENTITY "past" "the instant is past"
        "An instant in the request is before now."
        "`detail` has the time of the node. Compare it with your clock.";
    BAD_SCHEDULE: UNPROCESSABLE_ENTITY "bad_schedule" "no such schedule"
        "The schedule cannot be read, or it is never due."
        "Correct it. `POST /v1/schedules:preview` shows the due times of a schedule without a task.";
    BAD_URL: UNPROCESSABLE_ENTITY "bad_url" "no callback can go there"
        "`callback.url` is missing, or no request can be sent to it."
        "Give an address with `http://` or `https://`, without user name and password.";
    OTHER_NAMESPACE: UNPROCESSABLE_ENTITY "other_namespace" "another namespace"
        "The body has another `namespace` than the query string. Without one there, it is `default`."
        "Name the namespace in the query string: `?namespace=billing`.";
    TOO_MANY_REQUESTS: TOO_MANY_REQUESTS "too_many_requests" "a limit is reached"
        "A limit is reached, which `detail` names. Nothing was done."
        "Wait as long as the header `Retry-After` says, and send the same request again.";
    QUOTA_EXCEEDED: TOO_MANY_REQUESTS "quota_exceeded" "the namespace has reached its quota"
        "The namespace has as many pending tasks as its quota allows, or creates too many in a second."
        "Wait, or delete tasks that are not needed. `GET /v1/namespaces/{name}` shows the quota and how much of it is used.";
    NOT_IMPLEMENTED: NOT_IMPLEMENTED "not_implemented" "no such transfer coding"
        "The request has a transfer coding besides `chunked`."
        "Send the body as it is, with `Content-Length` or `chunked`.";
    UNAVAILABLE: SERVICE_UNAVAILABLE "unavailable" "not done"
        "No node can do it at the moment: `detail` says why. Nothing was done."
        "Send the same request again. An election takes about a second.";
    NODE_UNREACHABLE: SERVICE_UNAVAILABLE "node_unreachable" "the node does not answer"
        "The node did not answer."
        "Try again, or stop the node on its machine.";
    NOT_FOUNDED: SERVICE_UNAVAILABLE "not_founded" "no cluster"
        "The cluster could not be founded: `detail` says why."
        "Remove the reason, and repeat the request.";
    UNKNOWN: GATEWAY_TIMEOUT "unknown" "not known whether it was done"
        "No result came in time. The request may have been done."
        "Send the same request again with the same `Idempotency-Key`: it is then done once.";
    DISK_RESERVE: INSUFFICIENT_STORAGE "disk_reserve" "not done: the disk is nearly full"
        "The disk of the node that leads the task's group is nearly full. What is left is kept for deletes and outcomes."
        "Make room on that disk, or try again later.";
}

impl Code {
    /// The path of its page, which is also the `type` of its problem documents.
    pub(crate) fn path(&self) -> String {
        format!("/problems/{}", self.name)
    }

    /// Whether the request may have had an effect.
    pub(crate) fn certainty(&self) -> &'static str {
        if self.status == StatusCode::GATEWAY_TIMEOUT {
            "unknown"
        } else {
            "not_done"
        }
    }

    /// Whether the same request may succeed later. `never`: only a changed request can succeed. `same_request`: at once.
    /// `after`: after `Retry-After`, or after a while.
    pub(crate) fn retry(&self) -> &'static str {
        match self.status {
            StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => "same_request",
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE => {
                "after"
            }
            _ if self.name == "firing" => "after",
            _ => "never",
        }
    }
}
