"""Uses the features that the previous release refused during its own upgrade. The next upgrade must not refuse them."""

import http.server
import itertools
import json
import threading
from datetime import UTC, datetime, timedelta

from launcher import call, until

FAR = "2200-01-01T00:00:00Z"
DAILY = {"cron": "0 1 * * *", "start_at": FAR}
numbers = itertools.count()


class Receiver(http.server.ThreadingHTTPServer):
    """Accepts every callback, and keeps its body by the task's id. It accepts long jobs too, and keeps their report URLs."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            self.server.bodies[self.headers["xcron-task-id"]] = json.loads(body)
            report_url = self.headers["xcron-report-url"]
            if report_url:
                self.server.report_urls.append(report_url)
            self.send_response(202 if report_url else 204)
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.bodies = {}
        self.report_urls = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Team:
    """A client of one node, with a namespace and a task id of its own. The ids spread over the leaders of all groups."""

    def __init__(self, api, receiver):
        self.api = api
        self.receiver = receiver
        self.name = f"team-{next(numbers)}"
        self.task = f"/v1/tasks/{self.name}"

    def send(self, method, path, body=None):
        """Returns the response. Raises OSError if the request is refused."""
        path += f"{'&' if '?' in path else '?'}namespace={self.name}"
        response = call(self.api, path, None if body is None else json.dumps(body), method=method)
        return json.loads(response or "null")

    def definition(self, schedule, **options):
        return {"schedule": schedule, "callback": {"url": self.receiver.url, "body": {"rate": 1}}, **options}

    def create(self, schedule, **options):
        self.send("PUT", self.task, self.definition(schedule, **options))

    def delete(self):
        self.send("DELETE", self.task)


def a_first_pager_gets_the_fallback_rule(team):
    team.send("PUT", "/v1/channels/pager", {"kind": "pagerduty", "url": team.receiver.url, "secret": "0" * 32})
    until(lambda: team.send("GET", "/v1/alerts/fallback"), tries=100, what="the channel has the rule `fallback`")

    # Only while no pager exists does a node check whether it may store one.
    team.send("DELETE", "/v1/alerts/fallback")
    team.send("DELETE", "/v1/channels/pager")


def a_flow_pauses_until_a_time(team):
    team.send("PUT", "/v1/flows/depot", {"concurrency": 2})
    end = datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)

    paused = team.send("POST", "/v1/flows/depot/pause", {"until": end.isoformat()})["paused"]
    assert datetime.fromisoformat(paused["until"]) == end, paused
    assert not team.send("POST", "/v1/flows/depot/resume", {}).get("paused")


def an_edit_is_remembered_and_rolled_back(team):
    team.create(DAILY)
    team.send("PATCH", f"{team.task}?note=dearer", {"callback": {"body": {"rate": 2}}})
    assert team.send("GET", f"{team.task}/revisions")["revisions"][0]["note"] == "dearer"

    team.send("POST", f"{team.task}/rollback", {"revision": 1})
    assert team.send("GET", team.task)["callback"]["body"] == {"rate": 1}
    team.delete()


def a_run_sends_its_own_body(team):
    team.create(DAILY)
    team.send("POST", f"{team.task}/run", {"body": {"merchant": 42}})
    until(lambda: team.receiver.bodies.get(team.name) == {"merchant": 42}, tries=600, what="the run has sent its own body")
    team.delete()


def an_interval_counts_months(team):
    team.create({"every": "1mo", "start_at": "2200-01-31 09:00", "timezone": "Europe/Berlin"})
    team.send("POST", f"{team.task}/skip-next")
    assert team.send("GET", team.task)["next_due_at"] == "2200-02-28T08:00:00.000Z"
    team.delete()


def a_period_is_an_hour(team):
    team.create({"cron": "5 * * * *", "start_at": FAR}, period={"unit": "hour"})
    assert team.send("GET", team.task)["period"]["unit"] == "hour"
    team.delete()


def an_imported_timer_is_restarted(team):
    team.send("POST", f"{team.task}/import", {"v": 1, "task": team.definition({"at": FAR}), "state": {"life": "pending"}})
    team.send("PATCH", f"{team.task}?restart=true", {"schedule": {"at": "2200-01-02T00:00:00Z"}})
    assert team.send("GET", team.task)["next_due_at"] == "2200-01-02T00:00:00.000Z"
    team.delete()


FEATURES = [
    a_first_pager_gets_the_fallback_rule,
    a_flow_pauses_until_a_time,
    an_edit_is_remembered_and_rolled_back,
    a_run_sends_its_own_body,
    an_interval_counts_months,
    a_period_is_an_hour,
    an_imported_timer_is_restarted,
]


def use_features(apis, receiver):
    """Uses each feature through each node, and leaves no pending task behind."""
    for api in apis:
        for feature in FEATURES:
            feature(Team(api, receiver))

        audit = json.loads(call(api, "/v1/audit?page_size=1"))
        assert not audit.get("missing_nodes"), audit
