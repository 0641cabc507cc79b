"""A late doubt about an old failure needs an apply rule that the previous release lacks."""

import json
from urllib.parse import urlsplit

from features import Team
from launcher import call, until

# More than a task stores in full, so that the oldest failures are in a range.
JOBS = 36


class TimedOutJobs:
    """A task whose jobs have all timed out."""

    def __init__(self, api, receiver):
        self.team = Team(api, receiver)
        callback = {"url": receiver.url + "?due={{due}}", "body": {}, "completion": {"timeout": "1s"}}
        task = {"schedule": {"every": "1s", "max_runs": JOBS}, "overlap": "allow", "callback": callback}
        self.team.send("PUT", self.team.task, task)
        until(lambda: len(self.failures()) == JOBS, tries=1_800, what="every job has timed out")
        self.report_path = urlsplit(receiver.report_urls[0]).path

    def failures(self):
        return self.team.send("GET", f"/v1/fires?task={self.team.name}")["fires"]

    def report_doubt(self):
        return call(self.team.api, self.report_path, json.dumps({"status": "failed", "in_doubt": True}))

    def expect_refusal(self):
        try:
            self.report_doubt()
        except OSError as error:
            assert str(error).endswith("503"), error
        else:
            raise AssertionError("the doubt was accepted while a downgrade is possible")

    def expect_doubt_to_count(self):
        until(self.report_doubt, tries=600, what="the doubt is accepted")
        assert sum(failure.get("in_doubt", False) for failure in self.failures()) == 1
        self.team.delete()
