import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from world import APP, STACK, World

RECEIVER = {"callbacks", "failover", "jobs"}
DATABASE = {"protocol", "store", "timers", "trial"}
DRILLS = {"stuck", "trial"}


def pytest_ignore_collect(collection_path):
    if collection_path.stem == "test_python_sql":
        # These tests need a database but no application, so they run with one stack only.
        return APP != "django" or os.environ["CONFORMANCE_MODE"] not in ("gate", "full")
    suite, drills = (RECEIVER | DATABASE, DRILLS) if STACK.has_timers else (RECEIVER, set())
    if STACK.drills_only:
        suite = drills
    modes = {"gate": suite, "full": suite | drills, "drills": drills, "burst": {"burst"}}
    topic = collection_path.stem.removeprefix("test_")
    return (
        topic in RECEIVER | DATABASE | DRILLS | {"burst"} and topic not in modes[os.environ["CONFORMANCE_MODE"]]
    ) or None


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
