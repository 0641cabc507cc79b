//! Groups the operations into the pages of the API reference, in the order in which users need them. This is separate
//! from the OpenAPI tags, which must not change because generated clients name their modules after them.

pub(super) struct Resource {
    /// The last segment of the page's URL path.
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// The ids of operations, or the names of webhooks, separated by spaces.
    pub(super) operations: &'static str,
}

const fn resource(name: &'static str, title: &'static str, operations: &'static str) -> Resource {
    Resource {
        name,
        title,
        operations,
    }
}

pub(super) const RESOURCES: [Resource; 12] = [
    resource(
        "tasks",
        "Tasks",
        "postTask getTask putTask patchTask dropTask listRevisions rollbackTask getDeletion listTasks countTasks preview explain testCallback",
    ),
    resource(
        "actions",
        "Task actions",
        "runTask pauseTask resumeTask touchTask skipNext backfill cancelRun positionTask importTask undeleteTask",
    ),
    resource(
        "callbacks",
        "Your receiver",
        "webhook:callback webhook:batch reportJob sendJobOutput webhook:result webhook:alert getSecret",
    ),
    resource(
        "runs",
        "Runs",
        "listRuns listPeriods resolvePeriod listLedgers importLedger purgeLedger listFires getLiveOutput getRequest listFailed retryRuns redrive resolveFires resolveExpired healthReport getStats forecast events",
    ),
    resource(
        "batches",
        "Many tasks",
        "batch bulk getOperation listOperations cancelOperation",
    ),
    resource(
        "calendars",
        "Calendars",
        "putCalendar getCalendar calendars deleteCalendar",
    ),
    resource(
        "alerts",
        "Alerts",
        "putChannel patchChannel testChannel putAlert patchAlert listAlertMessages channels getChannel deleteChannel alerts getAlert deleteAlert",
    ),
    resource("flows", "Flows", "putFlow patchFlow pauseFlow resumeFlow flows getFlow"),
    resource(
        "teams",
        "Tokens and quotas",
        "postToken whoami tokens revokeToken putNamespace patchNamespace getNamespace namespaces putDefaultQuota patchDefaultQuota getDefaultQuota limits audit",
    ),
    resource(
        "cluster",
        "Cluster",
        "cluster clusterSettings activity init restore replicas drain removeNode verifyCluster freeze unfreeze listOverdue resumeFiring \
         acceptClock raiseGenerations export exportLimits backup backupLog completeBackup",
    ),
    resource(
        "node",
        "Node",
        "healthz readyz metrics clock advanceClock openapi docs docsPage problems problem",
    ),
    resource("original", "Original API", "createTask queryTask deleteTask"),
];
