// Generated from the OpenAPI document by `scripts/renew.sh`. Do not edit.

export interface paths {
    "/docs": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Show the API reference */
        get: operations["docs"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/docs/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Show a page of the API reference */
        get: operations["docsPage"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/healthz": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Check that the process is alive */
        get: operations["healthz"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/metrics": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get the node's metrics
         * @description In the OpenMetrics text format, or in the Prometheus text format 0.0.4 if `Accept` prefers `text/plain`.
         */
        get: operations["metrics"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/openapi.json": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get this OpenAPI document */
        get: operations["openapi"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/problems": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List the problem codes */
        get: operations["problems"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/problems/{code}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Explain a problem code
         * @description The `type` of a problem document links here.
         */
        get: operations["problem"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/readyz": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Check that the node can serve requests
         * @description The status is 503 while the node starts, stops or cannot serve. `reason` then says why.
         */
        get: operations["readyz"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/activity": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get the cluster's recent activity
         * @description Returns the runs of the last two minutes and their lateness, the tasks due soon, and recent elections. The response is at most about a second old, and its cost does not grow with the number of clients.
         */
        get: operations["activity"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/alerts": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List alert rules */
        get: operations["alerts"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/alerts/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get an alert rule */
        get: operations["getAlert"];
        /**
         * Create or replace an alert rule
         * @description The rule applies to every outcome after the response, except in its `unconfirmed_groups`.
         */
        put: operations["putAlert"];
        post?: never;
        /** Delete an alert rule */
        delete: operations["deleteAlert"];
        options?: never;
        head?: never;
        /**
         * Update an alert rule
         * @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole.
         */
        patch: operations["patchAlert"];
        trace?: never;
    };
    "/v1/alerts/{name}/messages": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List an alert rule's latest messages */
        get: operations["listAlertMessages"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/audit": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List the audit log
         * @description Returns the entries of all nodes, newest first, and by default 1,000 on a page. Each node lists its last 10,000 changes, 1,000 reads and 1,000 denied requests. The caller with the most entries loses them first. `audit.log` and `refused.log` in its data directory hold more. Writes to timers are recorded only if `audit_writes` is set.
         */
        get: operations["audit"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/backup": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Read a group for a backup
         * @description Used by `xcron backup create`. The `Link` header points to the group's next part; it works once, within a minute.
         */
        get: operations["backup"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/backup/complete": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Record a finished backup
         * @description The last step of `xcron backup create`. Sets the metric `xcron_last_backup_timestamp_seconds`.
         */
        post: operations["completeBackup"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/backup/log": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Read the new entries of all groups
         * @description Used by `xcron backup follow`. Sets the metric `xcron_continuous_backup_timestamp_seconds`.
         */
        post: operations["backupLog"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/calendars": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List calendars */
        get: operations["calendars"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/calendars/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get a calendar */
        get: operations["getCalendar"];
        /**
         * Create or replace a calendar
         * @description Every run that is due after the response follows the new calendar, except in its `unconfirmed_groups`. No run is repeated, or moved into the past.
         */
        put: operations["putCalendar"];
        post?: never;
        /** Delete a calendar */
        delete: operations["deleteCalendar"];
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/callbacks:test": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Send a test call
         * @description This node sends the callback once, with the header `xcron-test: true`, and waits up to 7 seconds. The rules for targets, signatures and credentials apply as for a run, but nothing is stored and no alert is raised. The status is 200 even if the call fails: check `delivered`. A long job is told to stop at its first report.
         */
        post: operations["testCallback"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/channels": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List channels */
        get: operations["channels"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/channels/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get a channel */
        get: operations["getChannel"];
        /**
         * Create or replace a channel
         * @description `***` keeps a stored secret, but only for the same `kind`, scheme, host and port. A namespace's first channel gets the alert rule `fallback`, so that it hears of failed and overdue work.
         */
        put: operations["putChannel"];
        post?: never;
        /** Delete a channel */
        delete: operations["deleteChannel"];
        options?: never;
        head?: never;
        /**
         * Update a channel
         * @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole.
         */
        patch: operations["patchChannel"];
        trace?: never;
    };
    "/v1/channels/{name}/test": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Send a test message
         * @description This node sends one message, without a retry. The status is 200 even if the service refuses it: check `sent`. A namespace may make 4 tests at a time and per second, including its test calls.
         */
        post: operations["testChannel"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/clock": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Read this node's clock */
        get: operations["clock"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/clock/accept": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Accept a clock jump
         * @description Trusts the wall clock again after a large jump. Affects only this node.
         */
        post: operations["acceptClock"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/clock/advance": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Advance the test clock
         * @description Only on a node of `xcron dev --clock`. Makes every callback on the way, in the order of time, and streams a line for each attempt: `event` is `attempt`, with `at`, `namespace`, `task`, `fire_id`, `due_at`, `attempt` and, if there was a response, `status`. The last line has the `event` `done`, and `at`. Closing the connection stops the clock where it is.
         */
        post: operations["advanceClock"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get the cluster's status
         * @description Returns the nodes, groups and problems as this node sees them.
         */
        get: operations["cluster"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/freeze": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Freeze the cluster
         * @description Holds all runs and refuses writes, but takes outcomes and reports. Once `draining` is 0, a backup has everything.
         */
        post: operations["freeze"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/generations:raise": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Raise the generations for an import
         * @description A receiver refuses a lower `xcron-generation` than it has seen. This derives all of them from the clock, as a restore does. Each group holds its runs for up to a second, until none is in flight. It is safe to repeat.
         */
        post: operations["raiseGenerations"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/init": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Create the cluster
         * @description Send it to one node that is waiting for a cluster. It also succeeds on a node that has created its cluster by itself since it started.
         */
        post: operations["init"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/nodes/{id}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        post?: never;
        /**
         * Remove a dead node
         * @description Its replicas are replaced immediately. If it starts again, it drains itself.
         */
        delete: operations["removeNode"];
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/nodes/{id}:drain": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Drain a node
         * @description The node moves its replicas to the other nodes, and then exits.
         */
        post: operations["drain"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/overdue": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List the overdue runs of all namespaces
         * @description While runs are on hold, these are the ones that would start when the hold ends.
         */
        get: operations["listOverdue"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/replicas": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        /**
         * Set the number of replicas
         * @description Applies to every group. Null leaves it to the nodes' settings.
         */
        put: operations["replicas"];
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/restore": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Create the cluster from a backup
         * @description Used by `xcron cluster init --from-backup`, on a node that is waiting for a cluster. Runs are on hold afterwards.
         */
        post: operations["restore"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/resume-firing": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Resume runs after a restore or recovery
         * @description Overdue tasks then follow their `misfire` policy. Has no effect unless runs are on hold.
         */
        post: operations["resumeFiring"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/settings": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get the settings of all nodes
         * @description Returns the settings that do not depend on the machine, and fingerprints of the keys. `xcron join` copies them.
         */
        get: operations["clusterSettings"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/unfreeze": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * End a freeze
         * @description Overdue tasks then follow their `misfire` policy.
         */
        post: operations["unfreeze"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/cluster/verify": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Verify and repair all replicas
         * @description Checks the rows of every replica, compares the replicas of each group, and repairs damaged ones. Returns immediately: poll with the response's `run` until `pending` is 0.
         */
        post: operations["verifyCluster"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/default-quota": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get the default quota */
        get: operations["getDefaultQuota"];
        /**
         * Set the default quota
         * @description Each limit applies to every namespace that does not set it, including `default`. An omitted limit is removed.
         */
        put: operations["putDefaultQuota"];
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        /**
         * Update some limits of the default quota
         * @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole.
         */
        patch: operations["patchDefaultQuota"];
        trace?: never;
    };
    "/v1/events": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Stream the events of this node
         * @description Server-sent events, until either side closes the connection. `fire`: a run ended in a group that this node leads; it has the fields of an outcome. To see every run, subscribe to every node. `leader`: the node gained or lost the leadership of a group. `node`: another node came or went. `lost`: the client read too slowly, and `count` events were dropped. On request, every second: `tick` with the node's time, and `activity`, which is `GET /v1/activity` with only the latest `seconds` and the newest of `changes`. A token that is restricted to one namespace gets only `fire`, `lost` and `tick`.
         */
        get: operations["events"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/export": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Export tasks
         * @description Returns one JSON object per line, about a megabyte at a time. The `Link` header points to the rest.
         */
        get: operations["export"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/export/limits": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Export flows, quotas, calendars, channels and alert rules
         * @description Returns one JSON object per line, including the secrets of channels. `xcron export` writes them before the tasks.
         */
        get: operations["exportLimits"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/fires": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List failed runs
         * @description The failed runs of all tasks that are neither retried nor resolved, in the order in which they failed.
         */
        get: operations["listFailed"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/fires:redrive": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Retry failed runs
         * @description Sends failed runs again with their original `webhook-id`. A run that is named by its id and waits for its next attempt gets that attempt now. A filter selects no run that is listed with an `omission`. Each run succeeds or is refused on its own.
         */
        post: operations["redrive"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/fires:resolve": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Resolve open failures
         * @description Closes open failures without sending anything, because their work was done in another way or is not needed. They cannot be retried afterwards. Each run succeeds or is refused on its own.
         */
        post: operations["resolveFires"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/fires:resolve-expired": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Resolve the failures of expired tasks
         * @description A failed task that reaches the end of its retention leaves a count in the health report. This sets the namespace's count to zero.
         */
        post: operations["resolveExpired"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/fires:retry": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Retry all unfinished runs
         * @description Retries the matching open failures, and makes the next attempt of the matching waiting runs due now. Each run keeps its `webhook-id`. Repeat the request with `next_page_token` until that is null.
         */
        post: operations["retryRuns"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/flows": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** List flows with limits */
        get: operations["flows"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/flows/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get a flow's limits
         * @description Also works for a flow without limits. To list the tasks that wait for it, use `GET /v1/tasks` with `due_before` and `flow` or `target`.
         */
        get: operations["getFlow"];
        /**
         * Set a flow's limits
         * @description They apply across the cluster within a second. An omitted limit is removed.
         */
        put: operations["putFlow"];
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        /**
         * Update some of a flow's limits
         * @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole.
         */
        patch: operations["patchFlow"];
        trace?: never;
    };
    "/v1/flows/{name}/pause": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Pause a flow
         * @description No new callbacks start; for a target, also those of named flows. Due runs wait until the flow is resumed, or until `until`. A paused flow keeps the end and the note that the request omits.
         */
        post: operations["pauseFlow"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/flows/{name}/resume": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /** Resume a flow */
        post: operations["resumeFlow"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/forecast": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Forecast the next 24 hours
         * @description Counts the runs of each minute, in total and for the busiest targets, and says when their bursts will end. Large numbers of tasks are sampled. For the exact count of a minute, pass `at`.
         */
        get: operations["forecast"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/health": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get the health report
         * @description Lists overdue work, open failures, and the problems of nodes, backups, channels and calendars, for all namespaces that the token may see. The response is 200 whatever was found: read `status`.
         */
        get: operations["healthReport"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/ledgers": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List retired ledgers
         * @description The ledgers of tasks that were deleted or have lost their `period`: of every namespace, unless the request or its token names one.
         */
        get: operations["listLedgers"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/limits": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get this node's request limits
         * @description A request that exceeds a limit gets an error that names it. For quotas, see `/v1/namespaces/{name}`; for limits on callbacks, `/v1/flows`.
         */
        get: operations["limits"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/namespaces": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List namespaces with quotas
         * @description Also lists namespaces with a failing alert channel. With `namespace`, lists only that one, even if it has no quota of its own.
         */
        get: operations["namespaces"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/namespaces/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get a namespace's quota and usage
         * @description Also works for a namespace without a quota.
         */
        get: operations["getNamespace"];
        /**
         * Set a namespace's quota
         * @description The quota applies across the cluster, and may be exceeded by what is accepted in two seconds. An omitted limit is removed, so that the default quota applies.
         */
        put: operations["putNamespace"];
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        /**
         * Update some limits of a namespace's quota
         * @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole.
         */
        patch: operations["patchNamespace"];
        trace?: never;
    };
    "/v1/operations": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List bulk operations
         * @description Only those that this node accepted, newest first.
         */
        get: operations["listOperations"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/operations/{id}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get the progress of a bulk operation */
        get: operations["getOperation"];
        put?: never;
        post?: never;
        /**
         * Cancel a bulk operation
         * @description Changes that it has already made are not undone.
         */
        delete: operations["cancelOperation"];
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/reports/{token}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Report on a long job
         * @description The receiver of a callback with `completion` posts heartbeats and the outcome to the callback's `xcron-report-url`. No token is needed. Retry after 408, 429 and 5xx, also at the other origins in `xcron-report-origins`, and give up after any other error.
         */
        post: operations["reportJob"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/reports/{token}/output": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Send the output of a running job
         * @description Post the end of the job's output every few seconds to its `xcron-report-url`, followed by `/output`. No token is needed. An update is no heartbeat, and is kept in memory only: send it again even if it has not changed, and ignore errors.
         */
        post: operations["sendJobOutput"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/runs": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List runs
         * @description The finished runs of the last 7 days, newest first: those of recurring tasks, long jobs, manual retries, and every run that was not delivered, except for timers that were cancelled before any attempt. With `status`, the runs in progress. A page may be short or empty before the last one.
         */
        get: operations["listRuns"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/schedules:preview": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Preview a schedule
         * @description Describes a schedule and lists its next runs, without creating a task.
         */
        post: operations["preview"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/secrets/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get a signing secret
         * @description Every target (scheme, host and port) and every name has a secret in each namespace, which is derived from the cluster secret.
         */
        get: operations["getSecret"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/stats": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Count runs over time
         * @description The runs that have ended in the last 7 days, by verdict and by state. It includes those that the list of runs omits.
         */
        get: operations["getStats"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List tasks
         * @description A page may be short or empty before the last one: the list ends when `next_page_token` is null. A list may miss very recent writes.
         */
        get: operations["listTasks"];
        put?: never;
        /**
         * Create a task
         * @description With an `id` or an `Idempotency-Key`, the request is safe to retry: if the same task already exists, the response is 200 and no second task is created. If that task has finished, it does not run again, and `finished` says how it ended.
         */
        post: operations["postTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Get a task
         * @description Returns the definition, the state and the latest outcomes. Unknown query parameters are ignored, and listed in the `xcron-ignored-parameters` header.
         */
        get: operations["getTask"];
        /**
         * Create or replace a task
         * @description After the response, no attempt starts with the old definition. A request that changes nothing succeeds and keeps the revision. An edited `GET` response with an unchanged schedule keeps the task's due time, and does not run a finished task again. It is refused if its `revision` is outdated, or if it would send a timer again without `restart`. `revive` reuses the id of a deleted task, and `restart` makes a debounce timer. An omitted field that a client may not know, such as `period`, may keep its stored value, which `notes` then says. To remove such a field, set it to `null`, or send the header `xcron-known-fields: *`.
         */
        put: operations["putTask"];
        post?: never;
        /**
         * Delete a task
         * @description After the response, no attempt starts. `fired` says whether the delete came before the callback. Repeating the request gives the same response until the task's retention ends. A dry run lists the periods that would stay unfinished, and ignores `if_unsent`.
         */
        delete: operations["dropTask"];
        options?: never;
        head?: never;
        /**
         * Update a task
         * @description The body is a JSON merge patch (RFC 7396): omitted fields are kept, and `null` resets a field to its default. Another kind of schedule replaces the stored kind. A timer that was or may have been sent gets a new run only with `restart`.
         */
        patch: operations["patchTask"];
        trace?: never;
    };
    "/v1/tasks/{id}/backfill": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Backfill past runs
         * @description Runs the scheduled times in the range that are known to be undone. An open failure keeps its `webhook-id`. If the range has more than one request can queue, continue from `next_from`. A task with `period` runs only the failed and missed periods that begin in the range.
         */
        post: operations["backfill"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/cancel-run": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Cancel a run
         * @description The run ends as `cancelled`, and the schedule continues. The next report of a long job is answered with `{"cancel": true}`.
         */
        post: operations["cancelRun"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/deletion": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Show when a task was deleted
         * @description And whether its callback came first. It is known until the task's id is free again.
         */
        get: operations["getDeletion"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/explain": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Explain a task
         * @description Says in plain language when the task runs, what it is waiting for, and how its latest runs ended.
         */
        get: operations["explain"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/fires": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List a task's past runs
         * @description Newest first, with their attempts, and on the first page the runs in progress. The bodies of responses, the messages of errors and jobs, and the output of jobs require the scope `write`.
         */
        get: operations["listFires"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/import": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Import a task
         * @description The body is the task's line from `GET /v1/export`. The task continues with its pause, its unfinished runs and its open failures, which keep their `webhook-id`. The request is safe to repeat.
         */
        post: operations["importTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/import-ledger": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Import a ledger
         * @description Fills the task's unused ledger. If the id has no ledger, this one is kept as a retired ledger. A ledger in use is never changed.
         */
        post: operations["importLedger"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/output": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Read the output of a task's running jobs
         * @description The latest output that each running job has sent. Once a job has ended, its output is in the task's past runs.
         */
        get: operations["getLiveOutput"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/pause": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Pause a task
         * @description A recurring task skips the runs that are due during the pause. A timer and pending retries wait until it ends.
         */
        post: operations["pauseTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/periods": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List a task's periods
         * @description Newest first: every period whose due time has come, or that a client has run. It also works after the task was deleted or has lost its `period`.
         */
        get: operations["listPeriods"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/periods/{label}/resolve": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Resolve a period
         * @description Closes it without a run, because its work was done in another way or is not needed. Tasks that need it go on.
         */
        post: operations["resolvePeriod"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/position": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Continue an exported task
         * @description For imports: sets the next run, without replacing a later one as a touch would. It has no effect once the task has had a due time, or was touched.
         */
        post: operations["positionTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/purge-ledger": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Purge a retired ledger
         * @description Discards the ledger with its unfinished periods. A later task with this id can then repeat its closed periods.
         */
        post: operations["purgeLedger"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/request": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Show the request of a run
         * @description The task's present callback, with the values that its placeholders have for this run, and without secrets. A retry sends exactly this. `last_success` is known only for runs that are in progress or open failures.
         */
        get: operations["getRequest"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/resume": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /** Resume a task */
        post: operations["resumeTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/revisions": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List a task's edits
         * @description A recurring task remembers its last 20 edits: who, when, the note, and what changed. Secrets are `***`.
         */
        get: operations["listRevisions"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/rollback": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Put an earlier revision back
         * @description This is an edit like any other, and makes a new revision. Secrets keep their present values.
         */
        post: operations["rollbackTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/run": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Run a task now
         * @description The run is in addition to the schedule, and works for paused and finished tasks too. Send an `Idempotency-Key` to make the request safe to retry. A task with `period` runs the named period, or else its oldest open one. For other tasks, `notes` warns if an earlier run is waiting for a retry, because both runs will be sent. With `body`, any task runs once with that body, and its definition and periods stay as they are.
         */
        post: operations["runTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/skip-next": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /** Skip the next run */
        post: operations["skipNext"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/touch": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Reschedule the next run
         * @description Use it to extend a timeout each time a client is active.
         */
        post: operations["touchTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks/{id}/undelete": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Undo the delete of a task
         * @description For `xcron import --undelete`. The body is the exported definition, and the task continues from its state at the delete. Runs that may have been sent are in doubt, and are not sent again. An existing task is never changed, so the request is safe to repeat. Repeat it after `outdated`, which means that another write came in between.
         */
        post: operations["undeleteTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks:batch": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Create and delete many tasks
         * @description Each item has its own result, in the order of the items. The response is streamed, and has the format of the request: JSON or NDJSON.
         */
        post: operations["batch"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks:bulk": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Pause, resume, delete, run or update all matching tasks
         * @description Send the request with `dry_run` first: the response (200) counts the matching tasks. Then send it again with that response's `confirm`, which starts an operation (202). Repeating that returns the same operation, and starts it again only if it was interrupted.
         */
        post: operations["bulk"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tasks:count": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * Count tasks
         * @description Counts the tasks that a list with the same filter has. It reads them, so beyond `limit` the numbers are lower bounds.
         */
        get: operations["countTasks"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tokens": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /**
         * List tokens
         * @description A token's secret is returned only once, when it is created.
         */
        get: operations["tokens"];
        put?: never;
        /**
         * Create a token
         * @description The response contains the token, which cannot be retrieved again. Other nodes accept it within a second. If the caller is restricted to a namespace, so is the new token: it is named `namespace:name`, and expires no later than the caller's.
         */
        post: operations["postToken"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/tokens/{name}": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        post?: never;
        /**
         * Revoke a token
         * @description Other nodes reject it within a second. A node that is cut off from the cluster rejects all tokens after five minutes.
         */
        delete: operations["revokeToken"];
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/v1/whoami": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get the caller's name and scope */
        get: operations["whoami"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/xcron/createTask": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Create a task
         * @description Unknown fields are ignored. So is an invalid value in a field that the original API lacks. The `xcron-ignored-fields` header names them.
         */
        post: operations["createTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/xcron/deleteTask": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /** Delete a task */
        post: operations["deleteTask"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    "/xcron/queryTask": {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        /** Get a task */
        get: operations["queryTask"];
        put?: never;
        post?: never;
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
}
export interface webhooks {
    alert: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * An alert rule has a message
         * @description Sent to the `url` of a channel of the kind `webhook`, at least once.
         */
        post: operations["alert"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    batch: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * Several tasks are due
         * @description Sent to `callback.url` instead of `callback` if the tasks have `callback.batch`.
         */
        post: operations["callbackBatch"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    callback: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * A task is due
         * @description Sent to `callback.url`. The task chooses the method, the body and further headers. By default it is a `POST` of JSON, delivered at least once.
         */
        post: operations["callback"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
    result: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        get?: never;
        put?: never;
        /**
         * A run has an outcome
         * @description Sent to `callback.on_result.url`, with a `webhook-id` of its own and up to 3 attempts.
         */
        post: operations["result"];
        delete?: never;
        options?: never;
        head?: never;
        patch?: never;
        trace?: never;
    };
}
export interface components {
    schemas: {
        /** @description A namespace with recent callbacks or flow limits. */
        ActiveNamespace: {
            /** @description Whether the latest attempt failed in any of the namespace's flows. */
            failing: boolean;
            /** @description The namespace's name. */
            name: string;
        };
        /** @description The recent activity of the whole cluster. */
        Activity: {
            /**
             * Format: date-time
             * @description When these figures were collected.
             */
            at: string;
            /** @description Recent elections and replica moves, newest first. A node records them only while its activity is being polled. */
            changes: components["schemas"]["ClusterChange"][];
            /** @description The tasks that are due within 1, 10 and 60 seconds. */
            due: components["schemas"]["DueSoon"][];
            /** @description The number of Raft groups without a leader. Their tasks do not run, and are missing from the other figures. */
            groups_without_leader: number;
            /** @description The number of callbacks in flight. */
            in_flight: number;
            /** @description Totals for the last minute. */
            minute: components["schemas"]["Period"];
            /** @description Up to 50 namespaces with recent callbacks or flow limits, failing ones first. */
            namespaces: components["schemas"]["ActiveNamespace"][];
            /** @description The disks of the nodes that responded. */
            nodes: components["schemas"]["NodeDisk"][];
            /** @description The number of tasks with a run or a retry ahead. */
            pending: number;
            /** @description The number of `problems` in `GET /v1/cluster`. */
            problems: number;
            /** @description The number of attempts in the last minute, by how they ended, such as `http_200` or `timeout`. */
            reasons: {
                [key: string]: number;
            };
            /** @description Totals for each of the last 120 whole seconds, oldest first. */
            seconds: components["schemas"]["Period"][];
            /** @description The number of runs that are due and waiting to start. Counts only those in memory. */
            waiting: number;
        };
        /** @description How far the test clock moves. Set exactly one of `by` and `to`. */
        AdvanceRequest: {
            /**
             * @description Advance the clock by this duration.
             * @example 90s
             * @example 1h30m
             */
            by?: string | null;
            /**
             * Format: date-time
             * @description Advance the clock to this time. Runs that are due exactly then are included.
             */
            to?: string | null;
            /**
             * @description How long, in real time, the clock waits for each long job to report its result. Default: `10s`.
             * @example 90s
             * @example 1h30m
             */
            wait?: string | null;
        };
        /** @description An alert rule. */
        Alert: {
            /** @description The names of 1 to 8 channels of the namespace. Empty only with `when.ignore`. */
            channels: string[];
            /**
             * Format: date-time
             * @description When the rule was created.
             */
            created_at: string;
            /**
             * @description The minimum time between two messages of this rule, from `1s` to `24h`. Events in between are combined into one digest. Default: `1m`.
             * @example 90s
             * @example 1h30m
             */
            digest?: string | null;
            /** @description The tasks that the rule watches. Default: all tasks of the namespace. */
            match?: components["schemas"]["AlertMatch"];
            /** @description The rule's name, unique in its namespace. */
            name: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The `--owner` of the `xcron apply` that manages it. Omitted if it has none. */
            owner?: string;
            /** @description The groups that have not confirmed the rule change yet. They keep using the old rules until they have a leader. Omitted if there are none. */
            unconfirmed_groups?: number[];
            /** @description The events that the rule reports. Default: `{"failed":{},"lost":true}`. */
            when?: components["schemas"]["AlertWhen"] | null;
        };
        /** @description Which events of which tasks are sent to which channels. */
        AlertDefinition: {
            /** @description The names of 1 to 8 channels of the namespace. Empty only with `when.ignore`. */
            channels: string[];
            /**
             * @description The minimum time between two messages of this rule, from `1s` to `24h`. Events in between are combined into one digest. Default: `1m`.
             * @example 90s
             * @example 1h30m
             */
            digest?: string | null;
            /** @description The tasks that the rule watches. Default: all tasks of the namespace. */
            match?: components["schemas"]["AlertMatch"];
            /** @description The events that the rule reports. Default: `{"failed":{},"lost":true}`. */
            when?: components["schemas"]["AlertWhen"] | null;
        };
        /** @description The alert rules of a namespace. */
        AlertList: {
            /** @description Sorted by name. */
            alerts: components["schemas"]["Alert"][];
        };
        /** @description Selects tasks, either by labels or by ids. */
        AlertMatch: {
            /** @description A task must have all of these labels. */
            labels?: {
                [key: string]: string;
            };
            /** @description The ids of 1 to 100 tasks, instead of `labels`. They need not exist yet. */
            tasks?: string[] | null;
        };
        /** @description The latest messages of an alert rule. */
        AlertMessageList: {
            /** @description The messages that a channel has not accepted yet, and the latest 20 that were sent. Newest first. */
            messages: components["schemas"]["ListedMessage"][];
        };
        /** @description One message of an alert rule. Counts all of its events, and describes a few in full. */
        AlertNotification: {
            /** @description The name of the rule. Null in a test message, which has no events. */
            alert: string | null;
            /** @description The events by kind, target and reason: up to 20 combinations. */
            counts: components["schemas"]["NotifiedCount"][];
            /**
             * Format: date-time
             * @description When the message was composed.
             */
            created_at: string;
            /** @description Up to 10 of the events. */
            events: components["schemas"]["NotifiedEvent"][];
            /** @description The message's id, which is also sent as the `webhook-id` header. */
            id: string;
            /** @description With `when.incidents`: all open incidents, and those that have ended since the last message. Omitted if there are none, and in the list of a rule's messages. */
            incidents?: components["schemas"]["NotifiedIncident"][];
            /** @description The namespace of the rule and its tasks. */
            namespace: string;
            /** @description The message as plain text, altered so that chat services do not act on mentions or markup in it. */
            text: string;
            /** @description The exact number of events of each kind. */
            totals: {
                [key: string]: number;
            };
        };
        /** @description The events that an alert rule reports. Set at least one. The rule also reports when a task that it alerted on recovers. */
        AlertWhen: {
            /** @description Also report the problems of the cluster and its nodes, and all work that no other working rule reports. A webhook gets these only with `incidents`. Needs a token for all namespaces. Default: `true` if the rule is in the namespace `default`, has `failed` but no `match`, and was not written with a team's token. */
            cluster?: boolean | null;
            /** @description Alert when a run fails. */
            failed?: components["schemas"]["WhenFailed"] | null;
            /** @description Leave out the tasks that another rule ignores, or whose failures it sends to the same channels. A namespace's first channel gets such a rule, named `fallback`. */
            fallback?: boolean;
            /** @description Report nothing, and keep the matching tasks out of the rule that covers the cluster. Needs a token for all namespaces, and no channel or other condition. */
            ignore?: boolean;
            /** @description Send a few messages for each incident, including the health report's findings, instead of a digest of all events. Default: `true` for chats and mail, and `false` for webhooks. `pagerduty` always gets incidents. */
            incidents?: boolean | null;
            /**
             * @description Alert when a run starts more than this long after its due time, from `1s` to `365d`.
             * @example 90s
             * @example 1h30m
             */
            late?: string | null;
            /** @description Alert when an edit cancels a run, or when a run is skipped although neither a client nor the task's own policy asked for that. */
            lost?: boolean;
            /**
             * @description Alert when a recurring task has had no successful run for this long, from `1s` to `365d`.
             * @example 90s
             * @example 1h30m
             */
            no_success_for?: string | null;
            /** @description Alert when a run or period is unfinished after its task's `overdue_after`. Default: `true` if the rule has `failed`. */
            overdue?: boolean | null;
            /**
             * @description Alert when a job or a request has been running for this long, from `1s` to `365d`.
             * @example 90s
             * @example 1h30m
             */
            running_longer_than?: string | null;
            /** @description Alert when a run is skipped. */
            skipped?: boolean;
        };
        /** @description One attempt to deliver a callback. */
        Attempt: {
            /** @description The attempt's number within its run, starting at 1. */
            attempt: number;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`, or of a rejected response, such as `not_json`. */
            cause?: string | null;
            /** @description Why there was no response, if `callback.capture` kept it. */
            error?: components["schemas"]["AttemptError"] | null;
            /** @description The value of the attempt's `xcron-generation` header. */
            generation: number;
            /** @description How the long job that the attempt started has ended, such as `job_failed` or `heartbeat_lost`, if that is known. */
            job_reason?: string | null;
            /** @description A report that arrived after the run had its outcome. It did not change the verdict. */
            late_report?: components["schemas"]["AttemptReport"] | null;
            /** @description The index of the attempt's result in the Raft log of the task's group. */
            log_index: number;
            /** @description The id of the node that made the attempt. */
            node: string;
            /** @description How the attempt ended, such as `http_200` or `timeout`. `unknown` means that the attempt is known only from its long job's reports: `started_at` is then the time of a report, and the node and the numbers are zero. */
            reason: string;
            /** @description The report that ended the long job, or else its latest heartbeat. */
            report?: components["schemas"]["AttemptReport"] | null;
            /** @description The target's response, if `callback.capture` kept it. A task keeps the responses of its newest 20 attempts. */
            response?: components["schemas"]["AttemptResponse"] | null;
            /** @description Whether any part of the request may have left the node. */
            sent: boolean;
            /**
             * Format: date-time
             * @description When the attempt started.
             */
            started_at: string;
            /** @description How long the attempt took, in milliseconds. */
            took_ms: number;
        };
        /** @description Why an attempt got no response. */
        AttemptError: {
            /** @description The address that was tried, such as `192.0.2.1:443`. Several are separated by commas. Absent if the host name did not resolve. */
            address?: string | null;
            /** @description The error message. Shown only with the scope `write`. */
            message?: string | null;
        };
        /** @description A heartbeat or final report of a long job. The message and the output are shown only to a token with the scope `write`. */
        AttemptReport: {
            /**
             * Format: date-time
             * @description When the report arrived.
             */
            at: string;
            /** @description The job's message. */
            message?: string | null;
            /** @description The job's output. */
            output?: string | null;
            /**
             * Format: double
             * @description How much of the job was done, from 0 to 1.
             */
            progress?: number | null;
            /** @description The state that the job reported. */
            status: components["schemas"]["ReportedStatus"];
        };
        /** @description A target's response, with secrets replaced by `***`. The body is shown only to a token with the scope `write`. */
        AttemptResponse: {
            /** @description The first 1 KiB of the body, if it is UTF-8. */
            body?: string | null;
            /** @description The first 1 KiB of the body in base64, if the body is not UTF-8. */
            body_base64?: string | null;
            /** @description The `content-type` header, if there was one. */
            content_type?: string | null;
            /** @description The HTTP status. */
            status: number;
            /** @description Whether the body was longer than what is kept. Nothing is kept of a compressed body. */
            truncated: boolean;
        };
        /** @description One change, read or denied request. */
        AuditEntry: {
            /** @description For tasks, `create`, `put`, `patch`, `delete`, `pause` and so on. Otherwise the operation id. */
            action: string;
            /**
             * Format: date-time
             * @description When the entry was recorded.
             */
            at: string;
            /** @description The filter of a bulk request, as the query string of a list. Empty means all tasks. */
            filter?: string | null;
            /** @description The client's address and port. Behind a trusted proxy, the forwarded address, usually without a port. */
            from: string | null;
            /** @description Whether the request was a change or a read, or was refused. */
            kind: components["schemas"]["AuditKind"];
            /** @description The request's method. */
            method: string;
            /** @description The request's namespace. */
            namespace?: string | null;
            /** @description The node that received the request: its name, or its id if it has none. */
            node?: string | null;
            /** @description The id of the operation that a bulk request started. */
            operation?: string | null;
            /** @description The request's path and known query parameters. */
            path: string;
            /** @description The response's `xcron-request-id`, which all entries of one request share. */
            request: string;
            /** @description `done`, `dry_run`, `nothing_done`, or a problem code such as `unknown`. `begun` means that more entries follow. An operation ends as `done`, `cancelled` or `failed`. */
            result: string;
            /** @description The partition of the audit log that the entry counts against. When the log is full, the largest partition loses its oldest entries. */
            share: string;
            /** @description The HTTP status of the response, or of the batch item. 499 means that the request ended without a response. */
            status: number;
            /** @description The task's id. */
            task?: string | null;
            /** @description At the end of an operation, the number of tasks that it changed. */
            tasks_done?: number | null;
            /** @description At the end of an operation, the number of tasks that it could not change. */
            tasks_refused?: number | null;
            /** @description A description of what the request created or set, if the path does not show that. */
            what?: string | null;
            /** @description The token's name: `anybody` without a token, and null for an invalid one. */
            who: string | null;
        };
        /**
         * @description `change`: a write, whatever its result. `read`: a read that needs the scope `admin`, or a dry run. `refused`: a denied request.
         * @enum {string}
         */
        AuditKind: "change" | "read" | "refused";
        /** @description A page of the audit log. */
        AuditLog: {
            /** @description The entries, newest first. */
            entries: components["schemas"]["AuditEntry"][];
            /** @description The nodes whose entries are missing from this page. */
            missing_nodes?: components["schemas"]["MissingNode"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description The number of older entries of the selected kind and nodes that are no longer listed. */
            omitted: number;
        };
        /** @description Runs the undone due times of a past time range. For a task with `period`, runs the failed and missed periods that begin in the range. */
        BackfillRequest: {
            /** @description Give every due time a new run and `webhook-id`, even if it is done. Not with `period`. Defaults to `false`. */
            again?: boolean;
            /** @description The start of the range, inclusive. A date stands for its beginning in the task's time zone. */
            from: string;
            /** @description The end of the range, exclusive. */
            to: string;
        };
        /** @description The runs that a backfill queued. */
        BackfillResponse: {
            /** @description The number of due times that were left out because they are done, under way, resolved or skipped on request. Omitted if it is 0. */
            done?: number;
            /** @description The number of runs queued. */
            fires: number;
            /** @description The task's id. */
            id: string;
            /** @description The due times that were left out because their work may be done. Omitted if there are none. */
            in_doubt?: string[];
            /**
             * Format: date-time
             * @description The `from` of the next request; null if the whole range was queued.
             */
            next_from: string | null;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description For a task with `period`: the labels of the periods that run. */
            periods?: string[] | null;
            /** @description The task's revision. */
            revision: number;
        };
        /** @description The response to recording a finished backup. */
        BackupCompleted: {
            /**
             * Format: date-time
             * @description The time recorded as the end of the backup.
             */
            completed_at: string;
        };
        /** @description The request of `POST /v1/backup/log`. */
        BackupLogRequest: {
            /** @description The id of the cluster being backed up. A cluster with a different id ignores the other fields. */
            cluster?: string;
            /** @description The index of the last log entry that the backup process has, for each group and then for the directory. If empty, the response has only the current positions. */
            positions?: number[];
            /** @description The backup process's current problem, for the health report. An empty string clears the problem. */
            problem?: string | null;
            /** @description Whether the backup can be restored up to `saved_at`. */
            restorable?: boolean;
            /**
             * Format: date-time
             * @description The time up to which the backup process has saved everything. Replicas keep their log entries from then on.
             */
            saved_at?: string | null;
            /** @description Tells the cluster that its continuous backup has ended. */
            stop?: boolean;
        };
        /** @description An item of a batch: a task to create, or one to delete. */
        BatchItem: components["schemas"]["NewTask"] | components["schemas"]["DeleteTask"];
        /** @description The optional body of a successful response to a batch request. */
        BatchReceipt: {
            /** @description The `id`s of the runs to retry. All others are delivered. If an `id` is not in the request, all runs are retried. */
            failed: string[];
        };
        /** @description The response to a batch that was sent as a JSON array. An NDJSON batch gets one result on each line instead. */
        BatchResponse: {
            /** @description One result for each item, in the order of the items. */
            results: components["schemas"]["BatchResult"][];
        };
        /** @description The result of one item of a batch. */
        BatchResult: {
            /** @description `true` after a successful delete. */
            deleted?: boolean | null;
            /** @description Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or `skipped`. */
            finished?: components["schemas"]["Health"] | null;
            /** @description After a successful delete: whether the callback was sent before the delete. */
            fired?: components["schemas"]["Fired"] | null;
            /** @description The task's id. Absent if the item was invalid. */
            id?: string | null;
            /** @description The item's position, starting at 0. */
            index: number;
            /** @description If the task is due in a burst that takes a second or more to send, a note says when the burst will end. Only some items of a burst have the note. */
            notes?: string[];
            /** @description Why the item failed. */
            problem?: components["schemas"]["Problem"] | null;
            /** @description The task's revision, after a successful create. */
            revision?: number | null;
            /** @description The HTTP status that the item would have had as a request of its own. */
            status: number;
        };
        /** @description One run in the body of a batch request, which is an array of them. */
        BatchedRun: {
            /** @description The number of the attempt, from 1. */
            attempt: number;
            /** @description The task's `callback.body`. */
            body: unknown;
            /**
             * Format: date-time
             * @description The time the run was due.
             */
            due: string;
            /** @description A fencing token, which increases when another node takes over the task. */
            generation: number;
            /** @description Identifies the run, and is the same on every attempt. Deduplicate on it. */
            id: string;
            /** @description The id of the task. */
            task: string;
        };
        /** @description The limits of batch delivery. */
        Batching: {
            /** @description The most runs in one request, from 1 to 1,000. Default: 1,000. */
            max?: number | null;
        };
        /** @description A merge patch of `callback.batch`. */
        BatchingPatch: {
            /** @description The most runs in one request, from 1 to 1,000. Default: 1,000. */
            max?: number | null;
        };
        /**
         * @description The action that a bulk operation applies to each task.
         * @enum {string}
         */
        BulkAction: "pause" | "resume" | "delete" | "run" | "update";
        /** @description The tasks that a bulk operation would act on. */
        BulkPreview: {
            /** @description The requested action. */
            action: components["schemas"]["BulkAction"];
            /** @description The token that starts the operation. It is valid for an hour. */
            confirm: string;
            /** @description The number of matching tasks. A lower bound if `more` is `true`. */
            count: number;
            /** @description Whether counting stopped early. */
            more: boolean;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The operation that was started from an earlier dry run with the same `Idempotency-Key`. Confirming again only returns it. */
            operation?: string | null;
            /** @description The ids of the first matching tasks. */
            samples: string[];
            /** @description How many of those are already paused or resumed, as requested. */
            unchanged: number;
        };
        /** @description Applies an action to every task that matches a filter. Send it with `dry_run` first, then with that response's `confirm`. */
        BulkRequest: {
            /** @description The action to apply to each task. */
            action: components["schemas"]["BulkAction"];
            /** @description The `confirm` of a dry run with the same filter and action. Required unless `dry_run` is `true`. */
            confirm?: string | null;
            /** @description Only count the tasks. Defaults to `false`. */
            dry_run?: boolean | null;
            /** @description The tasks to act on. Empty strings and empty arrays are rejected, so that a forgotten value cannot select every task. */
            filter: components["schemas"]["Filter"];
            /** @description Only the tasks with these ids, if they match `filter`. */
            ids?: string[] | null;
            /** @description For `pause` and `update`: the reason. */
            note?: string | null;
            /**
             * Format: date-time
             * @description For `pause`: when the tasks resume automatically. By default they stay paused until they are resumed. A task that is paused already keeps its own pause, unless that ends before this time.
             */
            until?: string | null;
            /** @description For `update`: what to change in each task. */
            update?: components["schemas"]["BulkUpdate"];
        };
        /** @description What the action `update` changes in each task. It needs `from` and `to`, or `patch`, or all three. */
        BulkUpdate: {
            /** @description The URL prefix to replace in `callback.url` and `callback.on_result.url`: a scheme, a host, and optionally a port and whole path segments. Tasks without this prefix are not changed. */
            from?: string | null;
            /** @description A merge patch for each task, without `schedule` and `period`. */
            patch?: components["schemas"]["DefinitionPatch"] | null;
            /** @description Allows stored secret headers to go to another scheme, host or port. Needs the scope `admin`. Defaults to `false`. */
            send_secrets?: boolean | null;
            /** @description The prefix that replaces `from`. */
            to?: string | null;
        };
        /** @description Runs of one flow that are due faster than they can be sent. */
        Burst: {
            /**
             * Format: date-time
             * @description The second in which the burst's first runs are due.
             */
            at: string;
            /**
             * Format: date-time
             * @description When the last run is expected to start, if none fails. Absent if the flow is paused, or has no rate and its target's speed has not been measured.
             */
            ends_at?: string | null;
            /** @description Whether `fires` is an estimate. */
            estimated: boolean;
            /** @description The number of runs. */
            fires: number;
            /** @description The bottleneck that determines how long the burst takes. Absent if unknown. */
            limited_by?: components["schemas"]["BurstLimit"] | null;
            /** @description The namespace of the burst's tasks. */
            namespace: string;
            /** @description The callback's scheme, host and port, or the `flow` of tasks that have one. */
            target: string;
            /** @description A one-sentence summary of the burst. */
            text: string;
        };
        /**
         * @description The bottleneck of a burst. `rate`, `concurrency` and `pause` are settings of the flow, `quota` is the namespace's quota, and `target` is the measured speed of the receiver.
         * @enum {string}
         */
        BurstLimit: "rate" | "concurrency" | "pause" | "quota" | "target";
        /** @description A minute with many runs. */
        BusyMinute: {
            /**
             * Format: date-time
             * @description The start of the minute.
             */
            at: string;
            /** @description The number of runs. */
            fires: number;
        };
        /** @description A calendar of business days. */
        Calendar: {
            /** @description In a dry run: what the write would change. */
            effect?: components["schemas"]["CalendarEffect"] | null;
            /** @description Dates that are not business days. */
            holidays: string[];
            /** @description The calendar's name, unique in its namespace. */
            name: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The `--owner` of the `xcron apply` that manages it. Omitted if it has none. */
            owner?: string;
            /** @description After a write: the groups that have not confirmed the change yet. Their tasks follow the old calendar until the group has a leader. */
            unconfirmed_groups?: number[];
            /**
             * Format: date-time
             * @description When the calendar was last changed. Absent in a dry run.
             */
            updated_at?: string | null;
            /**
             * Format: date
             * @description The last date that `holidays` and `workdays` cover. Later runs wait until the calendar is extended. xcron warns 30 days in advance.
             */
            valid_until?: string | null;
            /** @description A warning that the calendar is running out of dates. Appears 30 days before `valid_until`, or, without that field, before the first year that has no holidays left. */
            warning?: string | null;
            /** @description The days of the week that are not business days, such as `["FRI","SAT"]`. Default: `["SAT","SUN"]`. */
            weekend?: string[] | null;
            /** @description Dates that are business days, although they are on the weekend. */
            workdays: string[];
        };
        /** @description Which days are business days. */
        CalendarDefinition: {
            /** @description Dates that are not business days. */
            holidays?: string[];
            /**
             * Format: date
             * @description The last date that `holidays` and `workdays` cover. Later runs wait until the calendar is extended. xcron warns 30 days in advance.
             */
            valid_until?: string | null;
            /** @description The days of the week that are not business days, such as `["FRI","SAT"]`. Default: `["SAT","SUN"]`. */
            weekend?: string[] | null;
            /** @description Dates that are business days, although they are on the weekend. */
            workdays?: string[];
        };
        /** @description How a calendar change would affect the runs of the tasks that use the calendar. */
        CalendarEffect: {
            /** @description One entry for each task and date, the earliest first. */
            changes: components["schemas"]["RunChange"][];
            /** @description How many of the calendar's pending tasks were examined. */
            tasks: number;
            /** @description Whether the result is incomplete, because there are more tasks or changes than a dry run covers. */
            truncated: boolean;
        };
        /** @description The calendars of a namespace. */
        CalendarList: {
            /** @description Sorted by name. */
            calendars: components["schemas"]["Calendar"][];
        };
        /** @description Which business days a schedule runs on. */
        CalendarRule: {
            /**
             * Format: int32
             * @description Run on this business day of each month: 1 is the first, and -1 the last. Both day fields of `cron` must be `*`.
             */
            business_day?: number | null;
            /** @description A calendar of the task's namespace. */
            name: string | null;
            /** @description How to handle a run on a holiday or weekend: `skip` (default), or move it to the `next` or `previous` business day. */
            on_holiday?: components["schemas"]["OnHoliday"] | null;
        };
        /** @description A merge patch of `schedule.calendar`. `on_holiday` and `business_day` replace each other. */
        CalendarRulePatch: {
            /**
             * Format: int32
             * @description Run on this business day of each month: 1 is the first, and -1 the last. Both day fields of `cron` must be `*`.
             */
            business_day?: number | null;
            /** @description A calendar of the task's namespace. */
            name?: string | null;
            /** @description How to handle a run on a holiday or weekend: `skip` (default), or move it to the `next` or `previous` business day. */
            on_holiday?: components["schemas"]["OnHoliday"] | null;
        };
        /** @description The HTTP request that each run sends. */
        Callback: {
            /** @description Sends runs that are due together in one request, as a JSON array. Needs a JSON `body`, and cannot be combined with `at_most_once`, `completion`, `period`, `success_if` or `template`. */
            batch?: components["schemas"]["Batching"] | null;
            /** @description Any JSON value up to 64 KiB, sent byte for byte. Default: `{}` for `POST`, `PUT` and `PATCH`, otherwise no body. A patch merges an object into the stored one. */
            body?: unknown;
            /** @description A binary body in base64, instead of `body`. */
            body_base64?: string | null;
            /** @description A text body, instead of `body`. */
            body_text?: string | null;
            /** @description Which attempts keep their response or error in the history. Default: the setting `fire.capture`. */
            capture?: components["schemas"]["Capture"] | null;
            /** @description Makes each run a long job: the receiver responds with 202, and reports the result later. Cannot be combined with `at_most_once`. */
            completion?: components["schemas"]["Completion"] | null;
            /** @description The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain; charset=utf-8` for `body_text`, `application/octet-stream` for `body_base64`. */
            content_type?: string | null;
            /** @description Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a stored value. */
            headers?: {
                [key: string]: string;
            };
            /** @description The HTTP method. Default: `POST`. */
            method?: components["schemas"]["Method"] | null;
            /** @description A second request that notifies you of each run's outcome. */
            on_result?: components["schemas"]["OnResult"] | null;
            /** @description Names in `headers` whose values are secret, in addition to those that are recognized by name, such as `authorization`. */
            secret_headers?: string[];
            /** @description The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either. */
            sign_with?: string | null;
            /** @description The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`. */
            success?: (number | string)[] | null;
            /** @description A condition on the response's JSON body, checked after the status has passed. If it is not met, the attempt fails with the reason `rejected`, and is retried like a 500. */
            success_if?: components["schemas"]["SuccessIf"] | null;
            /** @description Replace placeholders such as `{{due:%Y-%m-%d}}` in the body, the header values, and the URL's path and query. Default: `true` for a recurring task without `batch`, where unknown placeholders stay as they are, and else `false`. */
            template?: boolean | null;
            /**
             * @description The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`.
             * @example 90s
             * @example 1h30m
             */
            timeout?: string | null;
            /** @description An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in its query as `***`. */
            url: string;
        };
        /** @description A merge patch of `callback`. Setting one kind of body removes the others. */
        CallbackPatch: {
            /** @description Sends runs that are due together in one request, as a JSON array. Needs a JSON `body`, and cannot be combined with `at_most_once`, `completion`, `period`, `success_if` or `template`. */
            batch?: components["schemas"]["BatchingPatch"] | null;
            /** @description Any JSON value up to 64 KiB, sent byte for byte. Default: `{}` for `POST`, `PUT` and `PATCH`, otherwise no body. A patch merges an object into the stored one. */
            body?: unknown;
            /** @description A binary body in base64, instead of `body`. */
            body_base64?: string | null;
            /** @description A text body, instead of `body`. */
            body_text?: string | null;
            /** @description Which attempts keep their response or error in the history. Default: the setting `fire.capture`. */
            capture?: components["schemas"]["Capture"] | null;
            /** @description Makes each run a long job: the receiver responds with 202, and reports the result later. Cannot be combined with `at_most_once`. */
            completion?: components["schemas"]["CompletionPatch"] | null;
            /** @description The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain; charset=utf-8` for `body_text`, `application/octet-stream` for `body_base64`. */
            content_type?: string | null;
            /** @description Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a stored value. */
            headers?: {
                [key: string]: string | null;
            } | null;
            /** @description The HTTP method. Default: `POST`. */
            method?: components["schemas"]["Method"] | null;
            /** @description A second request that notifies you of each run's outcome. */
            on_result?: components["schemas"]["OnResultPatch"] | null;
            /** @description Names in `headers` whose values are secret, in addition to those that are recognized by name, such as `authorization`. */
            secret_headers?: string[] | null;
            /** @description The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either. */
            sign_with?: string | null;
            /** @description The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`. */
            success?: (number | string)[] | null;
            /** @description A condition on the response's JSON body, checked after the status has passed. If it is not met, the attempt fails with the reason `rejected`, and is retried like a 500. */
            success_if?: components["schemas"]["SuccessIfPatch"] | null;
            /** @description Replace placeholders such as `{{due:%Y-%m-%d}}` in the body, the header values, and the URL's path and query. Default: `true` for a recurring task without `batch`, where unknown placeholders stay as they are, and else `false`. */
            template?: boolean | null;
            /**
             * @description The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`.
             * @example 90s
             * @example 1h30m
             */
            timeout?: string | null;
            /** @description An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in its query as `***`. */
            url?: string | null;
        };
        /** @description Cancels runs of a task. */
        CancelRunRequest: {
            /** @description The `webhook-id` of the run. By default, every run that is running or waiting for a retry is cancelled. */
            fire_id?: string | null;
        };
        /**
         * @description Which attempts keep their response or error: those that failed, all, or none.
         * @enum {string}
         */
        Capture: "failures" | "always" | "never";
        /**
         * @description Whether a failed request may have had an effect.
         *
         *     - `not_done`: The request had no effect.
         *     - `unknown`: The request may have had an effect.
         * @enum {string}
         */
        Certainty: "not_done" | "unknown";
        /** @description A channel, without its secrets. */
        Channel: {
            /** @description In a dry run: whether the write would change anything, including a secret. */
            changed?: boolean | null;
            /** @description The channel's current failure. Null unless the latest attempt to send an alert failed. */
            failing: components["schemas"]["ChannelFailure"] | null;
            /** @description Required for `email`: the sender's address. */
            from?: string | null;
            /** @description The service that receives the alerts. */
            kind: components["schemas"]["ChannelKind"];
            /**
             * Format: date-time
             * @description When the channel last accepted an alert from one of the rules in `used_by`.
             */
            last_sent_at: string | null;
            /** @description The channel's name, unique in its namespace. */
            name: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The `--owner` of the `xcron apply` that manages it. Omitted if it has none. */
            owner?: string;
            /** @description For `email`: the password of `username`. */
            password?: string | null;
            /** @description For `dingtalk` and `feishu`: the robot's signing secret. Default: unsigned. Required for `pagerduty`: the integration key. */
            secret?: string | null;
            /** @description For `webhook`: the name of the secret that signs each request, as for a callback. Default: unsigned. */
            sign_with?: string | null;
            /** @description For `email` with `smtp://`: `false` sends without encryption. By default, nothing is sent to a server that lacks STARTTLS. */
            starttls?: boolean | null;
            /** @description The scheme, host and port of `url`. */
            target: string;
            /** @description Required for `email`: up to 20 recipients' addresses. */
            to?: string[];
            /** @description The webhook URL that the service gave you. For `email`, the server: `smtp://host:587` with STARTTLS, or `smtps://host:465` with implicit TLS. For `pagerduty`: `https://events.pagerduty.com/v2/enqueue`, or that of your region. */
            url: string;
            /** @description The names of the alert rules that send to this channel. */
            used_by: string[];
            /** @description For `email`: the user to log in as. Default: no login. */
            username?: string | null;
            /** @description The number of events waiting to be sent to this channel. Null if that cannot be read right now; `failing` is then unknown too. */
            waiting: number | null;
        };
        /** @description Where alerts are sent. Responses show `url`, `secret` and `password` as `***`; send `***` back to keep a stored value. */
        ChannelDefinition: {
            /** @description Required for `email`: the sender's address. */
            from?: string | null;
            /** @description The service that receives the alerts. */
            kind: components["schemas"]["ChannelKind"];
            /** @description For `email`: the password of `username`. */
            password?: string | null;
            /** @description For `dingtalk` and `feishu`: the robot's signing secret. Default: unsigned. Required for `pagerduty`: the integration key. */
            secret?: string | null;
            /** @description For `webhook`: the name of the secret that signs each request, as for a callback. Default: unsigned. */
            sign_with?: string | null;
            /** @description For `email` with `smtp://`: `false` sends without encryption. By default, nothing is sent to a server that lacks STARTTLS. */
            starttls?: boolean | null;
            /** @description Required for `email`: up to 20 recipients' addresses. */
            to?: string[];
            /** @description The webhook URL that the service gave you. For `email`, the server: `smtp://host:587` with STARTTLS, or `smtps://host:465` with implicit TLS. For `pagerduty`: `https://events.pagerduty.com/v2/enqueue`, or that of your region. */
            url: string;
            /** @description For `email`: the user to log in as. Default: no login. */
            username?: string | null;
        };
        /** @description Why sending alerts to a channel is failing, and since when. */
        ChannelFailure: {
            /** @description The error of the latest failed attempt. */
            error: string;
            /**
             * Format: date-time
             * @description When the first of the consecutive failures happened.
             */
            since: string;
        };
        /**
         * @description The service that a channel sends to.
         * @enum {string}
         */
        ChannelKind: "slack" | "dingtalk" | "feishu" | "wecom" | "webhook" | "email" | "pagerduty" | "teams" | "discord";
        /** @description The channels of a namespace. */
        ChannelList: {
            /** @description Sorted by name. */
            channels: components["schemas"]["Channel"][];
        };
        /** @description The result of sending a test message. */
        ChannelTest: {
            /** @description Why the message was not accepted, with the service's reply if there was one. Null on success. */
            error: string | null;
            /** @description The start of the service's reply, if it accepted the message. */
            reply: string | null;
            /** @description Whether the service accepted the message. */
            sent: boolean;
        };
        /** @description An at-most-once run that is in progress. */
        ClaimedRun: {
            /** @description The number of attempts so far. */
            attempts: number;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description The run's number, as in its `xcron-run` header. */
            run: number;
        };
        /** @description The response to accepting a clock jump. The node trusts its wall clock again. */
        ClockAccepted: {
            /**
             * Format: int64
             * @description How far the clock jumped, in milliseconds.
             */
            moved_ms: number;
        };
        /** @description A node's wall clock. */
        ClockReading: {
            /** @description Whether the node uses the test clock, which moves only when a client advances it. */
            frozen: boolean;
            /**
             * Format: date-time
             * @description The node's current time.
             */
            now: string;
        };
        /** @description A change in a node's liveness, leaderships or replicas. */
        ClusterChange: {
            /**
             * Format: date-time
             * @description When the change was noticed.
             */
            at: string;
            /** @description The kind of change. `alive`, `lost` and `left` describe the node itself. `leads`: the node now leads `groups`. `no_leader`: it led them, and they now have no leader. `added`, `removed`: it gained or lost their replicas. */
            change: string;
            /** @description The affected groups. */
            groups: number[];
            /** @description The node's id. */
            node: string;
        };
        /** @description A newly initialized cluster. */
        ClusterFounded: {
            /** @description The cluster's id, in hexadecimal. */
            cluster: string;
            /** @description The id of the cluster's first node. */
            node: string;
            /** @description The `join` addresses that did not respond. Another cluster may exist there. */
            silent: string[];
        };
        /** @description A problem of the cluster. The other fields depend on `code`, and hold the values in its message. */
        ClusterProblem: {
            /** @description The kind of problem, such as `no_leader` or `node_dead`. More codes may be added. */
            code: string;
        } & {
            [key: string]: unknown;
        };
        /** @description The settings with which the nodes run. */
        ClusterSettings: {
            /** @description The settings by node id. A node is missing if it has not responded. */
            nodes: {
                [key: string]: components["schemas"]["NodeSettings"];
            };
        };
        /** @description The status of a cluster, as one node sees it. */
        ClusterStatus: {
            /** @description The cluster's id, in hexadecimal. */
            cluster: string;
            /** @description The number of replicas that every group should have. */
            copies_wanted: number;
            /** @description The group that holds tokens, flows and quotas. */
            directory?: components["schemas"]["GroupStatus"] | null;
            /** @description The groups that hold tasks. */
            groups: components["schemas"]["GroupStatus"][];
            /** @description The name of each node that has one, by node id. A node that was replaced has the same name as its successor. */
            names?: {
                [key: string]: string;
            };
            /** @description The nodes discovered through gossip. */
            nodes: components["schemas"]["NodeStatus"][];
            /** @description The code and the values of each entry of `problems`, in the same order. */
            problem_details?: components["schemas"]["ClusterProblem"][];
            /** @description The cluster's problems, most severe first. Empty if the cluster is healthy. */
            problems: string[];
        };
        /** @description The limits of a long job. */
        Completion: {
            /**
             * @description How long the job may go without a report before it fails with `heartbeat_lost`: from `1s` to `timeout`. Default: what the job's reports declare, which is a minute for the worker and the SDKs, or else no limit.
             * @example 90s
             * @example 1h30m
             */
            heartbeat?: string | null;
            /** @description Whether a job that was accepted and has failed is tried again, according to the task's `retry`. Default: `false`. */
            rerun?: boolean | null;
            /**
             * @description How long the job may run before it fails with `job_timeout`: from `1s` to `7d`.
             * @example 90s
             * @example 1h30m
             */
            timeout: string | null;
        };
        /** @description A merge patch of `callback.completion`. */
        CompletionPatch: {
            /**
             * @description How long the job may go without a report before it fails with `heartbeat_lost`: from `1s` to `timeout`. Default: what the job's reports declare, which is a minute for the worker and the SDKs, or else no limit.
             * @example 90s
             * @example 1h30m
             */
            heartbeat?: string | null;
            /** @description Whether a job that was accepted and has failed is tried again, according to the task's `retry`. Default: `false`. */
            rerun?: boolean | null;
            /**
             * @description How long the job may run before it fails with `job_timeout`: from `1s` to `7d`.
             * @example 90s
             * @example 1h30m
             */
            timeout?: string | null;
        };
        /**
         * @description How fresh a read must be. `linearizable` sees every acknowledged write. With `stale`, any replica may respond.
         * @enum {string}
         */
        Consistency: "linearizable" | "stale";
        CreateTask: {
            callback: components["schemas"]["CreateTaskCallback"];
            /** @description `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte may have been sent, so a run can be lost. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target. */
            flow?: string | null;
            /** @description For type 1, a cron expression. For type 2, Unix seconds with exactly 10 digits. */
            format: string | number;
            /** @description How much run history the task keeps. If it is set, a finished task is kept at least that long. */
            history?: components["schemas"]["History"] | null;
            /** @description Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`. */
            labels?: {
                [key: string]: string;
            };
            /** @description A display name of up to 128 characters. It need not be unique. */
            name?: string | null;
            /** @description How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12 attempts in the first hour, and then one in each hour. */
            retry?: components["schemas"]["RetryPreset"] | components["schemas"]["Retry"] | null;
            /** @description Your id for the task. Default: a generated UUID. */
            task_id?: string;
            /** @description For type 1, the IANA time zone of `format`. Default: `UTC`. */
            timezone?: string;
            /** @description 1 for a recurring task, 2 for a timer. */
            type: number;
        };
        /** @description The HTTP request that each run sends. */
        CreateTaskCallback: {
            /** @description A JSON object, sent byte for byte. Default: `{}`. */
            body?: {
                [key: string]: unknown;
            };
            /** @description The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain; charset=utf-8` for `body_text`, `application/octet-stream` for `body_base64`. */
            content_type?: string | null;
            /** @description Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a stored value. */
            headers?: {
                [key: string]: string;
            };
            /** @description The HTTP method. Default: `POST`. */
            method?: components["schemas"]["Method"] | null;
            /** @description A second request that notifies you of each run's outcome. */
            on_result?: components["schemas"]["OnResult"] | null;
            /** @description Names in `headers` whose values are secret, in addition to those that are recognized by name, such as `authorization`. */
            secret_headers?: string[];
            /** @description The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either. */
            sign_with?: string | null;
            /** @description The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`. */
            success?: (number | string)[] | null;
            /**
             * @description The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`.
             * @example 90s
             * @example 1h30m
             */
            timeout?: string | null;
            /** @description An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in its query as `***`. */
            url: string;
        };
        /** @description A new token, with its secret. */
        CreatedToken: {
            /**
             * Format: date-time
             * @description When the token was created.
             */
            created_at: string;
            /**
             * Format: date-time
             * @description When the token expires. Null means never.
             */
            expires_at: string | null;
            /** @description The token's name. */
            name: string;
            /** @description The namespace that the token is restricted to. Null means all. */
            namespace: string | null;
            /** @description `read`, `write`, `operate` or `admin`. */
            scope: string;
            /** @description The bearer token. It cannot be retrieved again. */
            token: string;
        };
        DataFields: components["schemas"]["OriginalTask"] | components["schemas"]["OriginalTaskId"] | components["schemas"]["OriginalDeletion"];
        /** @description The default quota. */
        DefaultQuota: {
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description Each limit applies to every namespace that does not set it. */
            quota: components["schemas"]["Quota"];
        };
        /** @description When a task runs, which request it sends, and what happens if that fails. Responses omit most fields that have their defaults. */
        Definition: {
            /** @description The HTTP request that each run sends. */
            callback: components["schemas"]["Callback"];
            /** @description `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte may have been sent, so a run can be lost. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target. */
            flow?: string | null;
            /** @description How much run history the task keeps. If it is set, a finished task is kept at least that long. */
            history?: components["schemas"]["History"] | null;
            /** @description Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`. */
            labels?: {
                [key: string]: string;
            };
            /** @description How to handle runs that were missed, for example while the cluster was down. */
            misfire?: components["schemas"]["Misfire"] | null;
            /** @description A display name of up to 128 characters. It need not be unique. */
            name?: string | null;
            /** @description The tasks that must finish a period's dates before this task runs that period. Requires `period`. */
            needs?: components["schemas"]["Needs"] | null;
            /**
             * @description How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job.
             * @example 90s
             * @example 1h30m
             */
            overdue_after?: string | null;
            /** @description How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it, `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer. */
            overlap?: components["schemas"]["Overlap"] | null;
            /** @description The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of its own owner. */
            owner?: string | null;
            /** @description Runs the task once for each hour, day, business day, week or month. */
            period?: components["schemas"]["PeriodPolicy"] | null;
            /**
             * @description How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`.
             * @example 90s
             * @example 1h30m
             */
            retention?: string | null;
            /** @description How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12 attempts in the first hour, and then one in each hour. */
            retry?: components["schemas"]["RetryPreset"] | components["schemas"]["Retry"] | null;
            /** @description When the task runs. */
            schedule: components["schemas"]["Schedule"];
        };
        /** @description A JSON merge patch (RFC 7396) of a definition. An absent field keeps its value, and `null` resets it to its default. */
        DefinitionPatch: {
            /** @description The HTTP request that each run sends. */
            callback?: components["schemas"]["CallbackPatch"] | null;
            /** @description `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte may have been sent, so a run can be lost. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target. */
            flow?: string | null;
            /** @description How much run history the task keeps. If it is set, a finished task is kept at least that long. */
            history?: components["schemas"]["HistoryPatch"] | null;
            /** @description Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`. */
            labels?: {
                [key: string]: string | null;
            } | null;
            /** @description How to handle runs that were missed, for example while the cluster was down. */
            misfire?: components["schemas"]["MisfirePatch"] | null;
            /** @description A display name of up to 128 characters. It need not be unique. */
            name?: string | null;
            /** @description If given, it must match the `namespace` query parameter. */
            namespace?: string | null;
            /** @description The tasks that must finish a period's dates before this task runs that period. Requires `period`. */
            needs?: components["schemas"]["NeedsPatch"] | null;
            /**
             * @description How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job.
             * @example 90s
             * @example 1h30m
             */
            overdue_after?: string | null;
            /** @description How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it, `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer. */
            overlap?: components["schemas"]["Overlap"] | null;
            /** @description The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of its own owner. */
            owner?: string | null;
            /** @description Runs the task once for each hour, day, business day, week or month. */
            period?: components["schemas"]["PeriodPolicyPatch"] | null;
            /**
             * @description How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`.
             * @example 90s
             * @example 1h30m
             */
            retention?: string | null;
            /** @description How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12 attempts in the first hour, and then one in each hour. */
            retry?: components["schemas"]["RetryPreset"] | components["schemas"]["RetryPatch"] | null;
            /** @description When the task runs. */
            schedule?: components["schemas"]["SchedulePatch"] | null;
        };
        /** @description An item of a batch that deletes a task. */
        DeleteTask: {
            /** @description The id of the task. */
            delete: string;
        };
        /**
         * @description The delivery guarantee: whether a callback may be sent more than once.
         * @enum {string}
         */
        Delivery: "at_least_once" | "at_most_once";
        /**
         * @description The scheduler whose syntax a cron expression follows.
         * @enum {string}
         */
        Dialect: "linux" | "quartz" | "spring" | "aws";
        /** @description The tasks that are due within some time. */
        DueSoon: {
            /** @description Whether `tasks` is only a lower bound. Each node counts a few thousand tasks at most, and the tasks of a Raft group without a leader are not counted. */
            more: boolean;
            /** @description The number of tasks. */
            tasks: number;
            /** @description The length of the time window, in seconds from now. */
            within_secs: number;
        };
        /** @description The optional body of an action that has no fields. */
        EmptyRequest: Record<string, never>;
        /** @description Every response of the original API. `code` says whether the request succeeded. */
        Envelope: {
            /** @description 0 for success. Any other code is an error. */
            code: number;
            /** @description The id of a created task, the task that was queried, or the verdict of a delete. */
            data?: components["schemas"]["DataFields"] | null;
            /** @description What went wrong. Only in an error. */
            message?: string | null;
            /** @description The id of the request. */
            uuid: string;
        };
        /**
         * @description A kind of event that a client can subscribe to.
         * @enum {string}
         */
        EventType: "fire" | "leader" | "node" | "tick" | "activity";
        /** @description Times at which a task does not run. Set either `cron`, or both `from` and `to`. */
        Exclusion: {
            /** @description A cron expression. It excludes the whole minutes that it matches, or the seconds if it has six fields. */
            cron?: string | null;
            /**
             * Format: date-time
             * @description The start of an excluded time range, inclusive.
             */
            from?: string | null;
            /** @description The IANA time zone of this entry. Default: that of the schedule or of its first cron expression, or `UTC`. */
            timezone?: string | null;
            /**
             * Format: date-time
             * @description The end of the excluded time range, exclusive.
             */
            to?: string | null;
        };
        /** @description The result of closing the failures whose tasks have expired. */
        ExpiredResolved: {
            /** @description The number of failures that were closed. */
            resolved: number;
        };
        /** @description When a task runs, what it is waiting for, and how its latest runs ended. */
        Explanation: {
            /** @description In a dry run of a write to a task that exists: what would change. */
            diff?: components["schemas"]["TaskDiff"] | null;
            /** @description The task's id. Null only in a dry run of a task without one. */
            id: string | null;
            /** @description The next runs. */
            next: components["schemas"]["ScheduledRun"][];
            /** @description Warnings about clock changes that affect the schedule, and about settings that are often misunderstood. */
            notes?: string[];
            /** @description In a dry run of a task with placeholders: the request of its next run. */
            request?: components["schemas"]["RenderedRequest"] | null;
            /** @description The explanation, sentence by sentence. The wording may change. */
            text: string[];
        };
        /** @description The state of an exported task's periods, from which the imported task continues. Set by `xcron import`. */
        ExportedLedger: {
            /**
             * Format: date-time
             * @description The end of the period before `next`.
             */
            end?: string | null;
            /** @description The label of the first period that the task must process. */
            first: string;
            /** @description Past dates that need no run, because they were removed from the calendar's holidays only after they had passed. Only `POST /v1/tasks/{id}/import-ledger` reads this field. */
            former_holidays?: string[];
            /** @description The label of the first period that the schedule has not reached yet. */
            next: string;
            /** @description The time ranges in which the task ran without `period`, each as its first and last due time. */
            ran_without_period?: string[][];
            /** @description A letter for each period from `first` on: `s` succeeded, `r` resolved, `m` missed, `u` unfinished, `a` unfinished after being run with `again`, `-` not opened (never recorded as due). */
            states: string;
            /** @description If the task's next run was rescheduled: the new time, and the due time that it replaces. */
            touched?: string[] | null;
        };
        /** @description A task's line in an export. Send it as it is. */
        ExportedTask: {
            /** @description The exact text of a JSON body with control characters. */
            body?: string | null;
            /** @description The schedule as it was written, and its progress. */
            original?: unknown;
            /** @description The unfinished runs and open failures. */
            runs?: string | null;
            /** @description The task's place in its schedule, and its pause. */
            state: unknown;
            /** @description The definition. */
            task: components["schemas"]["NewTask"];
            /** @description The version of the format. */
            v: number;
        };
        /** @description A failed run. */
        FailedFire: {
            /**
             * Format: date-time
             * @description When the outcome became final.
             */
            at: string;
            /** @description The number of attempts. */
            attempts: number;
            /** @description The JSON text that the run has as its body, instead of the task's. */
            body?: string | null;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How many consecutive due times this outcome covers. More than 1 only for skipped runs. */
            dues: number;
            /** @description The `webhook-id` of the run's callbacks, or `null` if there was no attempt. */
            fire_id: string | null;
            /** @description The status of the last response, or `null` if there was none. */
            http_status: number | null;
            /** @description Whether the run's job may have done some or all of its work. Check that before a retry. Absent if false. */
            in_doubt?: boolean;
            /** @description The task's namespace. */
            namespace: string;
            /** @description The note that was given with `body`. */
            note?: string | null;
            /** @description Why a retry by filter leaves the run alone. Absent if it retries the run. */
            omission?: components["schemas"]["OmissionCause"] | null;
            /** @description Whether the run is an open failure: its work is not done, and nobody has resolved it. Absent if false. */
            open?: boolean;
            /** @description The label of the run's period, if the task has `period`. */
            period?: string | null;
            /** @description The reason for the verdict, such as `http_200`, `timeout` or `misfire`. */
            reason: string;
            /** @description Whether the run is being retried after its failure, with no new outcome yet. Absent if false. */
            redriving?: boolean;
            /** @description How the failure was closed. A task keeps its latest 32 resolutions. */
            resolution?: components["schemas"]["FailureResolution"] | null;
            /** @description The revision of the task that ran. */
            revision: number;
            /** @description Whether any byte of the last attempt may have left the node. */
            sent: boolean;
            /** @description What has become of the run, if its verdict does not say that. All outcomes of a run have the same state. */
            state?: components["schemas"]["RunState"] | null;
            /** @description Whether the run's job must stop, but has not yet confirmed that it stopped. Absent if false. */
            stopping?: boolean;
            /** @description The scheme, host and port of the task's callback, to which a retry goes. */
            target?: string | null;
            /** @description The task's id. */
            task: string;
            /** @description How the run was started. `result` is an `on_result` notification. */
            trigger: components["schemas"]["Trigger"];
            /** @description The final result. */
            verdict: components["schemas"]["Verdict"];
        };
        /** @description A page of failed runs. */
        FailedPage: {
            /** @description The runs, in the order in which they failed. */
            fires: components["schemas"]["FailedFire"][];
            /** @description The groups whose runs are missing from this page. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
        };
        /**
         * @description The only verdict that can be listed across tasks.
         * @enum {string}
         */
        FailedVerdict: "failed";
        /** @description How and when an open failure was closed. */
        FailureResolution: {
            /**
             * Format: date-time
             * @description When the failure was closed.
             */
            at: string;
            /** @description The kind of run that did the missing work, or `person` if someone resolved the failure by hand. */
            by: components["schemas"]["ResolvedBy"];
            /** @description The note of the person who resolved the failure. */
            note?: string | null;
        };
        /** @description One value that a write would change. */
        FieldChange: {
            /** @description The field's path, such as `schedule.cron`. */
            field: string;
            /** @description The stored value; absent if there is none. A secret is `***`. */
            from?: unknown;
            /** @description The new value; absent if there is none. */
            to?: unknown;
        };
        /** @description An invalid field of a request. */
        FieldError: {
            /** @description Why the field is invalid. */
            detail: string;
            /** @description The pointer of the field that was probably meant. */
            hint?: string | null;
            /** @description The field, as a JSON pointer such as `/callback/url`. */
            pointer: string;
        };
        /** @description Selects tasks, for a list or a bulk operation. A task must match every field. An empty filter matches the whole namespace. */
        Filter: {
            /**
             * Format: date-time
             * @description Only tasks whose next run is at or after this time.
             * @example 2027-01-01T08:00:00Z
             */
            due_after?: string | null;
            /**
             * Format: date-time
             * @description Only tasks whose next run is before this time.
             * @example 2027-01-01T08:00:00Z
             */
            due_before?: string | null;
            /**
             * @description Only tasks with failed runs that have not been retried. Must be `true` if given.
             * @example true
             */
            failed?: boolean | null;
            /**
             * @description Only tasks with this `flow`.
             * @example billing-api
             */
            flow?: string | null;
            /**
             * @description Only tasks with this health.
             * @example scheduled
             */
            health?: components["schemas"]["Health"] | null;
            /**
             * @description Only tasks whose id starts with this.
             * @example order-
             */
            id_prefix?: string | null;
            /**
             * @description Only recurring tasks (`periodic`), or only the others (`one_shot`).
             * @example periodic
             */
            kind?: components["schemas"]["KindFilter"] | null;
            /**
             * @description Only tasks that have all of these labels, each as `name=value`.
             * @example team=billing
             */
            label?: string[] | string;
            /**
             * @description The order of the tasks. Defaults to `due` with `due_after` or `due_before`, and otherwise to `id`.
             * @example due
             */
            order?: components["schemas"]["ListOrder"] | null;
            /**
             * @description Only tasks with this `owner`.
             * @example billing-repo
             */
            owner?: string | null;
            /**
             * @description Only tasks whose id or name contains this, in upper or lower case. It has no index, so combine it with another filter.
             * @example clearing
             */
            search?: string | null;
            /**
             * @description Only tasks with this status. `pending` includes paused tasks.
             * @example pending
             */
            status?: components["schemas"]["StatusFilter"] | null;
            /**
             * @description Only tasks whose callback URL has this scheme, host and port.
             * @example http://127.0.0.1:9000
             */
            target?: string | null;
        };
        /**
         * @description The kind of problem that a finding reports. More kinds may be added.
         * @enum {string}
         */
        FindingKind: "overdue" | "open_failures" | "expired_failures" | "retrying" | "cluster" | "node" | "backup" | "channel" | "calendar" | "blocked_target" | "flow" | "no_alert_rule" | "finished_late" | "lost_work" | "task" | "refused_creates" | "token" | "unknown";
        /**
         * @description `critical` and `warning` are faults of the cluster or its settings. `unfinished` is work that is overdue, has failed, or is at risk. `unknown` is a part that could not be read. A `note` does not affect the status.
         * @enum {string}
         */
        FindingSeverity: "critical" | "warning" | "unfinished" | "unknown" | "note";
        /** @description A past run with its attempts. */
        Fire: {
            /**
             * Format: date-time
             * @description When the outcome became final.
             */
            at: string;
            /** @description The number of attempts. */
            attempts: number;
            /** @description The JSON text that the run has as its body, instead of the task's. */
            body?: string | null;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How many consecutive due times this outcome covers. More than 1 only for skipped runs. */
            dues: number;
            /** @description The `webhook-id` of the run's callbacks, or `null` if there was no attempt. */
            fire_id: string | null;
            /** @description The status of the last response, or `null` if there was none. */
            http_status: number | null;
            /** @description Whether the run's job may have done some or all of its work. Check that before a retry. Absent if false. */
            in_doubt?: boolean;
            /** @description The latest attempts, oldest first. */
            log: components["schemas"]["Attempt"][];
            /** @description The note that was given with `body`. */
            note?: string | null;
            /** @description Whether the run is an open failure: its work is not done, and nobody has resolved it. Absent if false. */
            open?: boolean;
            /** @description The label of the run's period, if the task has `period`. */
            period?: string | null;
            /** @description The reason for the verdict, such as `http_200`, `timeout` or `misfire`. */
            reason: string;
            /** @description Whether the run is being retried after its failure, with no new outcome yet. Absent if false. */
            redriving?: boolean;
            /** @description How the failure was closed. A task keeps its latest 32 resolutions. */
            resolution?: components["schemas"]["FailureResolution"] | null;
            /** @description The revision of the task that ran. */
            revision: number;
            /** @description Whether any byte of the last attempt may have left the node. */
            sent: boolean;
            /** @description What has become of the run, if its verdict does not say that. All outcomes of a run have the same state. */
            state?: components["schemas"]["RunState"] | null;
            /** @description Whether the run's job must stop, but has not yet confirmed that it stopped. Absent if false. */
            stopping?: boolean;
            /** @description How the run was started. `result` is an `on_result` notification. */
            trigger: components["schemas"]["Trigger"];
            /** @description The final result. */
            verdict: components["schemas"]["Verdict"];
        };
        /** @description A run that is being retried, or whose long job is running. */
        FireInProgress: {
            /** @description The number of attempts so far. */
            attempts: number;
            /** @description The JSON text that the run has as its body, instead of the task's. */
            body?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description The `webhook-id` of the run's callbacks. */
            fire_id: string;
            /** @description The latest attempts, oldest first. */
            log: components["schemas"]["Attempt"][];
            /** @description The note that was given with `body`. */
            note?: string | null;
            /**
             * Format: date-time
             * @description When the next attempt is due.
             */
            retry_at?: string | null;
            /** @description `running` or `retrying`. */
            status: components["schemas"]["RunStatus"];
            /** @description How the run was started. */
            trigger: components["schemas"]["Trigger"];
        };
        /** @description A page of a task's history. */
        FirePage: {
            /** @description The finished runs, newest first. A page with large responses or reports has fewer than `page_size`. */
            fires: components["schemas"]["Fire"][];
            /** @description The runs that have started and have no verdict yet, newest first. Only the first page has them. */
            in_progress?: components["schemas"]["FireInProgress"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description With `open_failure`: how that failure was closed, if it is no longer open. */
            resolution?: components["schemas"]["FailureResolution"] | null;
        };
        /** @description Identifies a run. */
        FireRef: {
            /** @description The run's id, which its callbacks carry as `webhook-id`. */
            fire_id: string;
            /** @description The task's id. */
            task: string;
        };
        /**
         * @description Whether a deleted task's callback was sent. Refers to the latest run that was due, or to the next run if none was. `no`: no request was sent, and none ever will be. `yes`: a response was recorded, whatever its status. `maybe`: a request may have been sent, and may still arrive.
         * @enum {string}
         */
        Fired: "no" | "yes" | "maybe";
        /** @description The timers that a bulk delete came too late for. */
        FiredTasks: {
            /** @description The number of tasks whose callback may have been sent. */
            maybe: number;
            /** @description The ids of the first 10 of both kinds. */
            samples: string[];
            /** @description The number of tasks whose callback had been sent. */
            yes: number;
        };
        /** @description Runs are no longer on hold. */
        FiringResumed: {
            /** @description Always false. */
            firing_held: boolean;
        };
        /** @description A set of callbacks that share limits. */
        Flow: {
            /** @description The flow's current load. Present only in a list with `activity=true`. */
            activity?: components["schemas"]["FlowActivity"] | null;
            /** @description The flow's limit on concurrent callbacks. */
            concurrency: number | null;
            /** @description The limits inferred from the target's responses. Present only in a list with `activity=true`, for a target that has responded recently. */
            learned?: components["schemas"]["LearnedLimits"] | null;
            /** @description The flow's name: the `flow` field of its tasks, or the callback's scheme, host and port for tasks without that field. */
            name: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The `--owner` of the `xcron apply` that manages it. Omitted if it has none. */
            owner?: string;
            /** @description The pattern that matches the flow's name, such as `customer-*`. Its limits apply unless the flow has its own. Omitted if there is none. */
            pattern?: string;
            /** @description When and why the flow was paused. Null if it is not paused. */
            paused: components["schemas"]["FlowPause"] | null;
            /** @description The flow's rate limit, such as `100/s`. */
            rate: string | null;
        };
        /** @description The current activity of a flow, across the cluster. */
        FlowActivity: {
            /** @description The state of the circuit breaker. `closed`: healthy. `slowed`: concurrency is reduced after a 429, a 503 or no response. `open`: the target does not respond, and gets only probes. */
            breaker: string;
            /** @description Whether the latest attempt on any node failed. */
            failing: boolean;
            /** @description The number of callbacks in flight. */
            in_flight: number;
            /**
             * Format: double
             * @description Attempts per second, averaged over the last ten seconds.
             */
            per_second: number;
            /** @description The number of queued runs. From a few hundred on, this is a lower bound. */
            waiting: number;
        };
        /** @description The limits of a flow. An omitted limit is removed. */
        FlowLimits: {
            /** @description The maximum number of concurrent callbacks. Defaults to the nodes' settings. */
            concurrency?: number | null;
            /** @description The maximum number of callbacks per second, minute, hour or day, such as `100/s`. They are evenly spaced. Unlimited by default. */
            rate?: string | null;
        };
        /** @description The flows of a namespace. */
        FlowList: {
            /** @description Sorted by name. */
            flows: components["schemas"]["Flow"][];
        };
        /** @description When and why a flow was paused. */
        FlowPause: {
            /**
             * Format: date-time
             * @description When the flow was paused.
             */
            at: string;
            /** @description The reason. Empty if none was given. */
            note: string;
            /**
             * Format: date-time
             * @description When the flow resumes by itself. Omitted if the pause has no end.
             */
            until?: string | null;
        };
        /** @description The number of runs in each minute of the next 24 hours, or of the requested minutes. */
        Forecast: {
            /** @description The largest bursts, in which runs are due faster than they can be sent, earliest first. Each estimates when its last run will start. Only the receivers and flows in `targets` are examined. */
            bursts?: components["schemas"]["Burst"][];
            /** @description The minutes with the most runs, busiest first. */
            busiest: components["schemas"]["BusyMinute"][];
            /** @description Whether some of the counts are estimates. With `at`, that is because of a fixed delay, or because counting took too long. */
            estimated: boolean;
            /** @description The total number of runs. */
            fires: number;
            /**
             * Format: date-time
             * @description The start of the first minute. Runs that were due before the request are not counted.
             */
            from: string;
            /** @description The groups whose runs are not counted. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The number of runs in each minute. */
            minutes: number[];
            /** @description The targets with the most runs. */
            targets: components["schemas"]["TargetForecast"][];
        };
        /** @description The result of a freeze or an unfreeze. */
        FreezeStatus: {
            /** @description The number of groups that still have callbacks without an outcome. Repeat the request until this is 0. */
            draining: number;
            /** @description Whether every group refuses writes and starts no callbacks. */
            frozen: boolean;
        };
        /** @description The status of one Raft group. */
        GroupStatus: {
            /** @description The number of caught-up replicas on live nodes. Null if no leader has responded; the members are then unknown too. */
            copies: number | null;
            /** @description A counter that increases each time the group gets a new leader. */
            generation: number;
            /** @description Set instead of `leader` if a live node claims the leadership in gossip but has not responded. */
            gossiped_leader?: string | null;
            /** @description The group's number. */
            group: number;
            /** @description How many log entries the slowest replica is behind. */
            lag: number;
            /** @description The leader's id. Null during an election, or if the leader has not responded. */
            leader: string | null;
            /** @description The members that receive the log but do not vote. */
            learners: string[];
            /** @description The nodes that should hold the group, leader first. */
            planned: string[];
            /** @description The members that vote. */
            voters: string[];
        };
        /**
         * @description How a task is doing. A pending task has the first that applies of `running` (a long job), `paused`, `failing` (it is recurring and its last finished run failed), `retrying` and `scheduled`. A finished task is `succeeded`, `failed` or `skipped`, by its last run.
         * @enum {string}
         */
        Health: "scheduled" | "running" | "retrying" | "failing" | "paused" | "succeeded" | "failed" | "skipped";
        /** @description One entry of the health report. */
        HealthFinding: {
            /** @description The names of the alert rules that match the affected tasks. */
            alert_rules?: string[];
            /** @description Whether more work may be affected than the report counts, because a scan of a large backlog lags. */
            at_least?: boolean;
            /** @description Whether an affected task is delivered at most once, so that a retry needs care. */
            at_most_once?: boolean;
            /**
             * Format: date-time
             * @description When a recurring task became overdue, or began to fail after its last success.
             */
            began_at?: string | null;
            /** @description Why the oldest affected run is unfinished, such as `retrying`, `paused` or `parent`. For a slow node, `disk` or `cpu`. */
            cause?: string | null;
            /** @description The command that fixes the problem, or that shows the details you need to decide on a fix. */
            command?: string | null;
            /** @description The number of affected runs or periods. */
            count?: number;
            /** @description The `webhook-id` of the oldest affected run. */
            fire_id?: string | null;
            /** @description Whether an affected task sets its own `overdue_after`. */
            has_deadline?: boolean;
            /** @description The kind of problem. */
            kind: components["schemas"]["FindingKind"];
            /** @description The finding in English. The wording may change. */
            message: string;
            /** @description The name of the channel, calendar, flow or node, the key of a transactional timer, or the first task that lost work. */
            name?: string | null;
            /** @description The affected namespace. Omitted for a finding about the whole cluster. */
            namespace?: string | null;
            /** @description The labels of the 8 oldest affected periods. */
            periods?: string[];
            /** @description The code and the values of `message`, for a problem that `GET /v1/cluster` lists too. */
            problem?: components["schemas"]["ClusterProblem"] | null;
            /** @description How the last attempt ended, such as `http_503`. For a channel, its latest error. */
            reason?: string | null;
            /** @description Whether the task is recurring. */
            recurring?: boolean;
            /** @description How urgent the finding is. */
            severity: components["schemas"]["FindingSeverity"];
            /**
             * Format: date-time
             * @description When the oldest affected run was due. For a calendar, the last date that it covers, at midnight UTC. For runs that finished late or were lost, when the latest one ended. For a channel, when it began to fail.
             */
            since?: string | null;
            /** @description The scheme, host and port of the affected runs' callback. */
            target?: string | null;
            /** @description The affected task's id. Tasks that are not listed individually are summed up in a finding without `task`. */
            task?: string | null;
        };
        /** @description Unfinished work and other problems, as far as the token may see them. */
        HealthReport: {
            /** @description The findings, most severe first. Recurring tasks come before timers, and the newest troubles first. */
            findings: components["schemas"]["HealthFinding"][];
            /** @description The only namespace that the report covers. Omitted if it covers the whole cluster. */
            namespace?: string | null;
            /** @description The number of open failures, including those whose tasks have expired. */
            open_failures: number;
            /** @description The number of overdue runs and periods. */
            overdue: number;
            /** @description The overall status, which follows from the most severe finding. */
            status: components["schemas"]["HealthStatus"];
        };
        /**
         * @description The overall status of a health report. `ok` only if everything could be read and nothing but notes was found.
         * @enum {string}
         */
        HealthStatus: "ok" | "warning" | "critical" | "unknown";
        /** @description How much run history a task keeps. */
        History: {
            /**
             * @description How long outcomes are kept, up to `365d`. Default: `7d`.
             * @example 90s
             * @example 1h30m
             */
            for?: string | null;
            /** @description Roughly how many outcomes are kept, up to 10,000. Default: 1,000. */
            max_fires?: number | null;
        };
        /** @description A merge patch of `history`. */
        HistoryPatch: {
            /**
             * @description How long outcomes are kept, up to `365d`. Default: `7d`.
             * @example 90s
             * @example 1h30m
             */
            for?: string | null;
            /** @description Roughly how many outcomes are kept, up to 10,000. Default: 1,000. */
            max_fires?: number | null;
        };
        /** @description The caller of a request, and the cluster that it has reached. */
        Identity: {
            /** @description The cluster's id. */
            cluster?: string | null;
            /** @description The token's name, or `anybody` without a token. */
            name: string;
            /** @description The namespace that the caller is restricted to. Null means all. */
            namespace: string | null;
            /** @description `read`, `write`, `operate` or `admin`. */
            scope: string;
        };
        /** @description Identifies a key without revealing it. */
        KeyFingerprint: {
            /** @description The key's fingerprint. Equal keys have equal ids. */
            id: string;
            /** @description Whether the key is insecure because it is publicly known text, such as the `BEGIN` line of a PEM file. */
            public: boolean;
        };
        /**
         * @description The kind of schedule that a listed task must have.
         * @enum {string}
         */
        KindFilter: "periodic" | "one_shot";
        /** @description The limits that the nodes have inferred from the responses of a flow's target. Each value is the lowest of any node. */
        LearnedLimits: {
            /** @description The maximum size of a batch. Null unless the target has refused one with 413. */
            batch_bytes: number | null;
            /** @description The adaptive limit on one node's requests in flight, each of which needs a connection. A flow's `concurrency` overrides it. */
            connect_limit: number;
        };
        /** @description A ledger (the record of a task's periods) in the form used to export and import it. */
        LedgerContent: {
            /** @description The state of each period. */
            ledger: components["schemas"]["ExportedLedger"];
            /** @description The length of each period. */
            unit: components["schemas"]["PeriodUnit"];
        };
        /** @description How a write would affect a task's periods. Each list holds period labels such as `2027-03-02`, oldest first, and is omitted if it is empty. */
        LedgerEffect: {
            /**
             * Format: date-time
             * @description A later `schedule.end_at` that would let the task run one more period: the one after `last`.
             */
            end_at_for_next?: string | null;
            /** @description The periods whose work may be done already. They run only if you request them by label. */
            in_doubt?: string[];
            /** @description The last period that runs before `end_at`. */
            last?: string | null;
            /** @description The periods that stay unfinished after a delete or a removal of `period`. */
            left_behind?: string[];
            /** @description The past periods that will become `missed`, because they exceed `catch_up`. */
            missed?: string[];
            /** @description The label of the first period that the task's schedule has not reached yet. */
            next: string;
            /** @description The periods that are closed without a run, because the new `period.first` is after them. */
            skipped?: string[];
            /** @description The past periods that will run, at the next due time or as soon as nothing blocks them. */
            would_run?: string[];
        };
        /** @description A page of retired ledgers: the period records of tasks that were deleted or lost their `period`. */
        LedgerPage: {
            /** @description The ledgers, in no particular order. */
            ledgers: components["schemas"]["RetiredLedger"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
        };
        /**
         * @description `id`: a stable but arbitrary order. `due`: by the next run, without paused and finished tasks. `created`: oldest first. `name`: alphabetical, by the name or else the id.
         * @enum {string}
         */
        ListOrder: "id" | "due" | "created" | "name";
        /** @description A message of an alert rule to one channel. */
        ListedMessage: {
            /** @description The channel's name. */
            channel: string;
            /** @description Why the latest attempt to send the message failed; null if no attempt failed. */
            error: string | null;
            /** @description The message's content, with exact `totals` and up to 3 of its `events` and `counts`. Excerpts require the scope `write`. */
            message: components["schemas"]["AlertNotification"];
            /**
             * Format: date-time
             * @description When the channel accepted the message; null if it has not yet.
             */
            sent_at: string | null;
        };
        /** @description The output of one running job. */
        LiveOutput: {
            /** @description The number of the attempt that started the job. */
            attempt: number;
            /** @description The `webhook-id` of the run. */
            fire_id: string;
            /** @description How many line feeds the job had written up to the end of `output`. Null if the job did not say. */
            lines: number | null;
            /** @description The end of the output, without secrets and colour codes. Null if the task's current leader has received none. */
            output: string | null;
            /**
             * Format: date-time
             * @description When `output` was received.
             */
            received_at: string | null;
        };
        /** @description The running jobs of a task, with their output. */
        LiveOutputList: {
            /** @description Up to 32 running jobs, oldest first. */
            jobs: components["schemas"]["LiveOutput"][];
        };
        /** @description The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, `null` removes a field, and a list is replaced as a whole. */
        MergePatch: {
            [key: string]: unknown;
        };
        /**
         * @description The HTTP method of a callback.
         * @enum {string}
         */
        Method: "POST" | "PUT" | "PATCH" | "DELETE" | "GET" | "HEAD";
        /** @description How to handle runs that could not start on time. */
        Misfire: {
            /**
             * @description No automatic attempt starts later than this after the due time, up to `365d`. The run is then skipped. Default: no limit.
             * @example 90s
             * @example 1h30m
             */
            grace?: string | null;
            /** @description Which due times of a recurring task count: `all`, only the `latest`, or `skip` for the latest unless it is late. Default: `all` if the callback has a `due` placeholder and no `last_success`, and otherwise `latest`. */
            policy?: components["schemas"]["MisfirePolicy"] | null;
        };
        /** @description A merge patch of `misfire`. */
        MisfirePatch: {
            /**
             * @description No automatic attempt starts later than this after the due time, up to `365d`. The run is then skipped. Default: no limit.
             * @example 90s
             * @example 1h30m
             */
            grace?: string | null;
            /** @description Which due times of a recurring task count: `all`, only the `latest`, or `skip` for the latest unless it is late. Default: `all` if the callback has a `due` placeholder and no `last_success`, and otherwise `latest`. */
            policy?: components["schemas"]["MisfirePolicy"] | null;
        };
        /**
         * @description Which missed runs of a recurring task still start.
         * @enum {string}
         */
        MisfirePolicy: "latest" | "skip" | "all";
        /** @description A Raft group (one partition of the tasks) that could not be read. Its entries are missing from the response. */
        MissingGroup: {
            /** @description The group's number. */
            group: number;
            /** @description Why the group could not be read. */
            reason: string;
        };
        /** @description A node whose audit log could not be read, or not completely. */
        MissingNode: {
            /** @description The node's name, or its id if it has none. */
            node: string;
            /** @description Why its entries are missing. */
            reason: components["schemas"]["MissingReason"];
        };
        /**
         * @description The node is `not_responding`, runs an `other_release`, has `left` the cluster, is `starting`, or has `unreadable` files.
         * @enum {string}
         */
        MissingReason: "not_responding" | "other_release" | "left" | "starting" | "unreadable";
        /** @description The namespaces that have a quota or a problem. */
        NamespaceList: {
            /** @description With `count`: `true` if a group did not respond, or not all namespaces with pending tasks fit into the list. */
            more?: boolean;
            /** @description The namespaces, sorted by name. */
            namespaces: components["schemas"]["NamespaceStatus"][];
        };
        /** @description A namespace's quota and usage. */
        NamespaceStatus: {
            /** @description The limits in effect: `quota`, with unset limits taken from the default quota. */
            effective?: components["schemas"]["Quota"] | null;
            /** @description The namespace's name. */
            name: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The size of the namespace's stored responses and job output. Omitted in lists, and while a group has no leader. */
            output_bytes?: number | null;
            /** @description The limit on `output_bytes`, from the setting `fire.output_bytes_max`. Beyond it, the oldest output is dropped. Omitted in lists. */
            output_bytes_max?: number | null;
            /** @description The number of pending tasks, about a second ago. Null unless a quota limits them, or a list has `count`. */
            pending: number | null;
            /** @description Descriptions of the namespace's failing alert channels. The wording may change. */
            problems?: string[];
            /** @description The limits that were set for this namespace itself. */
            quota: components["schemas"]["Quota"];
        };
        /** @description Makes each period wait for other tasks, until all their periods that overlap it have succeeded or been resolved. For example, a month waits for all its days, and a day for all its hours. */
        Needs: {
            /**
             * @description Report the wait as a failure once both the waiting period and the period it needs have been due for this long. Default: `1h`.
             * @example 90s
             * @example 1h30m
             */
            alert_after?: string | null;
            /** @description The ids of 1 to 8 tasks of this namespace that have `period`. */
            tasks: string[];
        };
        /** @description Makes each period wait for other tasks, until all their periods that overlap it have succeeded or been resolved. For example, a month waits for all its days, and a day for all its hours. */
        NeedsPatch: {
            /**
             * @description Report the wait as a failure once both the waiting period and the period it needs have been due for this long. Default: `1h`.
             * @example 90s
             * @example 1h30m
             */
            alert_after?: string | null;
            /** @description The ids of 1 to 8 tasks of this namespace that have `period`. */
            tasks?: string[];
        };
        /** @description A task to create. */
        NewTask: {
            /** @description The HTTP request that each run sends. */
            callback: components["schemas"]["Callback"];
            /** @description `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte may have been sent, so a run can be lost. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target. */
            flow?: string | null;
            /** @description How much run history the task keeps. If it is set, a finished task is kept at least that long. */
            history?: components["schemas"]["History"] | null;
            /** @description Your id for the task, unique in its namespace: 1 to 64 letters, digits and `._:-`, but not `.` or `..`. Default: a generated UUID. */
            id?: string | null;
            /** @description Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`. */
            labels?: {
                [key: string]: string;
            };
            /** @description The state of an imported task's periods. Set by `xcron import`. */
            ledger?: components["schemas"]["ExportedLedger"] | null;
            /** @description How to handle runs that were missed, for example while the cluster was down. */
            misfire?: components["schemas"]["Misfire"] | null;
            /** @description A display name of up to 128 characters. It need not be unique. */
            name?: string | null;
            /** @description If given, it must match the `namespace` query parameter. */
            namespace?: string | null;
            /** @description The tasks that must finish a period's dates before this task runs that period. Requires `period`. */
            needs?: components["schemas"]["Needs"] | null;
            /**
             * @description How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job.
             * @example 90s
             * @example 1h30m
             */
            overdue_after?: string | null;
            /** @description How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it, `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer. */
            overlap?: components["schemas"]["Overlap"] | null;
            /** @description The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of its own owner. */
            owner?: string | null;
            /** @description Create the task paused. `true` is short for `{}`. */
            paused?: components["schemas"]["PauseRequest"] | null;
            /** @description Runs the task once for each hour, day, business day, week or month. */
            period?: components["schemas"]["PeriodPolicy"] | null;
            /** @description The progress that an imported task had made in its previous cluster. Set by `xcron import`. Such a copy keeps its body and its due times, so `template` and `anchor` get no default. */
            progress?: components["schemas"]["Progress"] | null;
            /**
             * @description How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`.
             * @example 90s
             * @example 1h30m
             */
            retention?: string | null;
            /** @description How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12 attempts in the first hour, and then one in each hour. */
            retry?: components["schemas"]["RetryPreset"] | components["schemas"]["Retry"] | null;
            /** @description When the task runs. */
            schedule: components["schemas"]["Schedule"];
        };
        /** @description A request to create a token. */
        NewToken: {
            /**
             * @description The token's lifetime, from 1 second to 10 years, such as `90d`. By default it never expires, unless a namespace's token creates it: then it expires with that token.
             * @example 90s
             * @example 1h30m
             */
            expires_in?: string | null;
            /** @description A name that says who uses the token. */
            name: string;
            /**
             * @description Restrict the token to this namespace. Defaults to the request's namespace; without one, the token covers all namespaces and the cluster.
             * @example default
             */
            namespace?: string | null;
            /** @description The token's permission level. */
            scope: components["schemas"]["Scope"];
        };
        /** @description The disk of one node. */
        NodeDisk: {
            /** @description Free space. */
            disk_free_bytes: number;
            /** @description Used space. */
            disk_used_bytes: number;
            /** @description The node's id. */
            id: string;
            /** @description The duration of the latest log sync, in microseconds. */
            sync_us: number;
        };
        /** @description A node has started to drain. */
        NodeDraining: {
            /** @description Always true. */
            draining: boolean;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
        };
        /** @description The response of `/healthz` and `/readyz`. */
        NodeHealth: {
            /** @description Why the node is not ready. */
            reason?: string | null;
            /** @description `ok` from `/healthz`; `ready` or `not ready` from `/readyz`. */
            status: string;
        };
        /** @description A dead node was removed, and its replicas are being replaced. */
        NodeRemoved: {
            /** @description Always true. */
            removed: boolean;
            /** @description A warning about the remaining fault tolerance, if too few nodes are left. */
            warning?: string | null;
        };
        /** @description One node's settings, limited to those that a new node would also need to join the cluster. */
        NodeSettings: {
            /** @description The name or IP address at which other nodes reach the node. */
            host: string;
            /** @description Fingerprints of the keys in `secret_file`, `header_key_file` and the `backup.key` of `xcron setup`, in the order of each file. */
            keys: {
                [key: string]: components["schemas"]["KeyFingerprint"][];
            };
            /** @description Each setting's value in TOML. Passwords and the watchdog's URL are replaced by `***`. */
            settings: {
                [key: string]: string;
            };
        };
        /** @description The status of one node. */
        NodeStatus: {
            /** @description Whether gossip messages from the node are arriving. */
            alive: boolean;
            /** @description The address at which clients reach the node. */
            api: string;
            /**
             * Format: int64
             * @description The offset of the node's wall clock from its peers' median, in milliseconds, as the node itself reports.
             */
            clock_offset_ms: number;
            /** @description The commit that the node's binary was built from, if known. */
            commit: string | null;
            /** @description Whether the node's disk is too full to accept new tasks. */
            disk_reserve: boolean;
            /** @description Whether the node is moving its replicas to other nodes. */
            draining: boolean;
            /** @description How fit the node is to lead groups: `healthy`, `busy`, `returning`, `recovering`, `store_behind`, `losing_leases`, `egress_blocked`, `disk_reserve` or `stalled`. */
            health: string;
            /** @description The node's id, in hexadecimal. */
            id: string;
            /** @description The number of groups that the node leads. */
            led: number;
            /** @description Whether the node has left the cluster cleanly. Such a node is not `alive`, but does not count as a problem. */
            left: boolean;
            /** @description The address at which other nodes reach the node. */
            peer: string;
            /** @description The number of groups with a replica on the node, as their leaders report. Null while any group has no leader. */
            replicas: number | null;
            /** @description Whether this node responded over TCP to the node that reports the status. */
            responds: boolean;
            /** @description The seconds since `alive` last changed, as seen by the responding node. */
            since_secs: number;
            /** @description A live node that has taken over this node's address, so that this node cannot return there. */
            successor: string | null;
            /** @description The release of the node's time zone database, such as `2026a`. */
            tzdata: string | null;
            /** @description The live nodes that this node cannot reach over TCP. */
            unreachable: string[];
            /** @description The xcron version that the node runs. */
            version: string;
            /** @description The node's failure domain, such as a rack. Empty if not set. */
            zone: string;
        };
        /** @description The number of events that have the same kind, target and reason. */
        NotifiedCount: {
            /** @description The number of events. */
            count: number;
            /** @description The kind of the events, such as `failed` or `late`. */
            kind: string;
            /** @description The reason for the runs' outcome, such as `http_500`. Null if they have none. */
            reason: string | null;
            /** @description The scheme, host and port of the callback. */
            target: string;
        };
        /** @description Something that happened to a task. */
        NotifiedEvent: {
            /**
             * Format: date-time
             * @description When the event happened.
             */
            at: string;
            /** @description The number of attempts that the run has made. */
            attempts: number | null;
            /** @description The task's consecutive failed runs. */
            consecutive_failures: number;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string | null;
            /** @description How late the run is, how long it has been running, or how long the task has had no success, in milliseconds. */
            elapsed_ms: number | null;
            /** @description The start of the response, the error, or a job's message and output. It comes from the receiver: escape it before you show it. */
            excerpt: string;
            /** @description The `webhook-id` of the run. For `no_success_for`, this field, `due_at`, `trigger`, `attempts` and `reason` are null. */
            fire_id: string | null;
            /** @description `failed`, `overdue`, `still_overdue`, `skipped`, `lost`, `late`, `running_longer_than`, `no_success_for`, `recovered` or `calendar_expires`. */
            kind: string;
            /** @description The URL of the run's page in the dashboard. Null if the nodes have no `public_url`. */
            link: string | null;
            /** @description The reason for the run's outcome, such as `http_500`. Null while the run has no outcome. */
            reason: string | null;
            /** @description How many runs the event covers. More than 1 only for skipped and lost runs. */
            runs: number;
            /** @description The scheme, host and port of the task's callback. */
            target: string;
            /** @description The id of the task. */
            task: string;
            /** @description The time zone of the task's schedule, if it has one. */
            timezone: string | null;
            /** @description How the run was started. */
            trigger: components["schemas"]["Trigger"] | null;
        };
        /** @description An incident, as a pager needs it. */
        NotifiedIncident: {
            /** @description Identifies the incident until it is resolved. A later incident may have the same key. */
            key: string;
            /** @description `open`, `resolved`, or `happened` for an event such as a lost run, after which no `resolved` follows. */
            state: string;
            /** @description What is or was wrong, in one line. */
            summary: string;
        };
        /**
         * @description A verdict that `on_result` can be notified of. A cancelled run has no notification.
         * @enum {string}
         */
        NotifyOn: "delivered" | "failed" | "skipped";
        /**
         * @description Why a retry has left an unfinished run as it is.
         * @enum {string}
         */
        OmissionCause: "in_doubt" | "paused" | "parent" | "too_old" | "before_since" | "grace";
        /** @description An unfinished run that a retry has left as it is. */
        OmittedRun: {
            /** @description Why the run was not retried. */
            cause: components["schemas"]["OmissionCause"];
            /** @description The run's `webhook-id`. */
            fire_id: string;
            /** @description The task's id. */
            task: string;
        };
        /**
         * @description How to handle a run whose date is not a business day.
         * @enum {string}
         */
        OnHoliday: "skip" | "next" | "previous";
        /** @description Where to send the outcome of each run. */
        OnResult: {
            /** @description The URL that receives the outcome in a `POST`. */
            url: string;
            /** @description The verdicts to notify of. Default: `delivered`, `failed` and `skipped`. */
            when?: components["schemas"]["NotifyOn"][] | null;
        };
        /** @description A merge patch of `callback.on_result`. */
        OnResultPatch: {
            /** @description The URL that receives the outcome in a `POST`. */
            url?: string | null;
            /** @description The verdicts to notify of. Default: `delivered`, `failed` and `skipped`. */
            when?: components["schemas"]["NotifyOn"][] | null;
        };
        /**
         * @description Whether an edit of a recurring task keeps or cancels all of the task's unfinished runs.
         * @enum {string}
         */
        OpenRuns: "keep" | "cancel";
        /** @description A bulk operation. Any node shows it, until the node that accepted it stops. */
        Operation: {
            /** @description The action that is applied to each task. */
            action: components["schemas"]["BulkAction"];
            /** @description The number of tasks for which the action succeeded. */
            done: number;
            /**
             * Format: date-time
             * @description When the operation ended; null while it is running.
             */
            ended_at: string | null;
            /** @description The first 10 failures. */
            errors: components["schemas"]["OperationError"][];
            /** @description The filter, exactly as it was sent. */
            filter: unknown;
            /** @description For `delete`: the deleted timers whose callback came first. Omitted if there are none. */
            fired?: components["schemas"]["FiredTasks"] | null;
            /** @description The operation's id. */
            id: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description Why the operation gave up, if its status is `failed`. */
            reason?: string | null;
            /** @description The number of tasks for which the action failed. */
            refused: number;
            /**
             * Format: date-time
             * @description When the operation started.
             */
            started_at: string;
            /** @description Whether the operation is still running, or how it ended. */
            status: components["schemas"]["OperationStatus"];
            /** @description How many of those needed no change. */
            unchanged: number;
        };
        /** @description Why the action failed for one task. */
        OperationError: {
            /**
             * @description The problem code.
             * @example task_not_found
             */
            code: string;
            /** @description The error message. */
            detail: string;
            /** @description The task's id. */
            id: string;
        };
        /** @description The operations of one namespace on one node. */
        OperationList: {
            /** @description The operations, newest first. */
            operations: components["schemas"]["Operation"][];
        };
        /**
         * @description `done`: every matching task was reached. `failed`: the operation gave up before the end.
         * @enum {string}
         */
        OperationStatus: "running" | "done" | "cancelled" | "failed";
        OriginalCallback: {
            body: unknown;
            /** @description The body, if it is not a JSON object. `body` is then `{}`. */
            body_base64?: string | null;
            url: string;
        };
        OriginalDeletion: {
            /** @description Whether the delete came before the callback. */
            fired: components["schemas"]["Fired"];
        };
        OriginalTask: {
            /**
             * Format: date-time
             * @description The exact time of a timer, if `format` does not show it.
             */
            at?: string | null;
            callback: components["schemas"]["OriginalCallback"];
            /** @description When the task was created, in Unix seconds. */
            create_time: string;
            /** @description Only for an at-most-once task. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The cron expression, or the time of a timer in Unix seconds. */
            format: string;
            /** @description The number of delivered runs. */
            run_count: number;
            /** @description Only if `format` does not show the whole schedule. */
            schedule?: components["schemas"]["Schedule"] | null;
            /** @description The number of skipped runs. Only for an at-most-once task. */
            skipped_count?: number | null;
            task_id: string;
            /** @description 1 for a recurring task, 2 for a timer. */
            type: number;
        };
        OriginalTaskId: {
            /** @description Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or `skipped`. */
            finished?: components["schemas"]["Health"] | null;
            task_id: string;
        };
        /** @description How a run ended, and whether its failure has since been retried or resolved. */
        Outcome: {
            /**
             * Format: date-time
             * @description When the outcome became final.
             */
            at: string;
            /** @description The number of attempts. */
            attempts: number;
            /** @description The JSON text that the run has as its body, instead of the task's. */
            body?: string | null;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How many consecutive due times this outcome covers. More than 1 only for skipped runs. */
            dues: number;
            /** @description The `webhook-id` of the run's callbacks, or `null` if there was no attempt. */
            fire_id: string | null;
            /** @description The status of the last response, or `null` if there was none. */
            http_status: number | null;
            /** @description Whether the run's job may have done some or all of its work. Check that before a retry. Absent if false. */
            in_doubt?: boolean;
            /** @description The note that was given with `body`. */
            note?: string | null;
            /** @description Whether the run is an open failure: its work is not done, and nobody has resolved it. Absent if false. */
            open?: boolean;
            /** @description The label of the run's period, if the task has `period`. */
            period?: string | null;
            /** @description The reason for the verdict, such as `http_200`, `timeout` or `misfire`. */
            reason: string;
            /** @description Whether the run is being retried after its failure, with no new outcome yet. Absent if false. */
            redriving?: boolean;
            /** @description How the failure was closed. A task keeps its latest 32 resolutions. */
            resolution?: components["schemas"]["FailureResolution"] | null;
            /** @description The revision of the task that ran. */
            revision: number;
            /** @description Whether any byte of the last attempt may have left the node. */
            sent: boolean;
            /** @description What has become of the run, if its verdict does not say that. All outcomes of a run have the same state. */
            state?: components["schemas"]["RunState"] | null;
            /** @description Whether the run's job must stop, but has not yet confirmed that it stopped. Absent if false. */
            stopping?: boolean;
            /** @description How the run was started. `result` is an `on_result` notification. */
            trigger: components["schemas"]["Trigger"];
            /** @description The final result. */
            verdict: components["schemas"]["Verdict"];
        };
        /** @description The response to an update of a job's output. */
        OutputReceipt: {
            /** @description Whether readers can see the output. False if the job is not running, or belongs to another claimant. */
            kept: boolean;
        };
        /** @description The latest output of a running job. */
        OutputUpdate: {
            /** @description The id with which the job was claimed. Output from any other claimant is ignored. */
            claimant?: string | null;
            /** @description How many line feeds the job has written since it started, including those in `output`. Readers use the count to tell which lines are new. */
            lines?: number | null;
            /** @description The end of the job's output, of which the last 16 KiB are kept. Replaces the previous update. */
            output: string;
        };
        /** @description A page of overdue runs, in no particular order. A page can be empty even if more pages follow. */
        OverduePage: {
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description The runs. */
            runs: components["schemas"]["OverdueRun"][];
        };
        /**
         * @description How to treat overdue runs when a cluster on hold resumes: `fire` sends them, and `fail` marks them as failed without a callback.
         * @enum {string}
         */
        OverduePolicy: "fire" | "fail";
        /** @description A run or retry that should already have started. */
        OverdueRun: {
            /**
             * Format: date-time
             * @description When the run should have started. A recurring task is listed once for all its missed due times.
             */
            due_at: string;
            /** @description The task's namespace. */
            namespace: string;
            /** @description The task's id. */
            task: string;
            /** @description Whether the run needs a person's decision before it is sent. True for an at-most-once run or a period that may have been done before the restore. */
            withheld: boolean;
        };
        /**
         * @description How to handle a run that is due while the previous one is unfinished.
         * @enum {string}
         */
        Overlap: "allow" | "skip" | "queue_one";
        /** @description The pause of a task. */
        Pause: {
            /**
             * Format: date-time
             * @description When the task was paused.
             */
            at: string;
            /** @description The reason for the pause. May be empty. */
            note: string;
            /**
             * Format: date-time
             * @description When the task resumes automatically; null if it does not.
             */
            until: string | null;
        };
        /** @description A request to pause a flow. */
        PauseFlow: {
            /** @description The reason for the pause. */
            note?: string | null;
            /**
             * Format: date-time
             * @description When the flow resumes by itself, at most 31 days from now. The deadlines of its work then count from that time. By default the flow stays paused until it is resumed, and its work becomes overdue meanwhile.
             */
            until?: string | null;
        };
        /** @description Pauses a task. */
        PauseRequest: {
            /** @description The reason for the pause. */
            note?: string | null;
            /**
             * Format: date-time
             * @description When the task resumes automatically. By default it stays paused until it is resumed, or until its current pause ends.
             */
            until?: string | null;
        };
        /** @description Statistics for one time interval: how many first attempts ended in it, and how late they had started. */
        Period: {
            /** @description The number of runs. */
            fires: number;
            /** @description The start of the interval, in seconds since the Unix epoch. */
            from_secs: number;
            /** @description The highest lateness. Null without runs. */
            max_ms: number | null;
            /** @description The median lateness (how late a run's first attempt started), overestimated by up to an eighth. Null without runs. */
            p50_ms: number | null;
            /** @description The 99th percentile of lateness, overestimated by up to an eighth. Null without runs. */
            p99_ms: number | null;
        };
        /** @description A page of a task's periods. */
        PeriodList: {
            /** @description The label of the first period that the task must process. */
            first: string;
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description The number of the task's failed or missed periods, across all pages. */
            open: number;
            /** @description The periods, newest first. */
            periods: components["schemas"]["PeriodStatus"][];
        };
        /** @description Runs the task once for each hour, day, business day, week or month. The schedule decides only when each period's run starts. */
        PeriodPolicy: {
            /** @description The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older periods become `missed`. Default: 31, or 744 for hours. */
            catch_up?: number | null;
            /** @description The label of the first period to process, at most ten years back (for hours, one) or one year ahead. Can be corrected until the task has opened its first period, that is, recorded it as due. Default: the period of the first due time. */
            first?: string | null;
            /** @description Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`. */
            in_order?: boolean;
            /**
             * Format: int32
             * @description Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With 0, a run processes the latest period that has begun.
             */
            offset?: number | null;
            /** @description `hour`, `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed. */
            unit: components["schemas"]["PeriodUnit"];
        };
        /** @description Runs the task once for each hour, day, business day, week or month. The schedule decides only when each period's run starts. */
        PeriodPolicyPatch: {
            /** @description The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older periods become `missed`. Default: 31, or 744 for hours. */
            catch_up?: number | null;
            /** @description The label of the first period to process, at most ten years back (for hours, one) or one year ahead. Can be corrected until the task has opened its first period, that is, recorded it as due. Default: the period of the first due time. */
            first?: string | null;
            /** @description Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`. */
            in_order?: boolean;
            /**
             * Format: int32
             * @description Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With 0, a run processes the latest period that has begun.
             */
            offset?: number | null;
            /** @description `hour`, `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed. */
            unit?: components["schemas"]["PeriodUnit"];
        };
        /**
         * @description The state of a period. `waiting` and `running` are in progress. `failed` and `missed` are open, and need attention. `succeeded` and `resolved` are closed.
         * @enum {string}
         */
        PeriodState: "waiting" | "running" | "failed" | "missed" | "succeeded" | "resolved";
        /** @description One period of a task. Only the newest 400 closed periods keep their times and notes. */
        PeriodStatus: {
            /**
             * Format: date-time
             * @description The end of the time span that the period covers, exclusive.
             */
            end?: string | null;
            /**
             * Format: date-time
             * @description When the period failed or was closed.
             */
            ended_at?: string | null;
            /** @description The `webhook-id` of the period's latest run. Only running the period with `again` changes this id. */
            fire_id?: string | null;
            /** @description Whether the period's work may already have been done, in part or in full. */
            in_doubt?: boolean;
            /** @description The note of the person who resolved or ran the period, or xcron's reason for not running it. */
            note?: string;
            /** @description The period's label, such as `2027-03-02`. */
            period: string;
            /** @description Why the period failed. */
            reason?: string | null;
            /**
             * Format: date-time
             * @description When the next attempt starts, if the last attempt failed.
             */
            retry_at?: string | null;
            /**
             * Format: date-time
             * @description The start of the time span that the period covers.
             */
            start?: string | null;
            /** @description The period's state. */
            state: components["schemas"]["PeriodState"];
            /** @description Why the period cannot run yet. */
            waits_for?: components["schemas"]["PeriodWait"] | null;
        };
        /**
         * @description The length of a period.
         * @enum {string}
         */
        PeriodUnit: "day" | "business_day" | "week" | "month" | "hour";
        /** @description Why a period cannot run yet. */
        PeriodWait: {
            /** @description The kind of wait: `parent` (a task in `needs`), `earlier_period`, `job_in_doubt`, `pause`, `calendar` (it has ended), `due_time` (the next one), `end` (of the period), `turn` (periods run one at a time), or `definition` (the task is deleted or has no `period`). */
            cause: string;
            /** @description The label of the blocking period. Omitted for a parent task that is deleted, is unreachable or has no `period`. */
            period?: string | null;
            /** @description The id of the task in `needs` that blocks the period. Omitted until xcron has checked that task. */
            task?: string | null;
        };
        /** @description A schedule in plain language, with its next runs. */
        Preview: {
            /** @description The next runs. */
            next: components["schemas"]["ScheduledRun"][];
            /** @description Warnings about clock changes that affect the schedule, and about settings that are often misunderstood. */
            notes?: string[];
            /** @description The description. The wording may change. */
            text: string;
        };
        /** @description A schedule to preview. */
        PreviewRequest: {
            /** @description The number of runs to show. Defaults to 5. */
            count?: number | null;
            /** @description The id that the task would have. It determines the jitter, and the value of `~` in a cron expression. */
            id?: string | null;
            /** @description The schedule. */
            schedule: components["schemas"]["Schedule"];
        };
        /** @description Why a request failed. Branch on `code`, `certainty` and `retry`, not on the text. */
        Problem: {
            /** @description `not_done`: the request had no effect. `unknown`: it may have had one. */
            certainty: components["schemas"]["Certainty"];
            /**
             * @description The kind of problem. Codes are stable, but more may be added.
             * @example task_not_found
             */
            code: string;
            /** @description A description of the problem and how to fix it. The wording may change. */
            detail: string;
            /** @description The invalid fields of the request. Only the first one is reported. */
            errors?: components["schemas"]["FieldError"][];
            /** @description `never`: only a changed request can succeed. `same_request`: retry now, with the same `Idempotency-Key`. `after`: retry later. */
            retry: components["schemas"]["RetryAdvice"];
            /** @description The HTTP status. */
            status: number;
            /** @description A short summary of the code. */
            title: string;
            /** @description The path of a page that explains this problem. */
            type: string;
        };
        /** @description The progress that an imported task had made in its previous cluster. */
        Progress: {
            /**
             * Format: date-time
             * @description When the original task was created. An interval without `anchor` counts from then.
             */
            created_at?: string | null;
            /**
             * Format: date-time
             * @description The value of the placeholder `last_success`.
             */
            last_success?: string | null;
            /** @description The former origins of `callback.url`, whose secrets also sign its requests. */
            moved_from?: string[];
            /** @description The number of runs that already count towards `max_runs`. */
            runs?: number | null;
        };
        /** @description A request to discard a retired ledger: the period record of a task that was deleted or lost its `period`. */
        PurgeLedger: {
            /** @description Why the ledger is no longer needed, in up to 256 characters. The audit log keeps the note. */
            note: string;
        };
        /** @description A run that is waiting for its first attempt. */
        QueuedRun: {
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How the run was started. */
            trigger: components["schemas"]["Trigger"];
        };
        /** @description The limits of a namespace, across the cluster. Null means that a limit is not set. */
        Quota: {
            /** @description The maximum number of attempts started per second. */
            attempts_per_second: number | null;
            /** @description The maximum number of concurrent callbacks. */
            callbacks_in_flight: number | null;
            /** @description The maximum number of tasks created per second. */
            creates_per_second: number | null;
            /** @description The maximum number of pending tasks. */
            pending: number | null;
            /** @description The maximum size of a task, including its URL, headers and body. */
            task_bytes: number | null;
        };
        /** @description The response to raising `xcron-generation`, the fencing token of callbacks, above that of any older cluster. */
        RaisedGenerations: {
            /** @description Every callback from now on has at least this `xcron-generation`. */
            generation: number;
        };
        /** @description Sends failed runs again: either those in `fires`, or those that match `since` and the other filters. */
        RedriveRequest: {
            /** @description Only list the runs that would be retried. Defaults to `false`. */
            dry_run?: boolean | null;
            /** @description The runs to retry. Cannot be combined with a filter. */
            fires?: components["schemas"]["FireRef"][] | null;
            /**
             * @description Only runs of tasks that have this label.
             * @example team=billing
             */
            label?: string | null;
            /** @description The maximum number of runs for this request. Defaults to 100. */
            limit?: number | null;
            /** @description The `next_page_token` of the previous response. */
            page_token?: string | null;
            /**
             * Format: date-time
             * @description Retry the runs that failed at or after this time.
             */
            since?: string | null;
            /** @description Only runs of tasks whose callback URL has this scheme, host and port. */
            target?: string | null;
        };
        /** @description The result of retrying failed runs. */
        RedriveResponse: {
            /** @description The runs that were retried, or in a dry run would be. */
            fires: components["schemas"]["FireRef"][];
            /** @description The groups whose runs could not be read. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next request; null if no runs are left. */
            next_page_token: string | null;
            /** @description The number of runs retried; 0 in a dry run. */
            redriven: number;
            /** @description The runs that could not be retried. */
            refused: components["schemas"]["RefusedFire"][];
        };
        /** @description A run that could not be retried. */
        RefusedFire: {
            /**
             * @description The problem code.
             * @example task_not_found
             */
            code: string;
            /** @description Why the request was refused for this run. */
            detail: string;
            /** @description The run's id, which its callbacks carry as `webhook-id`. */
            fire_id: string;
            /** @description The task's id. */
            task: string;
        };
        /** @description The response to deleting a channel or an alert rule. */
        Removed: {
            /** @description Always `true`. */
            deleted: boolean;
            /** @description The name of the deleted resource. */
            name: string;
            /** @description The groups that have not confirmed the rule change yet. They keep using the old rules until they have a leader. Omitted if there are none. */
            unconfirmed_groups?: number[];
        };
        /** @description A callback with its placeholders replaced. Secret values are hidden. */
        RenderedRequest: {
            /** @description The body as text; absent if the task has `body_base64`. */
            body?: string | null;
            /** @description The task's own headers. */
            headers: {
                [key: string]: string;
            };
            /** @description The URL. */
            url: string;
        };
        /** @description A replica that is not known to be intact. */
        ReplicaFinding: {
            /** @description An explanation of the result. */
            cause: string;
            /** @description The group's number. */
            group: number;
            /** @description The id of the node that holds the replica. */
            node: string;
            /** @description The verification's result for this replica. */
            result: components["schemas"]["ReplicaResult"];
        };
        /**
         * @description The result of verifying a replica. A `damaged` replica is out of service until the leader has repaired it. If it is `disputed`, no replica is known to be correct, and nothing is changed. `unknown` means that it could not be checked or compared.
         * @enum {string}
         */
        ReplicaResult: "damaged" | "disputed" | "unknown";
        /** @description The new number of replicas. */
        Replicas: {
            /** @description The number of replicas that each group should have. Null means the highest `replicas` setting of any node. */
            replicas: number | null;
            /** @description A warning about the remaining fault tolerance, if the number of replicas was lowered. */
            warning?: string | null;
        };
        /** @description A heartbeat of a long job, or its outcome. */
        ReportRequest: {
            /** @description A random id that a worker sends in all reports of one execution. The first worker to send an id wins the claim and may run the job; all others are told to cancel. */
            claimant?: string | null;
            /** @description With `failed`: some or all of the work may be done, so the job is not rerun automatically. */
            in_doubt?: boolean | null;
            /** @description A human-readable status, of at most 1 KiB. If a heartbeat omits it, the previous message stays. */
            message?: string | null;
            /** @description The job's output, of which the last 16 KiB are kept. The output of a heartbeat is shown while the job runs. */
            output?: string | null;
            /**
             * Format: double
             * @description How much of the job is done, from 0 to 1. If omitted, the last value stays.
             */
            progress?: number | null;
            /** @description Whether the job is running, has succeeded or has failed. */
            status: components["schemas"]["ReportStatus"];
        };
        /** @description The response to a report. */
        ReportResponse: {
            /** @description The job should stop, or not start: its run was cancelled, has exceeded its timeout, or belongs to another claimant. */
            cancel: boolean;
            /** @description A fencing token for the winner of a claim. It rises with each claim of the task, also after a restore. */
            fence?: number | null;
            /** @description The job had already ended in another way, which this report does not change. Absent if false. */
            late?: boolean;
        };
        /**
         * @description `running`: a heartbeat. `succeeded` and `failed`: the outcome of the job.
         * @enum {string}
         */
        ReportStatus: "running" | "succeeded" | "failed";
        /**
         * @description The state that a long job has reported.
         * @enum {string}
         */
        ReportedStatus: "running" | "succeeded" | "failed";
        /** @description The limits on requests to one node. */
        RequestLimits: {
            /** @description The maximum size of a batch sent as a JSON array. NDJSON batches have no size limit. */
            batch_bytes: number;
            /** @description The maximum size of one item in a batch. */
            batch_item_bytes: number;
            /** @description The maximum size of a callback's body. */
            callback_body_bytes: number;
            /** @description The maximum number of labels on a task. */
            labels: number;
            /** @description The maximum `page_size` of a list. */
            page_size: number;
            /** @description The maximum size of a request body. */
            request_bytes: number;
            /** @description The rate limit per token, or per address without a token. Null means unlimited. */
            requests_per_second: number | null;
        };
        /** @description A request to close the failures whose tasks have expired. */
        ResolveExpired: {
            /** @description Why the failed work need not be run again, in up to 256 characters. The audit log keeps the note. */
            note: string;
        };
        /** @description A request to close a period without a run. */
        ResolvePeriod: {
            /** @description Why the period needs no run, in up to 256 characters. */
            note: string;
        };
        /** @description Closes open failures without sending anything: either those in `fires`, or those that match `since` and the other filters. */
        ResolveRequest: {
            /** @description Only list the runs that would be resolved. Defaults to `false`. */
            dry_run?: boolean | null;
            /** @description The runs to resolve. Cannot be combined with a filter. */
            fires?: components["schemas"]["FireRef"][] | null;
            /**
             * @description Only runs of tasks that have this label.
             * @example team=billing
             */
            label?: string | null;
            /** @description The maximum number of runs for this request. Defaults to 100. */
            limit?: number | null;
            /** @description Why the runs need no retry, such as who did their work by hand. */
            note: string;
            /** @description The `next_page_token` of the previous response. */
            page_token?: string | null;
            /**
             * Format: date-time
             * @description Resolve the runs that failed at or after this time.
             */
            since?: string | null;
            /** @description Only runs of tasks whose callback URL has this scheme, host and port. */
            target?: string | null;
        };
        /** @description The result of resolving failures. */
        ResolveResponse: {
            /** @description The runs that were resolved, or in a dry run would be. */
            fires: components["schemas"]["FireRef"][];
            /** @description The groups whose runs could not be read. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next request; null if no runs are left. */
            next_page_token: string | null;
            /** @description The runs that could not be resolved. */
            refused: components["schemas"]["RefusedFire"][];
            /** @description The number of failures resolved; 0 in a dry run. */
            resolved: number;
        };
        /**
         * @description The way in which an open failure was closed.
         * @enum {string}
         */
        ResolvedBy: "redrive" | "backfill" | "later_run" | "late_success" | "person";
        /** @description The response to one step of a restore. */
        RestoreProgress: {
            /** @description The cluster that the restore has created. Null until it exists: repeat the last upload step to poll for it. */
            founded: components["schemas"]["ClusterFounded"] | null;
        };
        /** @description One step of `POST /v1/cluster/restore`. */
        RestoreRequest: {
            /** @description The number of the step, from 0. A repeated step changes nothing. */
            number: number;
            /** @description Marks the restore as a rehearsal. */
            rehearsal?: boolean | null;
            /** @description A random number that all steps of one restore share. */
            restore: number;
            /** @description The step's data, in base64. */
            step: string;
        };
        /** @description The body of the request to `callback.on_result.url`. */
        ResultNotification: {
            /**
             * Format: date-time
             * @description When the outcome became final.
             */
            at: string;
            /** @description The number of attempts. */
            attempts: number;
            /** @description The JSON text that the run has as its body, instead of the task's. */
            body?: string | null;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How many consecutive due times this outcome covers. More than 1 only for skipped runs. */
            dues: number;
            /** @description The `webhook-id` of the run's callbacks, or `null` if there was no attempt. */
            fire_id: string | null;
            /** @description The status of the last response, or `null` if there was none. */
            http_status: number | null;
            /** @description The namespace of the task. */
            namespace: string;
            /** @description The note that was given with `body`. */
            note?: string | null;
            /** @description The label of the run's period, if the task has `period`. */
            period?: string | null;
            /** @description The reason for the verdict, such as `http_200`, `timeout` or `misfire`. */
            reason: string;
            /** @description The revision of the task that ran. */
            revision: number;
            /** @description Whether any byte of the last attempt may have left the node. */
            sent: boolean;
            /** @description What has become of the run, if its verdict does not say that. All outcomes of a run have the same state. */
            state?: components["schemas"]["RunState"] | null;
            /** @description The id of the task. */
            task: string;
            /** @description How the run was started. `result` is an `on_result` notification. */
            trigger: components["schemas"]["Trigger"];
            /** @description The final result. */
            verdict: components["schemas"]["Verdict"];
        };
        /** @description The ledger (the record of which periods are done) that is kept after its task was deleted or lost its `period`. */
        RetiredLedger: {
            /** @description The id of the task. */
            id: string;
            /** @description The state of each period. */
            ledger: components["schemas"]["ExportedLedger"];
            /** @description The namespace of the task. */
            namespace: string;
            /** @description The number of periods that have neither succeeded nor been resolved. The ledger does not expire while there are any. */
            unfinished: number;
            /** @description The length of each period. */
            unit: components["schemas"]["PeriodUnit"];
        };
        /** @description An unfinished run that a retry has selected. */
        RetriedRun: {
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description The run's `webhook-id`, which the retry keeps. */
            fire_id: string;
            /** @description The label of the run's period, if the task has `period`. */
            period?: string | null;
            /** @description Why the run is unfinished, such as `http_503` or `missed`. */
            reason: string;
            /** @description The task's id. */
            task: string;
            /** @description True if the run was waiting for its next attempt, and false if it was an open failure. */
            waiting: boolean;
        };
        /** @description A retry policy with exponential backoff. */
        Retry: {
            /**
             * Format: double
             * @description Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3, or 2 if persistent.
             */
            factor?: number | null;
            /**
             * @description The delay before the second attempt, capped by `max_delay`. Default: `5s`, or `1s` if persistent.
             * @example 90s
             * @example 1h30m
             */
            initial_delay?: string | null;
            /** @description The random share of each delay, from `0%` to `100%`. Default: `20%`. */
            jitter?: string | null;
            /**
             * @description No attempt starts more than this after the due time, up to `30d`. Default: no limit, or `3d` if persistent.
             * @example 90s
             * @example 1h30m
             */
            max_age?: string | null;
            /** @description The number of attempts, including the first, up to 1,000. Default: 6. */
            max_attempts?: number | null;
            /**
             * @description The longest delay, up to `7d`. Default: `10m`, or `6h` if persistent.
             * @example 90s
             * @example 1h30m
             */
            max_delay?: string | null;
            /** @description Retry until `max_age` instead of counting attempts, and resume as soon as the receiver works again. Cannot be combined with `max_attempts`. Default: `false`. */
            persistent?: boolean | null;
        };
        /**
         * @description Whether the same request can succeed.
         *
         *     - `never`: Only a changed request can succeed.
         *     - `same_request`: Retry now, with the same `Idempotency-Key`.
         *     - `after`: Retry after `Retry-After`, or after a backoff.
         * @enum {string}
         */
        RetryAdvice: "never" | "same_request" | "after";
        /** @description A merge patch of `retry`. */
        RetryPatch: {
            /**
             * Format: double
             * @description Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3, or 2 if persistent.
             */
            factor?: number | null;
            /**
             * @description The delay before the second attempt, capped by `max_delay`. Default: `5s`, or `1s` if persistent.
             * @example 90s
             * @example 1h30m
             */
            initial_delay?: string | null;
            /** @description The random share of each delay, from `0%` to `100%`. Default: `20%`. */
            jitter?: string | null;
            /**
             * @description No attempt starts more than this after the due time, up to `30d`. Default: no limit, or `3d` if persistent.
             * @example 90s
             * @example 1h30m
             */
            max_age?: string | null;
            /** @description The number of attempts, including the first, up to 1,000. Default: 6. */
            max_attempts?: number | null;
            /**
             * @description The longest delay, up to `7d`. Default: `10m`, or `6h` if persistent.
             * @example 90s
             * @example 1h30m
             */
            max_delay?: string | null;
            /** @description Retry until `max_age` instead of counting attempts, and resume as soon as the receiver works again. Cannot be combined with `max_attempts`. Default: `false`. */
            persistent?: boolean | null;
        };
        /**
         * @description A built-in retry policy.
         * @enum {string}
         */
        RetryPreset: "none" | "quick" | "patient" | "persistent";
        /** @description Selects the unfinished runs to retry. A run must match every filter. Without a filter, `all` is required. */
        RetryRunsRequest: {
            /** @description Allow a request without a filter, which selects the whole namespace. Defaults to `false`. */
            all?: boolean;
            /** @description Only list the runs. Defaults to `false`. */
            dry_run?: boolean;
            /** @description Also retry the runs whose work may be done: those in doubt, and at-most-once runs that were sent. Defaults to `false`. */
            in_doubt?: boolean;
            /**
             * @description Only runs of tasks that have this label.
             * @example team=billing
             */
            label?: string | null;
            /** @description The `next_page_token` of the previous response. All other fields must stay the same. */
            page_token?: string | null;
            /**
             * Format: date-time
             * @description Only runs that last failed at or after this time.
             */
            since?: string | null;
            /** @description Only runs of tasks whose callback URL has this scheme, host and port. */
            target?: string | null;
            /**
             * Format: date-time
             * @description Only open failures from before this time, and waiting runs that were due before it.
             */
            until?: string | null;
        };
        /** @description One page of a retry of unfinished runs. */
        RetryRunsResponse: {
            /** @description The runs whose next attempt is now due, or in a dry run would be. */
            fires: components["schemas"]["RetriedRun"][];
            /** @description The groups that could not be read. They may have further unfinished runs. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next request; null after the last page. Earlier pages may be empty. */
            next_page_token: string | null;
            /** @description The unfinished runs that were deliberately left as they are. */
            omitted: components["schemas"]["OmittedRun"][];
            /** @description The runs whose retry was refused or, with the code `unknown`, not confirmed. */
            refused: components["schemas"]["RefusedFire"][];
        };
        /** @description A run that is waiting for its next attempt. */
        RetryingRun: {
            /** @description The number of attempts so far. */
            attempts: number;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How the last attempt ended, such as `http_503` or `timeout`. */
            reason: string;
            /**
             * Format: date-time
             * @description When the next attempt starts.
             */
            retry_at: string;
            /** @description The run's number, as in its `xcron-run` header. */
            run: number;
            /** @description Whether any part of the last attempt may have left the node. */
            sent: boolean;
        };
        /** @description One revision of a task, with the edit that made it. */
        RevisionInfo: {
            /**
             * Format: date-time
             * @description When the edit was made. Absent if the revision did not come from a remembered edit, like the first.
             */
            at?: string | null;
            /** @description The fields that the edit changed. A long value is cut, and shown as a string that ends with `...`. */
            changes: components["schemas"]["FieldChange"][];
            /** @description Whether the definition is still kept for a rollback. A large task keeps fewer definitions than edits. */
            kept: boolean;
            /** @description The edit's note. */
            note?: string | null;
            /** @description The number of further changes, for which there was no room. */
            omitted_changes: number;
            /** @description The revision's number. */
            revision: number;
            /** @description The revision that the edit put back, if it was a rollback. */
            rollback_to?: number | null;
            /** @description The name of the token that made the edit, as in the audit log. */
            who?: string | null;
        };
        /** @description The revisions that a task remembers. */
        RevisionList: {
            /** @description The task's present revision. */
            current: number;
            /** @description Newest first: the last 20 edits, and the revisions that they replaced. Empty if no edit is remembered. */
            revisions: components["schemas"]["RevisionInfo"][];
        };
        /** @description A request to put an earlier revision back. */
        RollbackRequest: {
            /** @description The revision whose definition the task gets. */
            revision: number;
        };
        /** @description A run of a task. */
        Run: {
            /** @description The number of attempts. */
            attempts: number;
            /** @description The details of a TLS, proxy or OAuth failure, such as `certificate_expired`. */
            cause?: string | null;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description How many consecutive due times this entry covers. More than 1 only for skipped runs. */
            dues: number;
            /** @description The time from `started_at` to `ended_at`, or until now, in milliseconds. */
            duration_ms: number | null;
            /**
             * Format: date-time
             * @description When the run got its verdict; null while it is in progress.
             */
            ended_at: string | null;
            /** @description The start of the job's message and output, or else of the last response or error, if it was captured. Requires scope `write`. */
            excerpt?: string | null;
            /** @description The `webhook-id` of the run's callbacks; null if there was no attempt. */
            fire_id: string | null;
            /** @description The task's namespace. */
            namespace: string;
            /**
             * Format: double
             * @description The progress that a running job has last reported, from 0 to 1.
             */
            progress?: number | null;
            /** @description The reason for the run's verdict, or how its last attempt ended, such as `http_200`, `timeout` or `misfire`. Null for a running job. */
            reason: string | null;
            /** @description How the run's failure was closed. */
            resolution?: components["schemas"]["FailureResolution"] | null;
            /**
             * Format: date-time
             * @description When the next attempt of a retrying run starts.
             */
            retry_at?: string | null;
            /**
             * Format: date-time
             * @description When the run's first attempt started; null if none was recorded.
             */
            started_at: string | null;
            /** @description What has become of a finished run, if its verdict does not say that. */
            state?: components["schemas"]["RunState"] | null;
            /** @description Whether the run is in progress. */
            status: components["schemas"]["RunStatus"];
            /** @description Whether a retry of the run has a newer entry. Absent if false. */
            superseded?: boolean;
            /** @description The scheme, host and port of the callback. Null if the run ended because its task was deleted. */
            target: string | null;
            /** @description The task's id. The task may no longer exist. */
            task: string;
            /** @description How the run was started. */
            trigger: components["schemas"]["Trigger"];
            /** @description The final result; null while the run is in progress. */
            verdict: components["schemas"]["Verdict"] | null;
        };
        /** @description How a calendar change would affect one task's runs on one date. */
        RunChange: {
            /** @description Whether the runs would be moved, added, removed or kept. */
            change: components["schemas"]["RunChangeKind"];
            /**
             * Format: date
             * @description The runs' original date, before any move to a business day. With `business_day`, the first of the month.
             */
            date: string;
            /**
             * Format: date-time
             * @description When the date's first run is due under the current calendar; null if the runs are `added`.
             */
            from: string | null;
            /** @description The task's id. */
            task: string;
            /**
             * Format: date-time
             * @description When the date's first run would be due under the new calendar; null if the runs are `removed`.
             */
            to: string | null;
        };
        /**
         * @description How a calendar change affects a run: `moved`, `added`, `removed` or `kept`. A `kept` run would have moved into the past, so it keeps its time.
         * @enum {string}
         */
        RunChangeKind: "moved" | "added" | "removed" | "kept";
        /** @description The number of scheduled runs with each verdict. */
        RunCounts: {
            /** @description Runs that ended because the task was deleted, replaced or ended by its target. */
            cancelled: number;
            /** @description Runs whose callback succeeded. */
            delivered: number;
            /** @description Runs whose attempts all failed. */
            failed: number;
            /** @description Runs without an attempt, or with an unknown result. */
            skipped: number;
        };
        /** @description A page of runs. */
        RunPage: {
            /** @description The groups whose runs are missing from this page. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description The runs. Finished runs are sorted by their end, newest first; the order of the others is stable but arbitrary. */
            runs: components["schemas"]["Run"][];
            /**
             * Format: date-time
             * @description Some runs that ended before this time have been removed, because of their age or the size of the list.
             */
            truncated_before?: string | null;
        };
        /**
         * @description What has become of a run. `repaired`: it failed, and a retry or another run did its work. `resolved`: a person closed it. `closed`: it is one of these two, and its task no longer remembers which. `stopping`: its job has not confirmed that it stopped. `in_doubt`: it may have done some or all of its work.
         * @enum {string}
         */
        RunState: "running" | "retrying" | "stopping" | "succeeded" | "repaired" | "failed" | "in_doubt" | "resolved" | "closed" | "skipped" | "cancelled";
        /**
         * @description `running`: a long job that has not reported its result. `retrying`: waiting for its next attempt. `finished`: it has a verdict.
         * @enum {string}
         */
        RunStatus: "running" | "retrying" | "finished";
        /** @description Runs a task now. `period`, `again`, `early` and `ignore_needs` are for tasks with `period`. */
        RunTaskRequest: {
            /** @description Run a period that has succeeded or was resolved once more, under a new `webhook-id`. Requires `note`. */
            again?: boolean | null;
            /** @description JSON of up to 16 KiB that this run and its retries send instead of the task's body. The run processes no period, and does the work of no other run. */
            body?: unknown;
            /** @description Allow running a period that is not due yet, or has not ended. */
            early?: boolean | null;
            /** @description Return the new run's id and due time, at the cost of one more read. Defaults to `false`. */
            identify?: boolean;
            /** @description Do not wait for the tasks in `needs`. Requires `note`. */
            ignore_needs?: boolean | null;
            /** @description The reason for this run, which is stored with its period or its body, and in the audit log. */
            note?: string | null;
            /** @description The label of the period to run. Default: the oldest period that has failed or was missed. */
            period?: string | null;
        };
        /** @description The response to running a task. */
        RunTaskResponse: {
            /** @description The task's id. */
            id: string;
            /** @description Effects of a write that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The version of the task's definition, starting at 1. */
            revision: number;
            /** @description The new run, if the request set `identify`. Absent if later runs or writes have already pushed it out of the task's recent runs. */
            run?: components["schemas"]["StartedRun"] | null;
        };
        /** @description A run whose job a receiver has accepted, and that has no outcome yet. */
        RunningJob: {
            /**
             * Format: date-time
             * @description When the receiver accepted the job.
             */
            accepted_at: string;
            /** @description The number of attempts so far. */
            attempts: number;
            /**
             * Format: date-time
             * @description When the job times out.
             */
            deadline: string;
            /**
             * Format: date-time
             * @description When the run was due.
             */
            due_at: string;
            /** @description The run's `webhook-id`. */
            fire_id: string;
            /**
             * Format: date-time
             * @description When the last stored heartbeat arrived; null if there was none.
             */
            heartbeat_at: string | null;
            /** @description The start of the last reported message; null if there was none, or the token lacks the scope `write`. */
            message: string | null;
            /**
             * Format: double
             * @description The last reported progress, from 0 to 1; null if there was none.
             */
            progress: number | null;
            /** @description The run's number, as in its `xcron-run` header. */
            run: number;
            /** @description How the run was started. */
            trigger: components["schemas"]["Trigger"];
        };
        /** @description When a task runs. Set exactly one of `cron`, `at`, `after`, `every`, `any` and `manual`. */
        Schedule: {
            /**
             * @description Run once, this long after the task is accepted.
             * @example 90s
             * @example 1h30m
             */
            after?: string | null;
            /**
             * Format: date-time
             * @description A time that the runs of `every` are aligned to. Default: `start_at`, or else when the task was created. It is refused if the task would run before it.
             */
            anchor?: string | null;
            /** @description Run whenever one of these schedules is due, up to 8. Their times and intervals must be whole seconds. */
            any?: components["schemas"]["ScheduleEntry"][] | null;
            /**
             * Format: date-time
             * @description Run once, at this time.
             */
            at?: string | null;
            /** @description Run on business days only. Needs `cron`, or `any` with cron expressions. */
            calendar?: components["schemas"]["CalendarRule"] | null;
            /** @description A cron expression, such as `30 1 * * MON-FRI`. */
            cron?: string | null;
            /** @description How the cron expressions of this schedule are read: `linux` (default), `quartz`, `spring` or `aws`. */
            dialect?: components["schemas"]["Dialect"] | null;
            /**
             * Format: date-time
             * @description No runs at or after this time. Recurring schedules only.
             */
            end_at?: string | null;
            /**
             * @description The interval between runs, at least `1s`. Days, weeks and months (`1d`, `2w`, `3mo`) keep the local time in `timezone`, whereas `24h` is elapsed time. Months need `start_at` or `anchor`.
             * @example 90s
             * @example 1h30m
             */
            every?: string | null;
            /** @description Times at which the task does not run, up to 32 entries. Recurring schedules only. */
            exclude?: components["schemas"]["Exclusion"][] | null;
            /** @description Count `every` from the end of the previous run, instead of its due time. */
            fixed_delay?: boolean | null;
            /**
             * @description Delay each run by up to this long, at most `1d` and less than the time between two runs. The task's id decides the delay.
             * @example 90s
             * @example 1h30m
             */
            jitter?: string | null;
            /** @description Run only when a client asks for it. */
            manual?: boolean;
            /** @description Finish after this many runs. A run counts only if it made an attempt. Recurring schedules only. */
            max_runs?: number | null;
            /**
             * Format: date-time
             * @description No runs before this time. Recurring schedules only.
             */
            start_at?: string | null;
            /** @description The IANA time zone of `cron`, of times without an offset, and of placeholders, such as `Europe/Berlin`. Default: `UTC`, and every time needs an offset. */
            timezone?: string | null;
        };
        /** @description One of the schedules in `any`. Set exactly one of `cron`, `at` and `every`. */
        ScheduleEntry: {
            /**
             * Format: date-time
             * @description A time that the runs of `every` are aligned to. Default: the schedule's `start_at`, or else when the task was created.
             */
            anchor?: string | null;
            /**
             * Format: date-time
             * @description A single time.
             */
            at?: string | null;
            /** @description A cron expression. */
            cron?: string | null;
            /**
             * @description The interval between runs.
             * @example 90s
             * @example 1h30m
             */
            every?: string | null;
            /** @description The IANA time zone of this entry. Default: that of the schedule, or `UTC`. */
            timezone?: string | null;
        };
        /** @description A merge patch of `schedule`. Another kind of schedule replaces the stored kind. A new `timezone` also applies to the entries of `any` and `exclude` that were in the old one. */
        SchedulePatch: {
            /**
             * @description Run once, this long after the task is accepted.
             * @example 90s
             * @example 1h30m
             */
            after?: string | null;
            /**
             * Format: date-time
             * @description A time that the runs of `every` are aligned to. Default: `start_at`, or else when the task was created. It is refused if the task would run before it.
             */
            anchor?: string | null;
            /** @description Run whenever one of these schedules is due, up to 8. Their times and intervals must be whole seconds. */
            any?: components["schemas"]["ScheduleEntry"][] | null;
            /**
             * Format: date-time
             * @description Run once, at this time.
             */
            at?: string | null;
            /** @description Run on business days only. Needs `cron`, or `any` with cron expressions. */
            calendar?: components["schemas"]["CalendarRulePatch"] | null;
            /** @description A cron expression, such as `30 1 * * MON-FRI`. */
            cron?: string | null;
            /** @description How the cron expressions of this schedule are read: `linux` (default), `quartz`, `spring` or `aws`. */
            dialect?: components["schemas"]["Dialect"] | null;
            /**
             * Format: date-time
             * @description No runs at or after this time. Recurring schedules only.
             */
            end_at?: string | null;
            /**
             * @description The interval between runs, at least `1s`. Days, weeks and months (`1d`, `2w`, `3mo`) keep the local time in `timezone`, whereas `24h` is elapsed time. Months need `start_at` or `anchor`.
             * @example 90s
             * @example 1h30m
             */
            every?: string | null;
            /** @description Times at which the task does not run, up to 32 entries. Recurring schedules only. */
            exclude?: components["schemas"]["Exclusion"][] | null;
            /** @description Count `every` from the end of the previous run, instead of its due time. */
            fixed_delay?: boolean | null;
            /**
             * @description Delay each run by up to this long, at most `1d` and less than the time between two runs. The task's id decides the delay.
             * @example 90s
             * @example 1h30m
             */
            jitter?: string | null;
            /** @description Run only when a client asks for it. */
            manual?: boolean | null;
            /** @description Finish after this many runs. A run counts only if it made an attempt. Recurring schedules only. */
            max_runs?: number | null;
            /**
             * Format: date-time
             * @description No runs before this time. Recurring schedules only.
             */
            start_at?: string | null;
            /** @description The IANA time zone of `cron`, of times without an offset, and of placeholders, such as `Europe/Berlin`. Default: `UTC`, and every time needs an offset. */
            timezone?: string | null;
        };
        /** @description An upcoming run. */
        ScheduledRun: {
            /**
             * Format: date-time
             * @description The scheduled time.
             */
            at: string;
            /** @description The scheduled time in the zone of the cron expression, such as `2026-03-31 09:00:00 +02:00 Tue`. */
            local?: string | null;
            /**
             * Format: date-time
             * @description When the run starts, if jitter delays it.
             */
            starts_at?: string | null;
        };
        /**
         * @description `read` views tasks and the cluster, `write` also changes tasks, `operate` also the cluster, `admin` also tokens.
         * @enum {string}
         */
        Scope: "read" | "write" | "operate" | "admin";
        /** @description A request to replace a quota. An omitted limit is removed. */
        SetQuota: {
            /** @description The maximum number of attempts started per second. */
            attempts_per_second?: number | null;
            /** @description The maximum number of concurrent callbacks. */
            callbacks_in_flight?: number | null;
            /** @description The maximum number of tasks created per second. */
            creates_per_second?: number | null;
            /** @description The maximum number of pending tasks. */
            pending?: number | null;
            /** @description The maximum size of a task, including its URL, headers and body. */
            task_bytes?: number | null;
        };
        /** @description A request to change the number of replicas of every group. */
        SetReplicas: {
            /** @description The number of replicas that each group should have: 1, 3, 5 or 7. Null means the highest `replicas` setting of any node. */
            replicas: number | null;
        };
        /** @description The secrets with which receivers verify the signatures of callbacks. */
        SigningSecrets: {
            /** @description The receiver's scheme, host and port, or the name that tasks use in `callback.sign_with`. */
            name: string;
            /** @description The namespace of the tasks that these secrets sign. */
            namespace: string;
            /** @description One secret, or two while the cluster secret is being rotated. Receivers should accept both. */
            secrets: string[];
        };
        /** @description The run that a request has started. */
        StartedRun: {
            /**
             * Format: date-time
             * @description The run's due time, which is when the request was applied.
             */
            due_at: string;
            /** @description The `webhook-id` of the run's callbacks. */
            fire_id: string;
        };
        /** @description How many runs have ended with each verdict. */
        Stats: {
            /** @description Whether there were too many failures to look at, so that the oldest count as `failed` even if they are closed. Absent if false. */
            approximate?: boolean;
            /** @description The counts of each step, oldest first. Buckets begin at multiples of `step` since 1970 in UTC, so the first and the last may be shorter. */
            buckets: components["schemas"]["StatsBucket"][];
            /** @description The groups whose runs are not counted. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /**
             * Format: date-time
             * @description The start of the time range that was counted.
             */
            since: string;
            /** @description The number of runs in each state. Unlike `total`, it counts a retried run only once. A repaired run counts as `succeeded`. Absent if the verdicts say the same. */
            states?: {
                [key: string]: number;
            } | null;
            /**
             * @description The length of a bucket.
             * @example 90s
             * @example 1h30m
             */
            step: string;
            /** @description The counts for the whole time range. */
            total: components["schemas"]["VerdictCounts"];
            /**
             * Format: date-time
             * @description The end of the time range that was counted.
             */
            until: string;
        };
        /** @description The counts of the runs that ended in one time bucket. */
        StatsBucket: {
            /**
             * Format: date-time
             * @description The start of the bucket.
             */
            at: string;
            /** @description Runs that were cancelled, mostly because their task was deleted or replaced. */
            cancelled: number;
            /** @description Runs that succeeded. */
            delivered: number;
            /** @description Runs that failed. */
            failed: number;
            /** @description Runs without an attempt, or with an unknown result. */
            skipped: number;
            /** @description The number of runs in each state. Absent if the verdicts say the same. */
            states?: {
                [key: string]: number;
            } | null;
        };
        /**
         * @description The status that a listed task must have.
         * @enum {string}
         */
        StatusFilter: "pending" | "paused" | "finished";
        /** @description A condition on the JSON body of a response. */
        SuccessIf: {
            /** @description The values that count as success: strings, numbers, booleans or `null`. `200` equals `200.0`, but not `"200"`. */
            in: unknown[];
            /** @description The JSON Pointer (RFC 6901) of a value in the body, such as `/code`. The empty pointer selects the whole body. */
            pointer: string | null;
        };
        /** @description A merge patch of `callback.success_if`. */
        SuccessIfPatch: {
            /** @description The values that count as success: strings, numbers, booleans or `null`. `200` equals `200.0`, but not `"200"`. */
            in?: unknown[] | null;
            /** @description The JSON Pointer (RFC 6901) of a value in the body, such as `/code`. The empty pointer selects the whole body. */
            pointer?: string | null;
        };
        /** @description The forecast for one target. */
        TargetForecast: {
            /** @description The total number of runs. */
            fires: number;
            /** @description The number of runs in each minute. */
            minutes: number[];
            /** @description The namespace of the tasks that call this target. */
            namespace: string;
            /** @description The callback's scheme, host and port, or the `flow` of tasks that have one. */
            target: string;
        };
        /** @description A task with its definition, its state and its latest outcomes. */
        Task: {
            /** @description The HTTP request that each run sends. */
            callback: components["schemas"]["Callback"];
            /** @description The at-most-once run that is in progress, if any. */
            claimed: components["schemas"]["ClaimedRun"] | null;
            /** @description How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor reset it. */
            consecutive_failures: number;
            /** @description The number of scheduled runs with each verdict. */
            counts: components["schemas"]["RunCounts"];
            /**
             * Format: date-time
             * @description When the task was created.
             */
            created_at: string;
            /** @description `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte may have been sent, so a run can be lost. */
            delivery?: components["schemas"]["Delivery"] | null;
            /** @description The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target. */
            flow?: string | null;
            /** @description How the task is doing. */
            health: components["schemas"]["Health"];
            /** @description How much run history the task keeps. If it is set, a finished task is kept at least that long. */
            history?: components["schemas"]["History"] | null;
            /** @description The task's id, unique in its namespace. */
            id: string;
            /** @description Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`. */
            labels?: {
                [key: string]: string;
            };
            /** @description How to handle runs that were missed, for example while the cluster was down. */
            misfire?: components["schemas"]["Misfire"] | null;
            /** @description A display name of up to 128 characters. It need not be unique. */
            name?: string | null;
            /** @description The task's namespace. */
            namespace: string;
            /** @description The tasks that must finish a period's dates before this task runs that period. Requires `period`. */
            needs?: components["schemas"]["Needs"] | null;
            /**
             * Format: date-time
             * @description The next scheduled time that has had no attempt; null if there is none.
             */
            next_due_at: string | null;
            /**
             * Format: date-time
             * @description When the next run starts, if jitter delays it.
             */
            next_start_at?: string | null;
            /** @description The number of the task's open failures: failed runs whose work is not done, and that nobody has resolved. Omitted if there are none. */
            open_failures?: number;
            /** @description The latest outcomes, oldest first. */
            outcomes: components["schemas"]["Outcome"][];
            /** @description The number of the task's runs or periods that are overdue. Omitted if there are none. */
            overdue?: number;
            /**
             * @description How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job.
             * @example 90s
             * @example 1h30m
             */
            overdue_after?: string | null;
            /** @description How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it, `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer. */
            overlap?: components["schemas"]["Overlap"] | null;
            /** @description The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of its own owner. */
            owner?: string | null;
            /** @description The current pause; null if the task is not paused. */
            paused: components["schemas"]["Pause"] | null;
            /** @description Runs the task once for each hour, day, business day, week or month. */
            period?: components["schemas"]["PeriodPolicy"] | null;
            /** @description Runs that a client requested and that have had no attempt yet. */
            queued: components["schemas"]["QueuedRun"][];
            /**
             * @description How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`.
             * @example 90s
             * @example 1h30m
             */
            retention?: string | null;
            /** @description How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12 attempts in the first hour, and then one in each hour. */
            retry?: components["schemas"]["RetryPreset"] | components["schemas"]["Retry"] | null;
            /** @description Runs that are waiting for their next attempt. */
            retrying: components["schemas"]["RetryingRun"][];
            /** @description The version of the definition, starting at 1. */
            revision: number;
            /** @description Long jobs that are running. Absent if there are none. */
            running?: components["schemas"]["RunningJob"][];
            /** @description When the task runs. */
            schedule: components["schemas"]["Schedule"];
            /** @description With the parameter `describe`: the schedule in plain language, sentence by sentence. The wording may change. */
            schedule_text?: string[];
            /** @description Whether the task has runs left. */
            status: components["schemas"]["TaskStatus"];
        };
        /** @description How many tasks match a filter. */
        TaskCounts: {
            /** @description The number of matching tasks for each `health` value that occurs. */
            health: {
                [key: string]: number;
            };
            /** @description The groups whose tasks are not counted. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description Whether the numbers are lower bounds, because the count stopped at its limit. */
            more: boolean;
            /** @description The number of tasks. */
            total: number;
        };
        /** @description The response to a delete. */
        TaskDeleted: {
            /** @description Whether the task was deleted: always `true`, except in a dry run. */
            deleted: boolean;
            /** @description Whether the callback was sent before the delete. Absent if that was not recorded: treat that as `maybe`. */
            fired?: components["schemas"]["Fired"] | null;
            /** @description In a dry run: the consequences of the write, in sentences. */
            notes?: string[];
            /** @description In a dry run for a task with a ledger (a record of which periods are done): how the write would affect its periods. */
            periods?: components["schemas"]["LedgerEffect"] | null;
        };
        /** @description The record of a deleted task, which is kept until the task's id can be reused. */
        TaskDeletion: {
            /**
             * Format: date-time
             * @description When the task was deleted.
             */
            deleted_at: string;
            /** @description Whether the callback was sent before the delete. Absent if that was not recorded. */
            fired?: components["schemas"]["Fired"] | null;
        };
        /** @description How a write would change a task. */
        TaskDiff: {
            /** @description The fields that would change, including secrets. Empty if the write would change nothing. */
            changes: components["schemas"]["FieldChange"][];
            /** @description The task's current revision. Send it as `If-Match` to apply exactly the previewed change. */
            revision: number;
        };
        TaskId: {
            /** @description The task id. */
            task_id: string;
        };
        /** @description A page of tasks. */
        TaskPage: {
            /** @description The groups whose tasks are missing from this page. */
            incomplete?: components["schemas"]["MissingGroup"][];
            /** @description The `page_token` of the next page; null on the last one. */
            next_page_token: string | null;
            /** @description The tasks. */
            tasks: components["schemas"]["Task"][];
        };
        /** @description Where an exported task was in its schedule. */
        TaskPosition: {
            /**
             * Format: date-time
             * @description The due time of the task's next run. The schedule continues from there.
             */
            next_due_at: string;
            /**
             * Format: date-time
             * @description For a debounce timer (a task that is postponed with `restart`): the first restart since its last run. `max_wait` counts from this time.
             */
            restarts_since?: string | null;
        };
        /** @description A task's id and revision after a write. */
        TaskRevision: {
            /** @description Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or `skipped`. */
            finished?: components["schemas"]["Health"] | null;
            /** @description The task's id. */
            id: string;
            /** @description Effects on runs that you may not expect, in sentences. Omitted if there are none. */
            notes?: string[];
            /** @description The version of the task's definition, starting at 1. */
            revision: number;
        };
        /**
         * @description `pending`: the task has runs left, or runs in progress. `finished`: every run has an outcome.
         * @enum {string}
         */
        TaskStatus: "pending" | "finished";
        /** @description A callback to send once. */
        TestCallRequest: {
            /** @description The request, as in a task. `on_result` is not notified. */
            callback: components["schemas"]["Callback"];
            /** @description The task's flow. Nothing is sent while that flow is paused. Default: the callback's target. */
            flow?: string | null;
            /** @description The value of `xcron-task-id`. If a task has this id, `***` stands for its secret values. Default: `test`. */
            id?: string | null;
            /** @description Runs the task once for each hour, day, business day, week or month. */
            period?: components["schemas"]["PeriodPolicy"] | null;
            /** @description The schedule whose time zone and calendar the placeholders use. The due time is now. */
            schedule?: components["schemas"]["Schedule"] | null;
        };
        /** @description The result of a test call. */
        TestCallResult: {
            /** @description The details of a TLS, proxy or OAuth failure, or of a rejected response. */
            cause?: string | null;
            /** @description Whether the receiver's response would count as a success in a real run, or as accepting a long job. */
            delivered: boolean;
            /** @description Why there was no response. */
            error?: components["schemas"]["AttemptError"] | null;
            /** @description How the attempt ended, such as `http_200` or `timeout`. */
            reason: string;
            /** @description The target's response. */
            response?: components["schemas"]["AttemptResponse"] | null;
            /** @description Whether any part of the request may have left the node. */
            sent: boolean;
            /** @description How long the attempt took, in milliseconds. */
            took_ms: number;
        };
        /**
         * @description The language of an explanation: `en` or `zh`.
         * @enum {string}
         */
        TextLanguage: "en" | "zh";
        /** @description A token, without its secret. */
        Token: {
            /**
             * Format: date-time
             * @description When the token was created.
             */
            created_at: string;
            /**
             * Format: date-time
             * @description When the token expires. Null means never.
             */
            expires_at: string | null;
            /** @description The token's name. */
            name: string;
            /** @description The namespace that the token is restricted to. Null means all. */
            namespace: string | null;
            /** @description `read`, `write`, `operate` or `admin`. */
            scope: string;
        };
        /** @description The tokens of the cluster, or of one namespace. */
        TokenList: {
            /** @description The tokens, sorted by name. */
            tokens: components["schemas"]["Token"][];
        };
        /** @description A token was revoked. */
        TokenRevoked: {
            /** @description Always true. */
            revoked: boolean;
        };
        /** @description Reschedules the next run. Exactly one field is required. */
        TouchRequest: {
            /**
             * @description The new time, as a delay from now.
             * @example 90s
             * @example 1h30m
             */
            after?: string | null;
            /**
             * Format: date-time
             * @description The new time.
             */
            at?: string | null;
        };
        /**
         * @description How a run was started.
         * @enum {string}
         */
        Trigger: "schedule" | "manual" | "backfill" | "redrive" | "result";
        /**
         * @description `revived`, or the reason for leaving the id alone. `exists`: the task is not deleted. `not_selected`: the parameters exclude its delete. `finished`: the task had no work left. `deleted_again`: a second request has deleted it too. `changed`: the deleted definition is not the exported one. `forgotten`: the cluster has no record of the task.
         * @enum {string}
         */
        UndeleteResult: "revived" | "exists" | "not_selected" | "finished" | "deleted_again" | "changed" | "forgotten";
        /** @description The response to a request to undo a delete. */
        Undeleted: {
            /** @description Whether a bulk operation deleted the task. */
            bulk: boolean;
            /**
             * Format: date-time
             * @description When the task was deleted, if the cluster knows of a delete.
             */
            deleted_at?: string | null;
            /** @description The number of runs that may have been sent already. They are open failures, and are not sent again. */
            in_doubt: number;
            /**
             * Format: date-time
             * @description The next run of the revived task. If this time is in the past, the task runs now, unless it is later than `misfire.grace` allows.
             */
            next_due_at?: string | null;
            /** @description Whether the revived task is paused. */
            paused: boolean;
            /** @description Whether the task is back, and if not, why. */
            result: components["schemas"]["UndeleteResult"];
        };
        /**
         * @description The final result of a run.
         * @enum {string}
         */
        Verdict: "delivered" | "failed" | "skipped" | "cancelled";
        /** @description The number of runs with each verdict. */
        VerdictCounts: {
            /** @description Runs that were cancelled, mostly because their task was deleted or replaced. */
            cancelled: number;
            /** @description Runs that succeeded. */
            delivered: number;
            /** @description Runs that failed. */
            failed: number;
            /** @description Runs without an attempt, or with an unknown result. */
            skipped: number;
        };
        /** @description The results so far of one verification of all groups. */
        Verification: {
            /** @description The replicas that failed verification or could not be compared. */
            findings: components["schemas"]["ReplicaFinding"][];
            /** @description The number of groups in the cluster, including the directory. */
            groups: number;
            /** @description The number of groups whose replicas are all intact and equal. */
            intact: number;
            /** @description The number of groups that are queued or being checked. The verification is finished at 0. */
            pending: number;
            /** @description The verification's id. Send it as `run` to poll for more results. */
            run: string;
            /** @description Groups without a result: they are pending, or have no leader that can verify them. */
            unverified: number[];
        };
        /** @description Which failed runs are reported. */
        WhenFailed: {
            /** @description Start alerting once this many runs of a task have failed in a row. Each further failure is reported too. Default: 1. */
            after?: number | null;
        };
        /**
         * @description The response to a create, a replace or an update. A dry run has `text` and `next` instead of `revision`.
         *
         *     A client that knows which of the two it requested can read it as a `TaskRevision` or an `Explanation`.
         */
        WriteResponse: {
            /** @description In a dry run of a write to a task that exists: what would change. */
            diff?: components["schemas"]["TaskDiff"] | null;
            /** @description Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or `skipped`. */
            finished?: components["schemas"]["Health"] | null;
            /** @description The task's id. Null only in a dry run of a task without one. */
            id: string | null;
            /** @description Dry run only: the next runs. */
            next?: components["schemas"]["ScheduledRun"][] | null;
            /** @description Remarks on the write. If the task is due in a burst that takes a second or more to send, a note says when the burst will end. A dry run also notes how upcoming clock changes affect the schedule. */
            notes?: string[];
            /** @description How the write would affect the task's periods. Present only in a dry run for a task with a ledger. */
            periods?: components["schemas"]["LedgerEffect"] | null;
            /** @description In a dry run of a task with placeholders: the request of its next run. */
            request?: components["schemas"]["RenderedRequest"] | null;
            /** @description The task's revision. Absent in a dry run. */
            revision?: number | null;
            /** @description Dry run only: what the task would do, sentence by sentence. */
            text?: string[] | null;
        };
    };
    responses: {
        /** @description `malformed`: Malformed request; `bad_host`: Invalid Host header */
        Problem400: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `unauthorised`: Missing or invalid token */
        Problem401: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `not_allowed`: Permission denied; `foreign_origin`: Cross-origin request; `foreign_host`: Host not allowed */
        Problem403: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `not_found`: Path not found */
        Problem404: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `method_not_allowed`: Method not allowed */
        Problem405: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `too_many_requests`: Too many requests */
        Problem429: {
            headers: {
                /** @description How long to wait before a retry, in seconds. May be absent. */
                "Retry-After"?: number;
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `not_implemented`: Unsupported transfer encoding */
        Problem501: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description `unavailable`: Service unavailable */
        Problem503: {
            headers: {
                /** @description How long to wait before a retry, in seconds. May be absent. */
                "Retry-After"?: number;
                [name: string]: unknown;
            };
            content: {
                "application/problem+json": components["schemas"]["Problem"];
            };
        };
        /** @description The `Host` header is missing, repeated or invalid */
        Refusal400: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description Missing or invalid token */
        Refusal401: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description Permission denied, a cross-origin request, or a `Host` that is not allowed */
        Refusal403: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description Path not found */
        Refusal404: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description Method not allowed */
        Refusal405: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description Too many requests */
        Refusal429: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description A transfer encoding other than `chunked` */
        Refusal501: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
        /** @description The node is not ready */
        Refusal503: {
            headers: {
                [name: string]: unknown;
            };
            content: {
                "application/json": components["schemas"]["Envelope"];
            };
        };
    };
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export type $defs = Record<string, never>;
export interface operations {
    docs: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "text/html; charset=utf-8": string;
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    docsPage: {
        parameters: {
            query?: never;
            header?: never;
            path: {
                /**
                 * @description A resource, or the name of a schema.
                 * @example tasks
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "text/html; charset=utf-8": string;
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            /** @description Not Found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                    "text/html; charset=utf-8": string;
                };
            };
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    healthz: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NodeHealth"];
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    metrics: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/openmetrics-text; version=1.0.0; charset=utf-8": string;
                    "text/plain; version=0.0.4; charset=utf-8": string;
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    openapi: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": {
                        [key: string]: unknown;
                    };
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    problems: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "text/html; charset=utf-8": string;
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    problem: {
        parameters: {
            query?: never;
            header?: never;
            path: {
                /**
                 * @description The `code` of a problem document.
                 * @example task_not_found
                 */
                code: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "text/html; charset=utf-8": string;
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            /** @description Not Found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                    "text/html; charset=utf-8": string;
                };
            };
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    readyz: {
        parameters: {
            query?: {
                /**
                 * @description `cluster`, the default, needs a leader for every group. `node` is for load balancers and orchestrators: it ignores groups that have no leader for anybody, and fails on a new node until dead voters have been replaced.
                 * @example node
                 */
                scope?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NodeHealth"];
                };
            };
            /** @description `malformed`: Malformed request */
            400: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            /** @description Service Unavailable */
            503: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NodeHealth"];
                };
            };
        };
    };
    activity: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Activity"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    alerts: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["AlertList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getAlert: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The alert rule's name: 1 to 64 letters, digits and `._:-`.
                 * @example billing-failures
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Alert"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `alert_not_found`: Alert rule not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putAlert: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
                /**
                 * @description Marks the copy of a stored resource, which may be what a new one may not, such as a calendar with holidays and without `valid_until`.
                 * @example true
                 */
                imported?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The alert rule's name: 1 to 64 letters, digits and `._:-`.
                 * @example billing-failures
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["AlertDefinition"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Alert"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `unknown_channel`: Unknown channel */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    deleteAlert: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The alert rule's name: 1 to 64 letters, digits and `._:-`.
                 * @example billing-failures
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Removed"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `alert_not_found`: Alert rule not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchAlert: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The alert rule's name: 1 to 64 letters, digits and `._:-`.
                 * @example billing-failures
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["MergePatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Alert"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `alert_not_found`: Alert rule not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `unknown_channel`: Unknown channel */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listAlertMessages: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The alert rule's name: 1 to 64 letters, digits and `._:-`.
                 * @example billing-failures
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["AlertMessageList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `alert_not_found`: Alert rule not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    audit: {
        parameters: {
            query?: {
                /**
                 * @description Only entries of this kind.
                 * @example change
                 */
                kind?: components["schemas"]["AuditKind"];
                /** @description Only entries whose `who` contains this text, in any case. */
                who?: string;
                /** @description Only entries of the task with this id. */
                task?: string;
                /** @description Only entries of this namespace. */
                in_namespace?: string;
                /** @description Only entries that contain this text, in any case. */
                search?: string;
                /** @description Only entries of the node with this name, or whose id starts with this text. */
                node?: string;
                /**
                 * @description Only entries at or after this time.
                 * @example 2026-01-01T00:00:00Z
                 */
                since?: string;
                /**
                 * @description Only entries before this time.
                 * @example 2100-01-01T00:00:00Z
                 */
                until?: string;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["AuditLog"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    backup: {
        parameters: {
            query?: {
                /**
                 * @description The number of the group to back up. Defaults to the directory, which holds tokens, flows and quotas.
                 * @example 0
                 */
                group?: number;
                /** @description The position from the `Link` header of the previous response. */
                cursor?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/octet-stream": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `delivery_paused`: Delivery is paused */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    completeBackup: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["BackupCompleted"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    backupLog: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["BackupLogRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/octet-stream": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `delivery_paused`: Delivery is paused */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    calendars: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["CalendarList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getCalendar: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The calendar's name: 1 to 64 letters, digits and `._:-`.
                 * @example cn
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Calendar"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `calendar_not_found`: Calendar not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putCalendar: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
                /**
                 * @description Marks the copy of a stored resource, which may be what a new one may not, such as a calendar with holidays and without `valid_until`.
                 * @example true
                 */
                imported?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The calendar's name: 1 to 64 letters, digits and `._:-`.
                 * @example cn
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["CalendarDefinition"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Calendar"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    deleteCalendar: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The calendar's name: 1 to 64 letters, digits and `._:-`.
                 * @example cn
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Removed"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `calendar_not_found`: Calendar not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `calendar_in_use`: Calendar is in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    testCallback: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["TestCallRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TestCallResult"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `delivery_paused`: Delivery is paused; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    channels: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ChannelList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getChannel: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The channel's name: 1 to 64 letters, digits and `._:-`.
                 * @example chat
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Channel"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `channel_not_found`: Channel not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putChannel: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
                /**
                 * @description Marks the copy of a stored resource, which may be what a new one may not, such as a calendar with holidays and without `valid_until`.
                 * @example true
                 */
                imported?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The channel's name: 1 to 64 letters, digits and `._:-`.
                 * @example chat
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ChannelDefinition"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Channel"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_url`: Invalid callback URL */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    deleteChannel: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The channel's name: 1 to 64 letters, digits and `._:-`.
                 * @example chat
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Removed"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `channel_not_found`: Channel not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `name_taken`: Name already in use; `channel_in_use`: Channel is in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchChannel: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The channel's name: 1 to 64 letters, digits and `._:-`.
                 * @example chat
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["MergePatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Channel"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `channel_not_found`: Channel not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_url`: Invalid callback URL */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    testChannel: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The channel's name: 1 to 64 letters, digits and `._:-`.
                 * @example chat
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["EmptyRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ChannelTest"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `channel_not_found`: Channel not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    clock: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ClockReading"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    acceptClock: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ClockAccepted"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `clock_not_held`: No clock jump to accept */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    advanceClock: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["AdvanceRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/x-ndjson": string;
                    "text/*": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `clock_not_frozen`: Not a test clock */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `past`: Time is in the past */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    cluster: {
        parameters: {
            query?: {
                /**
                 * @description Accept a status that is up to about a second old. Use it for polling: its cost does not grow with the number of clients.
                 * @example true
                 */
                cached?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ClusterStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    freeze: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FreezeStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    raiseGenerations: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RaisedGenerations"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    init: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ClusterFounded"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `already_member`: Node is already in a cluster; `cluster_exists`: Cluster already exists; `init_elsewhere`: Another node is creating the cluster; `other_secret`: Cluster secret mismatch */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            /** @description `unavailable`: Service unavailable; `not_founded`: Cluster not created */
            503: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    removeNode: {
        parameters: {
            query?: never;
            header?: never;
            path: {
                /**
                 * @description The node's id or name, as shown by `GET /v1/cluster`.
                 * @example a
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description Accepted */
            202: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NodeRemoved"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `node_not_found`: Node not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `node_alive`: Node is alive */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    drain: {
        parameters: {
            query?: {
                /**
                 * @description Drain the node although too few nodes are left for its replicas. Defaults to `false`.
                 * @example false
                 */
                allow_fewer_replicas?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The node's id or name, as shown by `GET /v1/cluster`.
                 * @example a
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description Accepted */
            202: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NodeDraining"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `node_not_found`: Node not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `node_alone`: No node can take over */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            /** @description `unavailable`: Service unavailable; `node_unreachable`: Node unreachable */
            503: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listOverdue: {
        parameters: {
            query?: {
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["OverduePage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    replicas: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["SetReplicas"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Replicas"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    restore: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["RestoreRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RestoreProgress"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `already_member`: Node is already in a cluster; `cluster_exists`: Cluster already exists; `init_elsewhere`: Another node is creating the cluster; `other_secret`: Cluster secret mismatch */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            /** @description `unavailable`: Service unavailable; `not_founded`: Cluster not created */
            503: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resumeFiring: {
        parameters: {
            query?: {
                /**
                 * @description With `fail`, the overdue runs of restored tasks become open failures. Default: `fire`.
                 * @example fire
                 */
                overdue?: components["schemas"]["OverduePolicy"];
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FiringResumed"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `delivery_paused`: Delivery is paused */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    clusterSettings: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ClusterSettings"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    unfreeze: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FreezeStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    verifyCluster: {
        parameters: {
            query?: {
                /**
                 * @description Continue this verification instead of starting a new one.
                 * @example 5f1c0e7a9b3d2468
                 */
                run?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Verification"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getDefaultQuota: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["DefaultQuota"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putDefaultQuota: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["SetQuota"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["DefaultQuota"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchDefaultQuota: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["MergePatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["DefaultQuota"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    events: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only runs of this task.
                 * @example clearing
                 */
                task?: string;
                /** @description Only runs of tasks that have all of these labels. */
                label?: string[];
                /** @description The events to send. Defaults to `fire`, `leader` and `node`. */
                type?: components["schemas"]["EventType"][];
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "text/event-stream": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    export: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
                /** @description The position from the `Link` header of the previous response. */
                cursor?: string;
                /**
                 * @description Include finished tasks.
                 * @example true
                 */
                finished?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/x-ndjson": string;
                    "text/*": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    exportLimits: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/x-ndjson": string;
                    "text/*": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    listFailed: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /** @description Has no effect: this list has only failed runs, and `failed` is the only accepted value. */
                verdict?: components["schemas"]["FailedVerdict"];
                /**
                 * @description Only runs that failed at or after this time.
                 * @example 2026-01-01T00:00:00Z
                 */
                since?: string;
                /** @description Only runs of tasks that have all of these labels. */
                label?: string[];
                /**
                 * @description Only runs of tasks whose callback URL has this scheme, host and port.
                 * @example http://127.0.0.1:9000
                 */
                target?: string;
                /**
                 * @description List all open failures, including runs that were cancelled or are being retried. Failures whose details a task no longer keeps appear as one entry, with `attempts` 0 and their number in `dues`. Defaults to `false`.
                 * @example true
                 */
                open?: boolean;
                /**
                 * @description Only runs of the task with this id. A page then has up to several thousand runs.
                 * @example clearing
                 */
                task?: string;
                /**
                 * @description List the runs of every namespace, unless the request or its token specifies a namespace. Defaults to `false`.
                 * @example true
                 */
                all_namespaces?: boolean;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FailedPage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    redrive: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Let a filter also select the runs whose work may be done: those `in_doubt`, and at-most-once runs that were sent. Defaults to `false`.
                 * @example true
                 */
                in_doubt?: boolean;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["RedriveRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RedriveResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resolveFires: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ResolveRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ResolveResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resolveExpired: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ResolveExpired"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ExpiredResolved"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    retryRuns: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["RetryRunsRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RetryRunsResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    flows: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Include each flow's `activity`, and also list flows that have recent callbacks but no limits.
                 * @example true
                 */
                activity?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FlowList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getFlow: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.
                 * @example billing-api
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Flow"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putFlow: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Allow a flow name that looks like a host although no task has it yet, as an import needs. With a token for all namespaces, also allow a name that exceeds the length limit.
                 * @example false
                 */
                imported?: boolean;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.
                 * @example billing-api
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["FlowLimits"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Flow"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchFlow: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the owner. By default the owner is unchanged.
                 * @example shop
                 */
                owner?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.
                 * @example billing-api
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["MergePatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Flow"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    pauseFlow: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Allow a flow name that looks like a host although no task has it yet, as an import needs. With a token for all namespaces, also allow a name that exceeds the length limit.
                 * @example false
                 */
                imported?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.
                 * @example billing-api
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["PauseFlow"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Flow"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `past`: Time is in the past */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resumeFlow: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The `flow` of its tasks. For tasks without one, their target: scheme, host and port, with slashes written as `%2F`. The limits of a pattern, such as `customer-*`, apply to each flow that begins so.
                 * @example billing-api
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["EmptyRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Flow"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    forecast: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
                /**
                 * @description Accept a forecast that is up to two minutes old. Use it when polling. Defaults to `false`.
                 * @example true
                 */
                cached?: boolean;
                /** @description Count only the minute that contains this time, up to seven days ahead. Every task is then counted, and none is sampled. */
                at?: string;
                /** @description With `at`: the number of minutes to count. Defaults to 1. */
                minutes?: number;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Forecast"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    healthReport: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["HealthReport"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    listLedgers: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["LedgerPage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    limits: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RequestLimits"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    namespaces: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
                /**
                 * @description Count the pending tasks now, and also list the namespaces that only have such tasks. Defaults to `false`.
                 * @example true
                 */
                count?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NamespaceList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getNamespace: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The namespace's name.
                 * @example billing
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NamespaceStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    putNamespace: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The namespace's name.
                 * @example billing
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["SetQuota"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NamespaceStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchNamespace: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the write, and return what it would do. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: never;
            path: {
                /**
                 * @description The namespace's name.
                 * @example billing
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["MergePatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["NamespaceStatus"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listOperations: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["OperationList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getOperation: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The operation id.
                 * @example 00000000-0000-4000-8000-000000000000
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Operation"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `operation_not_found`: Operation not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    cancelOperation: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The operation id.
                 * @example 00000000-0000-4000-8000-000000000000
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description Accepted */
            202: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Operation"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `operation_not_found`: Operation not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    reportJob: {
        parameters: {
            query?: never;
            header?: {
                /**
                 * @description The seconds without a report after which the job counts as dead. It applies if the task has no `completion.heartbeat`.
                 * @example 60
                 */
                "xcron-job-heartbeat"?: string;
            };
            path: {
                /**
                 * @description The last part of the path in `xcron-report-url`.
                 * @example 5dc5206f0c511f4c61d8151760b1e501.AAAAAAAAAAAAAAAAAAAAAQH6K3y3o7aHsjzjto1u6MhxAYCFi_asNAAAAYCFi_asNAAAAACAurcDAIDF1r-vNLhnneoJKbKKWxCtxD6RauwQbfhKlXjbcwgiMcTcPrFQ
                 */
                token: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ReportRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["ReportResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            /** @description `not_allowed`: Permission denied; `foreign_origin`: Cross-origin request; `foreign_host`: Host not allowed; `bad_report_url`: Invalid report URL; `report_url_expired`: Report URL has expired */
            403: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    sendJobOutput: {
        parameters: {
            query?: never;
            header?: never;
            path: {
                /**
                 * @description The last part of the path in `xcron-report-url`.
                 * @example 5dc5206f0c511f4c61d8151760b1e501.AAAAAAAAAAAAAAAAAAAAAQH6K3y3o7aHsjzjto1u6MhxAYCFi_asNAAAAYCFi_asNAAAAACAurcDAIDF1r-vNLhnneoJKbKKWxCtxD6RauwQbfhKlXjbcwgiMcTcPrFQ
                 */
                token: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["OutputUpdate"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["OutputReceipt"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            /** @description `not_allowed`: Permission denied; `foreign_origin`: Cross-origin request; `foreign_host`: Host not allowed; `bad_report_url`: Invalid report URL; `report_url_expired`: Report URL has expired */
            403: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listRuns: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only runs with this status. Defaults to `finished`.
                 * @example finished
                 */
                status?: components["schemas"]["RunStatus"];
                /**
                 * @description Only finished runs with this verdict.
                 * @example failed
                 */
                verdict?: components["schemas"]["Verdict"];
                /**
                 * @description Only runs of the task with this id.
                 * @example nightly-clearing
                 */
                task?: string;
                /** @description Only runs of tasks that had all of these labels, each as `name=value`. */
                label?: string[];
                /**
                 * @description Only runs whose callback URL had this scheme, host and port.
                 * @example http://127.0.0.1:9000
                 */
                target?: string;
                /**
                 * @description Only runs that ended at or after this time. For a run in progress, its due time counts.
                 * @example 2026-01-01T00:00:00Z
                 */
                since?: string;
                /**
                 * @description Only runs that ended before this time. For a run in progress, its due time counts.
                 * @example 2100-01-01T00:00:00Z
                 */
                until?: string;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RunPage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    preview: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /** @description The language of the text. Defaults to `en`. */
                language?: components["schemas"]["TextLanguage"];
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["PreviewRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Preview"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule; `unknown_calendar`: Unknown calendar */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getSecret: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The receiver's URL, with slashes written as `%2F`, or the name that tasks use in `callback.sign_with`.
                 * @example billing
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["SigningSecrets"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    getStats: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description The start, rounded down to a minute, and at most 7 days ago. Defaults to 24 hours before `until`.
                 * @example 2026-01-01T00:00:00Z
                 */
                since?: string;
                /**
                 * @description The end, rounded up to a minute. Defaults to now, and is never later.
                 * @example 2100-01-01T00:00:00Z
                 */
                until?: string;
                /**
                 * @description The length of a bucket: whole minutes, at most `7d`. Defaults to `1m` for a time range of up to 3 hours, and otherwise to `1h`.
                 * @example 1h
                 */
                step?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Stats"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listTasks: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only tasks with this status. `pending` includes paused tasks.
                 * @example pending
                 */
                status?: components["schemas"]["StatusFilter"];
                /**
                 * @description Only tasks with this health.
                 * @example scheduled
                 */
                health?: components["schemas"]["Health"];
                /**
                 * @description Only tasks whose id starts with this.
                 * @example order-
                 */
                id_prefix?: string;
                /**
                 * @description Only tasks whose id or name contains this, in upper or lower case. It has no index, so combine it with another filter.
                 * @example clearing
                 */
                search?: string;
                /**
                 * @description Only tasks that have all of these labels, each as `name=value`.
                 * @example team=billing
                 */
                label?: string[] | string;
                /**
                 * @description Only tasks whose callback URL has this scheme, host and port.
                 * @example http://127.0.0.1:9000
                 */
                target?: string;
                /**
                 * @description Only tasks with this `flow`.
                 * @example billing-api
                 */
                flow?: string;
                /**
                 * @description Only tasks with this `owner`.
                 * @example billing-repo
                 */
                owner?: string;
                /**
                 * @description Only recurring tasks (`periodic`), or only the others (`one_shot`).
                 * @example periodic
                 */
                kind?: components["schemas"]["KindFilter"];
                /**
                 * @description Only tasks with failed runs that have not been retried. Must be `true` if given.
                 * @example true
                 */
                failed?: boolean;
                /**
                 * @description The order of the tasks. Defaults to `due` with `due_after` or `due_before`, and otherwise to `id`.
                 * @example due
                 */
                order?: components["schemas"]["ListOrder"];
                /**
                 * @description Only tasks whose next run is at or after this time.
                 * @example 2027-01-01T08:00:00Z
                 */
                due_after?: string;
                /**
                 * @description Only tasks whose next run is before this time.
                 * @example 2027-01-01T08:00:00Z
                 */
                due_before?: string;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
                /**
                 * @description Include up to this many `outcomes` from each task's history. A page then has at most 100 tasks.
                 * @example 10
                 */
                outcomes?: number;
                /**
                 * @description Add `schedule_text` in this language. A page then has at most 100 tasks.
                 * @example en
                 */
                describe?: components["schemas"]["TextLanguage"];
                /**
                 * @description Only tasks with `period`. Defaults to `false`.
                 * @example true
                 */
                with_period?: boolean;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskPage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    postTask: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["NewTask"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            /** @description Created */
            201: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    /** @description The path of the new resource. */
                    Location?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `id_taken`: Id already in use; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    getTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description How fresh the response must be. Defaults to `linearizable`.
                 * @example stale
                 */
                consistency?: components["schemas"]["Consistency"];
                /**
                 * @description Add `schedule_text` in this language.
                 * @example en
                 */
                describe?: components["schemas"]["TextLanguage"];
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Task"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    putTask: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /** @description Keep or cancel all unfinished runs. By default, a new schedule cancels only those whose due times it does not include, and never a running job. Has no effect on a timer. */
                open_runs?: components["schemas"]["OpenRuns"];
                /** @description The reason for the edit, in up to 256 characters. A recurring task keeps it with the new revision. */
                note?: string;
                /**
                 * @description Create the task even if its id is reserved by a deleted task. The revision continues from that task's. Defaults to `false`.
                 * @example true
                 */
                revive?: boolean;
                /**
                 * @description Count `schedule.after` from now, even if the task is unchanged, running or finished. A task that is written back may also have `schedule.at`. Defaults to `false`.
                 * @example true
                 */
                restart?: boolean;
                /** @description With `restart`: the task is due at most this long after the first restart since its last run, such as `1h`. */
                max_wait?: string;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description Apply the request only if the task still has this `ETag`.
                 * @example *
                 */
                "If-Match"?: string;
                /** @description With `*`, apply the request only if the task does not exist. */
                "If-None-Match"?: string;
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["Definition"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            /** @description Created */
            201: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    /** @description The path of the new resource. */
                    Location?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `deleted`: Task was deleted; `finished`: Task is finished; `already_sent`: Callback may have been sent; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `exists`: Task already exists; `outdated`: Revision mismatch */
            412: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    dropTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Delete the task only if its callback was not sent (`fired` would be `no`). Otherwise the task continues, including any retries. Defaults to `false`.
                 * @example true
                 */
                if_unsent?: boolean;
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: {
                /**
                 * @description Apply the request only if the task still has this `ETag`.
                 * @example *
                 */
                "If-Match"?: string;
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskDeleted"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `already_sent`: Callback may have been sent */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `exists`: Task already exists; `outdated`: Revision mismatch */
            412: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    patchTask: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /** @description Keep or cancel all unfinished runs. By default, a new schedule cancels only those whose due times it does not include, and never a running job. Has no effect on a timer. */
                open_runs?: components["schemas"]["OpenRuns"];
                /** @description The reason for the edit, in up to 256 characters. A recurring task keeps it with the new revision. */
                note?: string;
                /**
                 * @description Allow a new run of a timer that was or may have been sent, and count `schedule.after` from now. Defaults to `false`.
                 * @example false
                 */
                restart?: boolean;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description Apply the request only if the task still has this `ETag`.
                 * @example *
                 */
                "If-Match"?: string;
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["DefinitionPatch"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `finished`: Task is finished; `already_sent`: Callback may have been sent; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `exists`: Task already exists; `outdated`: Revision mismatch */
            412: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    backfill: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["BackfillRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["BackfillResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    cancelRun: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["CancelRunRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `not_running`: No run to cancel */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    getDeletion: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskDeletion"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    explain: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Begin the explanation with what happened to the run that was scheduled for this time.
                 * @example 2026-03-01T01:00:00Z
                 */
                due?: string;
                /** @description The language of the text. Defaults to `en`. */
                language?: components["schemas"]["TextLanguage"];
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Explanation"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listFires: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description The maximum number of entries on the page. Defaults to 50.
                 * @example 2
                 */
                page_size?: number;
                /** @description The `next_page_token` of the previous page. */
                page_token?: string;
                /**
                 * @description Only the open failure with this `fire_id`, and its last attempt. It is found even if the history no longer has it.
                 * @example 5dc5206f0c511f4c61d8151760b1e501
                 */
                open_failure?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["FirePage"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    importTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Send the overdue runs that the old cluster may have sent since the export. Defaults to `false`.
                 * @example true
                 */
                run_overdue?: boolean;
            };
            header?: {
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example order-4711
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ExportedTask"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `id_taken`: Id already in use; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    importLedger: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["LedgerContent"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    getLiveOutput: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["LiveOutputList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    pauseTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["PauseRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `finished`: Task is finished */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `past`: Time is in the past; `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listPeriods: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only periods in this state; repeat it for several.
                 * @example [
                 *       "failed"
                 *     ]
                 */
                state?: components["schemas"]["PeriodState"][];
                /**
                 * @description The maximum number of periods on a page, up to 1,000. Default: 50.
                 * @example 31
                 */
                page_size?: number;
                /**
                 * @description The `next_page_token` of the previous page, or any label or date: the list begins with that period.
                 * @example 2100-03-31
                 */
                page_token?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The path of the next page (`rel="next"`), if there is one. */
                    Link?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["PeriodList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resolvePeriod: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The period's label.
                 * @example 2026-02-01
                 */
                label: string;
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ResolvePeriod"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `period_closed`: Period is closed; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    positionTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["TaskPosition"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `firing`: Task is running */
            409: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `past`: Time is in the past; `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    purgeLedger: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["PurgeLedger"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    getRequest: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /** @description The run's `webhook-id`. Default: a manual run that starts now. */
                fire_id?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RenderedRequest"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `not_failed`: Failed run not found */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    resumeTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["EmptyRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    listRevisions: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RevisionList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    rollbackTask: {
        parameters: {
            query?: {
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
                /** @description Keep or cancel all unfinished runs. By default, a new schedule cancels only those whose due times it does not include, and never a running job. Has no effect on a timer. */
                open_runs?: components["schemas"]["OpenRuns"];
                /** @description The reason for the edit, in up to 256 characters. A recurring task keeps it with the new revision. */
                note?: string;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description Apply the request only if the task still has this `ETag`.
                 * @example *
                 */
                "If-Match"?: string;
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["RollbackRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["WriteResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `finished`: Task is finished; `already_sent`: Callback may have been sent; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `exists`: Task already exists; `outdated`: Revision mismatch */
            412: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    runTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["RunTaskRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["RunTaskResponse"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `nothing_to_run`: No period to run; `period_closed`: Period is closed; `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    skipNext: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody?: {
            content: {
                "application/json": components["schemas"]["EmptyRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `finished`: Task is finished; `firing`: Task is running */
            409: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    touchTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["TouchRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The task's revision, in quotes. */
                    ETag?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskRevision"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `task_not_found`: Task not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `finished`: Task is finished; `firing`: Task is running */
            409: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `past`: Time is in the past; `bad_schedule`: Invalid schedule */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    undeleteTask: {
        parameters: {
            query: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description The revision of the exported definition. A task that was deleted at another revision is not revived.
                 * @example 1
                 */
                revision: number;
                /**
                 * @description The task's next run in the export.
                 * @example 2100-01-01T08:00:00Z
                 */
                next_due_at?: string;
                /**
                 * @description Revive the task only if it was deleted at or after this time.
                 * @example 2026-02-01T08:00:00Z
                 */
                deleted_since?: string;
                /**
                 * @description Revive the task only if it was deleted at or before this time.
                 * @example 2026-02-01T08:05:00Z
                 */
                deleted_until?: string;
                /**
                 * @description Revive the task only if a bulk operation deleted it. Defaults to `false`.
                 * @example true
                 */
                only_bulk?: boolean;
                /**
                 * @description Revive the task even if a second request has deleted it too. Defaults to `false`.
                 * @example true
                 */
                include_deleted_again?: boolean;
                /**
                 * @description Revive the task even if the cluster has no record of it, regardless of the other parameters. Defaults to `false`.
                 * @example true
                 */
                include_forgotten?: boolean;
                /**
                 * @description Only validate the request, and explain when the task would run. Defaults to `false`.
                 * @example true
                 */
                dry_run?: boolean;
            };
            header?: {
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path: {
                /**
                 * @description The task id.
                 * @example clearing
                 */
                id: string;
            };
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["NewTask"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Undeleted"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `period_conflict`: Conflict with the ledger */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `outdated`: Revision mismatch */
            412: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_needs`: Invalid parent; `past`: Time is in the past; `bad_schedule`: Invalid schedule; `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `unknown_calendar`: Unknown calendar; `bad_template`: Invalid placeholder; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_many_requests`: Too many requests; `quota_exceeded`: Quota exceeded */
            429: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `disk_reserve`: Disk nearly full */
            507: {
                headers: {
                    /** @description How long to wait before a retry, in seconds. May be absent. */
                    "Retry-After"?: number;
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    batch: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
                /** @description With `true`, the task comes from an export, and is stored even if the node blocks its IP address. Except in a batch, or with a token that is restricted to one namespace, its `content_type` and headers may also exceed the limits for new tasks. */
                "Xcron-Import"?: string;
            };
            path?: never;
            cookie?: never;
        };
        /** @description With `Content-Type: application/x-ndjson`, send one item per line instead of an array. */
        requestBody: {
            content: {
                "application/json": components["schemas"]["BatchItem"][];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["BatchResponse"];
                    "application/x-ndjson": string;
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    bulk: {
        parameters: {
            query?: {
                /**
                 * @description A dry run stops counting at about this many tasks, and after a second at the latest. The operation itself still reaches all tasks.
                 * @example 1000
                 */
                count_up_to?: number;
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: {
                /**
                 * @description A unique string for this request. A retry with the same key is applied only once.
                 * @example order-4711
                 */
                "Idempotency-Key"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["BulkRequest"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["BulkPreview"];
                };
            };
            /** @description Accepted */
            202: {
                headers: {
                    /** @description The path of the operation. */
                    Location?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Operation"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `bad_url`: Invalid callback URL; `no_public_url`: No address for reports; `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    countTasks: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description Only tasks with this status. `pending` includes paused tasks.
                 * @example pending
                 */
                status?: components["schemas"]["StatusFilter"];
                /**
                 * @description Only tasks with this health.
                 * @example scheduled
                 */
                health?: components["schemas"]["Health"];
                /**
                 * @description Only tasks whose id starts with this.
                 * @example order-
                 */
                id_prefix?: string;
                /**
                 * @description Only tasks whose id or name contains this, in upper or lower case. It has no index, so combine it with another filter.
                 * @example clearing
                 */
                search?: string;
                /**
                 * @description Only tasks that have all of these labels, each as `name=value`.
                 * @example team=billing
                 */
                label?: string[] | string;
                /**
                 * @description Only tasks whose callback URL has this scheme, host and port.
                 * @example http://127.0.0.1:9000
                 */
                target?: string;
                /**
                 * @description Only tasks with this `flow`.
                 * @example billing-api
                 */
                flow?: string;
                /**
                 * @description Only tasks with this `owner`.
                 * @example billing-repo
                 */
                owner?: string;
                /**
                 * @description Only recurring tasks (`periodic`), or only the others (`one_shot`).
                 * @example periodic
                 */
                kind?: components["schemas"]["KindFilter"];
                /**
                 * @description Only tasks with failed runs that have not been retried. Must be `true` if given.
                 * @example true
                 */
                failed?: boolean;
                /**
                 * @description The order of the tasks. Defaults to `due` with `due_after` or `due_before`, and otherwise to `id`.
                 * @example due
                 */
                order?: components["schemas"]["ListOrder"];
                /**
                 * @description Only tasks whose next run is at or after this time.
                 * @example 2027-01-01T08:00:00Z
                 */
                due_after?: string;
                /**
                 * @description Only tasks whose next run is before this time.
                 * @example 2027-01-01T08:00:00Z
                 */
                due_before?: string;
                /**
                 * @description Stop after reading about this many tasks. Defaults to 10,000.
                 * @example 1000
                 */
                limit?: number;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TaskCounts"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    tokens: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TokenList"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    postToken: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["NewToken"];
            };
        };
        responses: {
            /** @description Created */
            201: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["CreatedToken"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            /** @description `request_timeout`: Request timeout */
            408: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `name_taken`: Name already in use */
            409: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `too_large`: Request too large */
            413: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            /** @description `other_namespace`: Namespace mismatch */
            422: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    revokeToken: {
        parameters: {
            query?: {
                /**
                 * @description Restricts the request to this namespace. Default: the token's namespace, or all.
                 * @example billing
                 */
                namespace?: string;
            };
            header?: never;
            path: {
                /**
                 * @description The token's name. Within a namespace, the `namespace:` prefix is optional.
                 * @example deploy
                 */
                name: string;
            };
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["TokenRevoked"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            /** @description `token_not_found`: Token not found; `not_found`: Path not found */
            404: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
            /** @description `unknown`: Outcome unknown */
            504: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/problem+json": components["schemas"]["Problem"];
                };
            };
        };
    };
    whoami: {
        parameters: {
            query?: never;
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Identity"];
                };
            };
            400: components["responses"]["Problem400"];
            401: components["responses"]["Problem401"];
            403: components["responses"]["Problem403"];
            404: components["responses"]["Problem404"];
            405: components["responses"]["Problem405"];
            429: components["responses"]["Problem429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Problem501"];
            503: components["responses"]["Problem503"];
        };
    };
    createTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["CreateTask"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    /** @description The fields of the request that were ignored. */
                    "xcron-ignored-fields"?: string;
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    deleteTask: {
        parameters: {
            query?: {
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["TaskId"];
            };
        };
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    queryTask: {
        parameters: {
            query?: {
                /**
                 * @description How fresh the response must be. Defaults to `linearizable`.
                 * @example stale
                 */
                consistency?: components["schemas"]["Consistency"];
                /**
                 * @description Add `schedule_text` in this language.
                 * @example en
                 */
                describe?: components["schemas"]["TextLanguage"];
                /**
                 * @description The namespace. Defaults to the token's namespace, or `default`.
                 * @example default
                 */
                namespace?: string;
                /**
                 * @description The task id. It may instead be sent in a JSON body, as for `deleteTask`.
                 * @example clearing
                 */
                task_id?: string;
            };
            header?: never;
            path?: never;
            cookie?: never;
        };
        requestBody?: never;
        responses: {
            /** @description OK */
            200: {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["Envelope"];
                };
            };
            400: components["responses"]["Refusal400"];
            401: components["responses"]["Refusal401"];
            403: components["responses"]["Refusal403"];
            404: components["responses"]["Refusal404"];
            405: components["responses"]["Refusal405"];
            429: components["responses"]["Refusal429"];
            /** @description The request headers are too large */
            431: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            501: components["responses"]["Refusal501"];
            503: components["responses"]["Refusal503"];
        };
    };
    alert: {
        parameters: {
            query?: never;
            header: {
                /** @description Identifies the message, and is the same on every attempt. Deduplicate on it. */
                "webhook-id": string;
                /** @description The start of the attempt, in Unix seconds. */
                "webhook-timestamp": string;
                /** @description Standard Webhooks signatures, separated by spaces. Only with `sign_with`. */
                "webhook-signature"?: string;
                /** @description The namespace of the rule. */
                "xcron-namespace": string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["AlertNotification"];
            };
        };
        responses: {
            /** @description The message is delivered. */
            "2XX": {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            /** @description The attempt has failed. The next one honours `Retry-After`. */
            default: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
        };
    };
    callbackBatch: {
        parameters: {
            query?: never;
            header: {
                /** @description Identifies this request. Deduplicate on the `id` of each run instead. */
                "webhook-id": string;
                /** @description The start of the attempt, in Unix seconds. */
                "webhook-timestamp": string;
                /** @description Standard Webhooks signatures, separated by spaces. */
                "webhook-signature": string;
                /** @description The namespace of the tasks. */
                "xcron-namespace": string;
                /** @description The number of runs in the body. */
                "xcron-batch": string;
                /** @description The seconds that are left for the response, such as `9.998`. */
                "xcron-timeout"?: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["BatchedRun"][];
            };
        };
        responses: {
            /** @description The runs are delivered, except those that the optional body lists. */
            "2XX": {
                headers: {
                    [name: string]: unknown;
                };
                content: {
                    "application/json": components["schemas"]["BatchReceipt"];
                };
            };
            /** @description Each run is retried, honouring `Retry-After`. No response ends a task. */
            default: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
        };
    };
    callback: {
        parameters: {
            query?: never;
            header: {
                /** @description Identifies the run, and is the same on every attempt. Deduplicate on it. */
                "webhook-id": string;
                /** @description The start of the attempt, in Unix seconds. */
                "webhook-timestamp": string;
                /** @description Standard Webhooks signatures, separated by spaces. */
                "webhook-signature": string;
                /** @description The id of the task. */
                "xcron-task-id": string;
                /** @description The namespace of the task. */
                "xcron-namespace": string;
                /** @description The time the run was due, in RFC 3339 and UTC. */
                "xcron-due": string;
                /** @description What started the run: `schedule`, `manual`, `backfill`, `redrive` or `result`. */
                "xcron-trigger": string;
                /** @description The number of the attempt, from 1. */
                "xcron-attempt": string;
                /** @description The number of the due time, counting skipped ones. 0 for a run outside the schedule. */
                "xcron-run": string;
                /** @description A fencing token, which increases when another node takes over the task. */
                "xcron-generation": string;
                /** @description W3C trace context, with one trace per run and one span per attempt. */
                traceparent: string;
                /** @description Where to POST the job's heartbeats and outcome. It needs no token, so keep it secret. */
                "xcron-report-url"?: string;
                /** @description All origins that accept the path of the report URL, separated by commas. */
                "xcron-report-origins"?: string;
                /** @description `completion.timeout` in seconds, rounded up. */
                "xcron-job-timeout"?: string;
                /** @description `completion.heartbeat` in seconds, rounded down, if the task has one. */
                "xcron-job-heartbeat"?: string;
                /** @description The label of the run's period, such as `2027-03-02`. Only for a task with `period`. */
                "xcron-period"?: string;
                /** @description The time of the backup, if the run may have been done or deleted since. */
                "xcron-restored-from"?: string;
            };
            path?: never;
            cookie?: never;
        };
        /** @description `callback.body`, byte for byte. */
        requestBody?: {
            content: {
                "application/json": unknown;
            };
        };
        responses: {
            /** @description With `callback.completion`, the job is running. Otherwise like `2XX`. */
            202: {
                headers: {
                    /** @description With `abort-message`, this run is not retried. */
                    "webhook-delivery"?: string;
                    /** @description How many transactional timers of a backlog an SDK offers to take in one request. */
                    "xcron-batch-max"?: string;
                    /** @description With `true` and the status 429, nothing was done: a timer is sent again without using up an attempt. */
                    "xcron-busy"?: string;
                    /** @description With `true`, even a successful response is kept with the run, unless `capture` is `never`. */
                    "xcron-capture"?: string;
                    /** @description The milliseconds that an SDK spent on a transactional timer. A much slower response shows a queue. */
                    "xcron-handler-ms"?: string;
                    /** @description With `true`, the task ends after this attempt. */
                    "xcron-stop"?: string;
                    [name: string]: unknown;
                };
                content?: never;
            };
            /** @description The run has failed, and is not retried. The task goes on. */
            410: {
                headers: {
                    /** @description With `abort-message`, this run is not retried. */
                    "webhook-delivery"?: string;
                    /** @description How many transactional timers of a backlog an SDK offers to take in one request. */
                    "xcron-batch-max"?: string;
                    /** @description With `true` and the status 429, nothing was done: a timer is sent again without using up an attempt. */
                    "xcron-busy"?: string;
                    /** @description With `true`, even a successful response is kept with the run, unless `capture` is `never`. */
                    "xcron-capture"?: string;
                    /** @description The milliseconds that an SDK spent on a transactional timer. A much slower response shows a queue. */
                    "xcron-handler-ms"?: string;
                    /** @description With `true`, the task ends after this attempt. */
                    "xcron-stop"?: string;
                    [name: string]: unknown;
                };
                content?: never;
            };
            /** @description The run is delivered. `callback.success` can list other statuses. */
            "2XX": {
                headers: {
                    /** @description With `abort-message`, this run is not retried. */
                    "webhook-delivery"?: string;
                    /** @description How many transactional timers of a backlog an SDK offers to take in one request. */
                    "xcron-batch-max"?: string;
                    /** @description With `true` and the status 429, nothing was done: a timer is sent again without using up an attempt. */
                    "xcron-busy"?: string;
                    /** @description With `true`, even a successful response is kept with the run, unless `capture` is `never`. */
                    "xcron-capture"?: string;
                    /** @description The milliseconds that an SDK spent on a transactional timer. A much slower response shows a queue. */
                    "xcron-handler-ms"?: string;
                    /** @description With `true`, the task ends after this attempt. */
                    "xcron-stop"?: string;
                    [name: string]: unknown;
                };
                content?: never;
            };
            /** @description The attempt is retried, honouring `Retry-After`. */
            default: {
                headers: {
                    /** @description With `abort-message`, this run is not retried. */
                    "webhook-delivery"?: string;
                    /** @description How many transactional timers of a backlog an SDK offers to take in one request. */
                    "xcron-batch-max"?: string;
                    /** @description With `true` and the status 429, nothing was done: a timer is sent again without using up an attempt. */
                    "xcron-busy"?: string;
                    /** @description With `true`, even a successful response is kept with the run, unless `capture` is `never`. */
                    "xcron-capture"?: string;
                    /** @description The milliseconds that an SDK spent on a transactional timer. A much slower response shows a queue. */
                    "xcron-handler-ms"?: string;
                    /** @description With `true`, the task ends after this attempt. */
                    "xcron-stop"?: string;
                    [name: string]: unknown;
                };
                content?: never;
            };
        };
    };
    result: {
        parameters: {
            query?: never;
            header: {
                /** @description Identifies the run, and is the same on every attempt. Deduplicate on it. */
                "webhook-id": string;
                /** @description The start of the attempt, in Unix seconds. */
                "webhook-timestamp": string;
                /** @description Standard Webhooks signatures, separated by spaces. */
                "webhook-signature": string;
                /** @description The id of the task. */
                "xcron-task-id": string;
                /** @description The namespace of the task. */
                "xcron-namespace": string;
                /** @description The time the run was due, in RFC 3339 and UTC. */
                "xcron-due": string;
                /** @description What started the run: `schedule`, `manual`, `backfill`, `redrive` or `result`. */
                "xcron-trigger": string;
                /** @description The number of the attempt, from 1. */
                "xcron-attempt": string;
                /** @description The number of the due time, counting skipped ones. 0 for a run outside the schedule. */
                "xcron-run": string;
                /** @description A fencing token, which increases when another node takes over the task. */
                "xcron-generation": string;
                /** @description W3C trace context, with one trace per run and one span per attempt. */
                traceparent: string;
            };
            path?: never;
            cookie?: never;
        };
        requestBody: {
            content: {
                "application/json": components["schemas"]["ResultNotification"];
            };
        };
        responses: {
            /** @description The notification is delivered. */
            "2XX": {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
            /** @description The attempt has failed. */
            default: {
                headers: {
                    [name: string]: unknown;
                };
                content?: never;
            };
        };
    };
}
