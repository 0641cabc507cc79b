import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import eventually

from matrix import tool
from world import APP, DATABASE, STACK, World

RECEIVER = {"callbacks", "failover", "jobs"}
TIMERS = {"capacity", "protocol", "queue", "store", "timers", "trial", "wakeups"}
# These topics restart the application for each test, which takes too long for the gate.
RESTARTS = {"crashes", "limits", "moves"}
DRILLS = {"stuck", "trial"}


def server_topics() -> set[str]:
    """Returns the topics in which the database stalls, or has a proxy in front of it."""
    if DATABASE == "sqlite":
        return set()

    topics = {"silence", "stalls"} if STACK.cancels_statements else {"silence"}
    has_proxy = DATABASE == "mariadb" or (DATABASE == "postgresql" and tool("pgpool"))
    return topics | {"split_reads"} if has_proxy else topics


def topics_of(mode: str) -> set[str]:
    """Returns the topics that `mode` runs on this stack. A topic is a file's name without `test_`."""
    if mode in ("burst", "upgrade"):
        return {mode}
    if not STACK.has_timers:
        return set() if mode == "drills" else RECEIVER
    if mode == "servers":
        return server_topics() | {"moves"}
    if mode == "drills" or STACK.drills_only:
        return DRILLS

    topics = RECEIVER | TIMERS
    if mode == "full":
        topics |= RESTARTS | DRILLS
    if mode == "full" and STACK.gate == DATABASE:
        topics |= server_topics() | {"upgrade"}
    if mode == "full" and DATABASE == "mysql":
        # MySQL and MariaDB differ in what ends a waiting statement.
        topics |= server_topics() & {"stalls"}
    if STACK.offers_batches:
        topics.add("batches")
    if APP == "django":
        # These tests need a database but no application, so they run with one stack only.
        topics |= {"python_sql", "python_deadlines"} if mode == "full" else {"python_sql"}
    if DATABASE == "sqlite":
        # A hung handler holds SQLite's only write lock, so no other handler can run.
        topics -= {"batches", "capacity"}
    return topics


def pytest_ignore_collect(collection_path):
    topic = collection_path.stem.removeprefix("test_")
    if topic.startswith("python_") and topic != "python_deadlines":
        topic = "python_sql"
    if collection_path.match("test_*.py") and topic not in topics_of(os.environ["CONFORMANCE_MODE"]):
        return True
    return None


@pytest.fixture
def record(capsys):
    """Prints a measurement, even if the test passes."""

    def record(text):
        with capsys.disabled():
            print(f"\n{os.environ['CONFORMANCE']}: {text}")

    return record


@pytest.fixture(scope="session")
def opened(tmp_path_factory):
    with World() as world:
        yield world.open(tmp_path_factory.mktemp("world"))


@pytest.fixture
def world(opened):
    opened.start_apps()
    yield opened
    print(opened.apps[0].log.read_text()[-3000:])


@pytest.fixture
def reconciler(world):
    return eventually(lambda: list(world.client.list_tasks(id_prefix="timers-reconcile-")))[0]["id"]


@pytest.fixture
def unaided(world, reconciler):
    """`reconcile` would hide a callback that was wasted."""
    world.client.pause_task(reconciler)
    yield
    world.client.resume_task(reconciler)


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def pool():
    with ThreadPoolExecutor(64) as pool:
        yield pool


@pytest.fixture
def gate(tmp_path, pool):
    """Work waits until this file exists."""
    yield tmp_path / "gate"
    (tmp_path / "gate").touch()
