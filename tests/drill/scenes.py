"""The settings in which mishaps are played. Both are set up with the commands in doc/guides."""

import itertools
import json
import os
import re
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime, timedelta, timezone
from pathlib import Path

from machines import PATIENCE_SECS, DrillError, Machine, eventually, require
from outside import Chat, Receiver, Watchdog

ROOT = Path(__file__).resolve().parents[2]
SHANGHAI = timezone(timedelta(hours=8))
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
# Patterns for the labels of a message's commands.
RUN = "Run:|Optional:"
RETRY_ALL = "To retry all of it now:|Optional, to retry all of it now:"
HOST_NUMBERS = itertools.count(1)


def guide_command(guide: str, start: str) -> str:
    """The arguments of the guide's command that begins with `xcron START`."""
    lines = (ROOT / "doc/guides" / f"{guide}.md").read_text().splitlines()
    commands = (line.removeprefix("$ ") for line in lines)
    return next(
        command for command in commands if command.startswith(f"xcron {start}")
    ).removeprefix("xcron ")


class Scene:
    def __init__(self, binary: Path, folder: Path, cleanup: ExitStack) -> None:
        self.binary, self.folder, self.cleanup = binary, folder, cleanup
        self.ledger, self.shop, self.chat = (
            Receiver(cleanup),
            Receiver(cleanup),
            Chat(cleanup),
        )
        self.nodes: list[Machine] = []
        # The number of messages that `message_with` passes over.
        self.already_read = 0
        # The bodies of the orders and prices that the shop must get.
        self.expected: set[str] = set()

    def new_machine(self) -> Machine:
        # Runs at the same time get different loopback addresses.
        host = f"127.{100 + os.getpid() % 100}.3.{next(HOST_NUMBERS)}"
        return Machine(self.binary, self.folder, host, self.cleanup)

    def xcron(self, line: str) -> str:
        return self.nodes[0].xcron(line)

    def clearing_command(self, start: str) -> str:
        return guide_command("clearing", start).replace(
            "http://127.0.0.1:9000", self.ledger.origin
        )

    def order_command(self, number: int) -> str:
        line = guide_command("orders", "task create").replace(
            "http://127.0.0.1:9000", self.shop.origin
        )
        return line.replace("order-1", f"order-{number}").replace(
            '"order":1', f'"order":{number}'
        )

    def place_orders(self, count: int, flags: str = "") -> None:
        for _ in range(count):
            number = len(self.expected)
            self.xcron(f"{self.order_command(number)} {flags}")
            self.expected.add(f'{{"order":{number}}}')

    def change_price(self, when: str) -> None:
        sku = str(len(self.expected))
        line = guide_command("prices", "task create").replace(
            "http://127.0.0.1:9000", self.shop.origin
        )
        self.xcron(re.sub(r"--at \S+", when, line).replace("4711", sku))
        self.expected.add(f'{{"sku":{sku},"cents":999,"version":7}}')

    def mark_as_read(self) -> None:
        self.already_read = len(self.chat.messages)

    def message_with(self, *texts: str) -> str:
        unread = self.chat.messages[self.already_read :]
        found = [
            message for message in unread if all(text in message for text in texts)
        ]
        require(found, f"no message has {texts}")
        return found[-1]

    def type_command(self, label: str) -> None:
        """Types the commands after the pattern `label` in the latest message that has any."""
        for message in reversed(self.chat.messages):
            if commands := re.findall(
                f"^(?:{label}) xcron (.*)", message, re.MULTILINE
            ):
                for command in commands:
                    self.xcron(command)
                return
        raise DrillError(f"no message has a command after {label}")

    def add_jobs(self, schedules: dict[str, str]) -> Receiver:
        """Creates a recurring task for each id, which is also its body, and returns their own receiver."""
        receiver = Receiver(self.cleanup)
        for name, flags in schedules.items():
            self.xcron(
                f"""task create --id {name} {flags} --to {receiver.origin}/{name} --body '["{name}"]'"""
            )
        return receiver

    def require_jobs_run(self, receiver: Receiver, count: int, minutes: int) -> None:
        receiver.done.clear()
        self.within(
            minutes,
            lambda: require(
                len(receiver.done) == count, f"only {list(receiver.done)} have run"
            ),
        )

    def expected_at_ledger(self) -> set[str]:
        return set()

    def require_work_done(self) -> None:
        for receiver, expected in (
            (self.shop, self.expected),
            (self.ledger, self.expected_at_ledger()),
        ):
            done = dict(receiver.done)
            require(
                done.keys() == expected,
                f"missing or unexpected work: {sorted(done.keys() ^ expected)[:5]}",
            )
            require(
                all(len(ids) == 1 for ids in done.values()),
                "work was done under two ids",
            )

    def hears(self, *texts: str) -> None:
        """Requires a message with all these texts, within the time that the promise allows."""
        raise NotImplementedError

    def within(self, minutes: int, check: Callable[[], object]) -> None:
        """Lets time pass until `check` raises no DrillError."""
        raise NotImplementedError


class OnTestClock(Scene):
    """One node with the clearing guide's tasks, at noon on Monday, 1 March 2027."""

    START = datetime(2027, 3, 1, 12, tzinfo=SHANGHAI)

    def __init__(self, binary: Path, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(binary, folder, cleanup)
        self.now = self.START
        node = self.new_machine()
        self.nodes = [node]
        node.start("node", f"dev --clock {self.now.isoformat()} --port 0 --no-open")
        self.api = node.environment["XCRON_API"] = node.services["node"].wait_for_url(
            PATIENCE_SECS
        )
        node.wait_for("check --ready")
        for start in (
            "calendar set",
            "task create --id clearing",
            "task create --id statement",
        ):
            self.xcron(self.clearing_command(start))
        self.xcron(f"channel set chat --kind slack --url {self.chat.origin}/hook")

    def advance(self, by: timedelta) -> None:
        """Moves the clock, and waits for the message that the review at its end may have queued."""
        self.now += by
        self.xcron(f"clock advance --to {self.now.isoformat()} --wait 100ms")
        if self.chat.reply == Chat.WORKING:
            eventually(self.require_no_unsent_message)

    def pass_time(self, minutes: int, orders_per_step: int = 0) -> None:
        """Advances in steps of five minutes, each of which ends with a review of the incidents."""
        for _ in range(minutes // 5):
            self.place_orders(orders_per_step)
            self.advance(5 * MINUTE)

    def advance_to(self, day_and_time: str) -> None:
        """Takes a time in Shanghai, such as `03-02 01:00`."""
        self.advance(datetime.fromisoformat(f"2027-{day_and_time}+08:00") - self.now)

    def channel(self, namespace: str = "default") -> dict[str, object]:
        with urllib.request.urlopen(
            f"{self.api}/v1/channels/chat?namespace={namespace}"
        ) as response:
            return dict(json.load(response))

    def failed_sends(self) -> int:
        with urllib.request.urlopen(f"{self.api}/metrics") as response:
            counts = re.findall(
                r'xcron_alert_messages_total{result="failed"} (\d+)',
                response.read().decode(),
            )
        return sum(map(int, counts))

    def advance_until_a_send_fails(self, by: timedelta) -> None:
        before = self.failed_sends()
        self.advance(by)
        eventually(
            lambda: require(self.failed_sends() > before, "the chat was not tried")
        )

    def require_no_unsent_message(self) -> None:
        require(self.channel()["waiting"] == 0, "a message is still being sent")

    def report_job(self, status: str) -> None:
        """Reports on the job that the ledger has accepted last."""
        headers, body = self.ledger.last_request
        urllib.request.urlopen(
            headers["xcron-report-url"], json.dumps({"status": status}).encode()
        ).close()
        if status == "succeeded":
            self.ledger.done[body].add(headers["webhook-id"])

    def expected_at_ledger(self) -> set[str]:
        expected = set()
        business_day = self.START
        due = self.START.replace(hour=1) + timedelta(days=1)
        while due <= self.now:
            if due.weekday() < 5:
                expected.add(f'{{"day":"{business_day:%Y-%m-%d}"}}')
                business_day = due
            if due.day == 1:
                expected.add(f'{{"month":"{due - timedelta(days=1):%Y-%m}"}}')
            due += timedelta(days=1)
        return expected

    def hears(self, *texts: str) -> None:
        """The clock stays where the mishap has left it, so that is the deadline."""
        eventually(lambda: self.message_with(*texts))

    def within(self, minutes: int, check: Callable[[], object]) -> None:
        for _ in range(minutes):
            try:
                check()
                return
            except DrillError:
                self.advance(MINUTE)
        eventually(check)


class Installed(Scene):
    """A cluster from `xcron setup` with a chat and a watchdog, in real time."""

    SIZE = 1
    ALLOWED_TARGETS = "127.0.0.1"

    def __init__(self, binary: Path, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(binary, folder, cleanup)
        self.watchdog = Watchdog(cleanup)
        self.nodes = [self.new_machine() for _ in range(self.SIZE)]
        first, hosts = self.nodes[0], " ".join(node.host for node in self.nodes)
        self.prepare(first)

        first.environment |= {
            "CHAT": f"{self.chat.origin}/hook",
            "WATCHDOG": f"{self.watchdog.origin}/push",
        }
        alerting = "--chat slack --chat-url-env CHAT --watchdog-url-env WATCHDOG"
        first.install(
            f"setup {hosts} --allow-targets {self.ALLOWED_TARGETS} --backup ../backup {alerting}"
        )
        for node in self.nodes[1:]:
            node.install("join -", first.read("join.json"))
        first.wait_for("check --ready")
        self.xcron(f"cluster replicas {min(self.SIZE, 3)}")
        first.start_follower()
        first.wait_for("check --strict")
        eventually(
            lambda: require(self.watchdog.last_call, "the watchdog was never called")
        )

        # `setup` has sent a test message.
        self.chat.messages.clear()

    def prepare(self, first: Machine) -> None:
        """Changes the first machine before `setup` runs."""

    def hears(self, *texts: str) -> None:
        self.within(15, lambda: self.message_with(*texts))

    def watchdog_falls_silent(self) -> None:
        self.within(
            15,
            lambda: require(
                self.watchdog.is_silent(), "the watchdog is still being called"
            ),
        )

    def within(self, minutes: int, check: Callable[[], object]) -> None:
        deadline = time.monotonic() + 60 * minutes
        while time.monotonic() < deadline:
            try:
                check()
                return
            except DrillError:
                time.sleep(5)
        check()


class ThreeNodes(Installed):
    SIZE = 3


class FiveNodes(Installed):
    SIZE = 5
