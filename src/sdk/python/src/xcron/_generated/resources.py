# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import Literal, NotRequired, TypedDict


class AlertMatch(TypedDict):
    """Selects tasks, either by labels or by ids."""

    labels: NotRequired[Mapping[str, str]]
    """A task must have all of these labels."""
    tasks: NotRequired[Sequence[str] | None]
    """The ids of 1 to 100 tasks, instead of `labels`. They need not exist yet."""


class WhenFailed(TypedDict):
    """Which failed runs are reported."""

    after: NotRequired[int | None]
    """Start alerting once this many runs of a task have failed in a row. Each further failure is reported too.
    Default: 1."""


class CalendarDefinition(TypedDict):
    """Which days are business days."""

    holidays: NotRequired[Sequence[str | date]]
    """Dates that are not business days."""
    valid_until: NotRequired[str | date | None]
    """The last date that `holidays` and `workdays` cover. Later runs wait until the calendar is extended. xcron
    warns 30 days in advance."""
    weekend: NotRequired[Sequence[str] | None]
    """The days of the week that are not business days, such as `["FRI","SAT"]`. Default: `["SAT","SUN"]`."""
    workdays: NotRequired[Sequence[str | date]]
    """Dates that are business days, although they are on the weekend."""


class ChannelFailure(TypedDict):
    """Why sending alerts to a channel is failing, and since when."""

    error: str
    """The error of the latest failed attempt."""
    since: str
    """When the first of the consecutive failures happened."""


type ChannelKind = Literal["slack", "dingtalk", "feishu", "wecom", "webhook", "email", "pagerduty", "teams", "discord"]
"""The service that a channel sends to."""


class ChannelTest(TypedDict):
    """The result of sending a test message."""

    error: str | None
    """Why the message was not accepted, with the service's reply if there was one. Null on success."""
    reply: str | None
    """The start of the service's reply, if it accepted the message."""
    sent: bool
    """Whether the service accepted the message."""


class FlowActivity(TypedDict):
    """The current activity of a flow, across the cluster."""

    breaker: str
    """The state of the circuit breaker. `closed`: healthy. `slowed`: concurrency is reduced after a 429, a 503 or no
    response. `open`: the target does not respond, and gets only probes."""
    failing: bool
    """Whether the latest attempt on any node failed."""
    in_flight: int
    """The number of callbacks in flight."""
    per_second: float
    """Attempts per second, averaged over the last ten seconds."""
    waiting: int
    """The number of queued runs. From a few hundred on, this is a lower bound."""


class FlowPause(TypedDict):
    """When and why a flow was paused."""

    at: str
    """When the flow was paused."""
    note: str
    """The reason. Empty if none was given."""
    until: NotRequired[str | None]
    """When the flow resumes by itself. Omitted if the pause has no end."""


class LearnedLimits(TypedDict):
    """The limits that the nodes have inferred from the responses of a flow's target. Each value is the lowest of any
    node."""

    batch_bytes: int | None
    """The maximum size of a batch. Null unless the target has refused one with 413."""
    connect_limit: int
    """The adaptive limit on one node's requests in flight, each of which needs a connection. A flow's `concurrency`
    overrides it."""


class FlowLimits(TypedDict):
    """The limits of a flow. An omitted limit is removed."""

    concurrency: NotRequired[int | None]
    """The maximum number of concurrent callbacks. Defaults to the nodes' settings."""
    rate: NotRequired[str | None]
    """The maximum number of callbacks per second, minute, hour or day, such as `100/s`. They are evenly spaced.
    Unlimited by default."""


class PauseFlow(TypedDict):
    """A request to pause a flow."""

    note: NotRequired[str | None]
    """The reason for the pause."""
    until: NotRequired[str | datetime | None]
    """When the flow resumes by itself, at most 31 days from now. The deadlines of its work then count from that
    time. By default the flow stays paused until it is resumed, and its work becomes overdue meanwhile."""


class Removed(TypedDict):
    """The response to deleting a channel or an alert rule."""

    deleted: bool
    """Always `true`."""
    name: str
    """The name of the deleted resource."""
    unconfirmed_groups: NotRequired[list[int]]
    """The groups that have not confirmed the rule change yet. They keep using the old rules until they have a
    leader. Omitted if there are none."""


type RunChangeKind = Literal["moved", "added", "removed", "kept"]
"""How a calendar change affects a run: `moved`, `added`, `removed` or `kept`. A `kept` run would have moved into
the past, so it keeps its time."""


class AlertWhen(TypedDict):
    """The events that an alert rule reports. Set at least one. The rule also reports when a task that it alerted on
    recovers."""

    cluster: NotRequired[bool | None]
    """Also report the problems of the cluster and its nodes, and all work that no other working rule reports. A
    webhook gets these only with `incidents`. Needs a token for all namespaces. Default: `true` if the rule is in
    the namespace `default`, has `failed` but no `match`, and was not written with a team's token."""
    failed: NotRequired[WhenFailed | None]
    """Alert when a run fails."""
    fallback: NotRequired[bool]
    """Leave out the tasks that another rule ignores, or whose failures it sends to the same channels. A namespace's
    first channel gets such a rule, named `fallback`."""
    ignore: NotRequired[bool]
    """Report nothing, and keep the matching tasks out of the rule that covers the cluster. Needs a token for all
    namespaces, and no channel or other condition."""
    incidents: NotRequired[bool | None]
    """Send a few messages for each incident, including the health report's findings, instead of a digest of all
    events. Default: `true` for chats and mail, and `false` for webhooks. `pagerduty` always gets incidents."""
    late: NotRequired[str | timedelta | None]
    """Alert when a run starts more than this long after its due time, from `1s` to `365d`."""
    lost: NotRequired[bool]
    """Alert when an edit cancels a run, or when a run is skipped although neither a client nor the task's own policy
    asked for that."""
    no_success_for: NotRequired[str | timedelta | None]
    """Alert when a recurring task has had no successful run for this long, from `1s` to `365d`."""
    overdue: NotRequired[bool | None]
    """Alert when a run or period is unfinished after its task's `overdue_after`. Default: `true` if the rule has
    `failed`."""
    running_longer_than: NotRequired[str | timedelta | None]
    """Alert when a job or a request has been running for this long, from `1s` to `365d`."""
    skipped: NotRequired[bool]
    """Alert when a run is skipped."""


Channel = TypedDict(
    "Channel",
    {
        "changed": NotRequired[bool | None],
        "failing": ChannelFailure | None,
        "from": NotRequired[str | None],
        "kind": ChannelKind,
        "last_sent_at": str | None,
        "name": str,
        "notes": NotRequired[list[str]],
        "owner": NotRequired[str],
        "password": NotRequired[str | None],
        "secret": NotRequired[str | None],
        "sign_with": NotRequired[str | None],
        "starttls": NotRequired[bool | None],
        "target": str,
        "to": NotRequired[list[str]],
        "url": str,
        "used_by": list[str],
        "username": NotRequired[str | None],
        "waiting": int | None,
    },
)
"""A channel, without its secrets."""
ChannelDefinition = TypedDict(
    "ChannelDefinition",
    {
        "from": NotRequired[str | None],
        "kind": ChannelKind,
        "password": NotRequired[str | None],
        "secret": NotRequired[str | None],
        "sign_with": NotRequired[str | None],
        "starttls": NotRequired[bool | None],
        "to": NotRequired[Sequence[str]],
        "url": str,
        "username": NotRequired[str | None],
    },
)
"""Where alerts are sent. Responses show `url`, `secret` and `password` as `***`; send `***` back to keep a
stored value."""


class Flow(TypedDict):
    """A set of callbacks that share limits."""

    activity: NotRequired[FlowActivity | None]
    """The flow's current load. Present only in a list with `activity=true`."""
    concurrency: int | None
    """The flow's limit on concurrent callbacks."""
    learned: NotRequired[LearnedLimits | None]
    """The limits inferred from the target's responses. Present only in a list with `activity=true`, for a target
    that has responded recently."""
    name: str
    """The flow's name: the `flow` field of its tasks, or the callback's scheme, host and port for tasks without that
    field."""
    notes: NotRequired[list[str]]
    """Effects of a write that you may not expect, in sentences. Omitted if there are none."""
    owner: NotRequired[str]
    """The `--owner` of the `xcron apply` that manages it. Omitted if it has none."""
    pattern: NotRequired[str]
    """The pattern that matches the flow's name, such as `customer-*`. Its limits apply unless the flow has its own.
    Omitted if there is none."""
    paused: FlowPause | None
    """When and why the flow was paused. Null if it is not paused."""
    rate: str | None
    """The flow's rate limit, such as `100/s`."""


RunChange = TypedDict(
    "RunChange", {"change": RunChangeKind, "date": str, "from": str | None, "task": str, "to": str | None}
)
"""How a calendar change would affect one task's runs on one date."""


class Alert(TypedDict):
    """An alert rule."""

    channels: list[str]
    """The names of 1 to 8 channels of the namespace. Empty only with `when.ignore`."""
    created_at: str
    """When the rule was created."""
    digest: NotRequired[str | None]
    """The minimum time between two messages of this rule, from `1s` to `24h`. Events in between are combined into
    one digest. Default: `1m`."""
    match: NotRequired[AlertMatch]
    """The tasks that the rule watches. Default: all tasks of the namespace."""
    name: str
    """The rule's name, unique in its namespace."""
    notes: NotRequired[list[str]]
    """Effects of a write that you may not expect, in sentences. Omitted if there are none."""
    owner: NotRequired[str]
    """The `--owner` of the `xcron apply` that manages it. Omitted if it has none."""
    unconfirmed_groups: NotRequired[list[int]]
    """The groups that have not confirmed the rule change yet. They keep using the old rules until they have a
    leader. Omitted if there are none."""
    when: NotRequired[AlertWhen | None]
    """The events that the rule reports. Default: `{"failed":{},"lost":true}`."""


class AlertDefinition(TypedDict):
    """Which events of which tasks are sent to which channels."""

    channels: Sequence[str]
    """The names of 1 to 8 channels of the namespace. Empty only with `when.ignore`."""
    digest: NotRequired[str | timedelta | None]
    """The minimum time between two messages of this rule, from `1s` to `24h`. Events in between are combined into
    one digest. Default: `1m`."""
    match: NotRequired[AlertMatch]
    """The tasks that the rule watches. Default: all tasks of the namespace."""
    when: NotRequired[AlertWhen | None]
    """The events that the rule reports. Default: `{"failed":{},"lost":true}`."""


class ChannelList(TypedDict):
    """The channels of a namespace."""

    channels: list[Channel]
    """Sorted by name."""


class FlowList(TypedDict):
    """The flows of a namespace."""

    flows: list[Flow]
    """Sorted by name."""


class CalendarEffect(TypedDict):
    """How a calendar change would affect the runs of the tasks that use the calendar."""

    changes: list[RunChange]
    """One entry for each task and date, the earliest first."""
    tasks: int
    """How many of the calendar's pending tasks were examined."""
    truncated: bool
    """Whether the result is incomplete, because there are more tasks or changes than a dry run covers."""


class AlertList(TypedDict):
    """The alert rules of a namespace."""

    alerts: list[Alert]
    """Sorted by name."""


class Calendar(TypedDict):
    """A calendar of business days."""

    effect: NotRequired[CalendarEffect | None]
    """In a dry run: what the write would change."""
    holidays: list[str]
    """Dates that are not business days."""
    name: str
    """The calendar's name, unique in its namespace."""
    notes: NotRequired[list[str]]
    """Effects of a write that you may not expect, in sentences. Omitted if there are none."""
    owner: NotRequired[str]
    """The `--owner` of the `xcron apply` that manages it. Omitted if it has none."""
    unconfirmed_groups: NotRequired[list[int]]
    """After a write: the groups that have not confirmed the change yet. Their tasks follow the old calendar until
    the group has a leader."""
    updated_at: NotRequired[str | None]
    """When the calendar was last changed. Absent in a dry run."""
    valid_until: NotRequired[str | None]
    """The last date that `holidays` and `workdays` cover. Later runs wait until the calendar is extended. xcron
    warns 30 days in advance."""
    warning: NotRequired[str | None]
    """A warning that the calendar is running out of dates. Appears 30 days before `valid_until`, or, without that
    field, before the first year that has no holidays left."""
    weekend: NotRequired[list[str] | None]
    """The days of the week that are not business days, such as `["FRI","SAT"]`. Default: `["SAT","SUN"]`."""
    workdays: list[str]
    """Dates that are business days, although they are on the weekend."""


class CalendarList(TypedDict):
    """The calendars of a namespace."""

    calendars: list[Calendar]
    """Sorted by name."""
