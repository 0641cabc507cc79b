"""Both clients write to three real nodes, while each in turn is killed and restarted."""

import asyncio
import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import httpx
from support import Blocking, Recorder, cluster, eventually

import xcron
from xcron.testing import serve

WRITERS = 4
# Tasks that must be created and run before each kill, while the node is down, and at the end.
ROUNDS_PER_PHASE = 12


class Network:
    """Watches each attempt. A kill seldom falls between a commit and its response, so it also drops some responses."""

    def __init__(self):
        self.http = httpx.HTTPTransport()
        self.lock = threading.Lock()
        self.counts = Counter()
        self.successes = Counter()
        # For each redrive, the attempts that a node may have applied.
        self.redrives = Counter()

    def __call__(self, request):
        kind = request.url.path.rpartition("/")[2]
        try:
            response = self.http.handle_request(request)
            response.read()
        except httpx.ConnectError:
            self.note("connections refused")
            raise
        except httpx.TransportError:
            self.note("connections broken", request)
            raise
        if response.is_success:
            with self.lock:
                self.successes[kind] += 1
                is_dropped = self.successes[kind] % 5 == 0
            self.note("responses dropped" if is_dropped else "responses passed", request)
            if is_dropped:
                raise httpx.ReadError("dropped by the test")
        else:
            self.note(f"status {response.status_code}", request if response.status_code == 504 else None)
        return httpx.Response(response.status_code, headers=response.headers, content=response.content)

    def note(self, what, maybe_applied=None):
        with self.lock:
            self.counts[what] += 1
            if maybe_applied and maybe_applied.url.path.endswith(":redrive"):
                self.redrives[maybe_applied.content] += 1


class Load:
    """Each round creates a task, every other one without an id, runs it once, and makes an unrepeatable call."""

    def __init__(self, urls, target):
        self.urls, self.target, self.network = urls, target, Network()
        self.numbers, self.stop = itertools.count(), threading.Event()
        self.created, self.ran, self.unsettled = {}, [], []

    def write(self, writer):
        # Each node is somebody's first.
        urls = [self.urls[(writer + step) % 3] for step in range(3)]
        options = {"transport": httpx.MockTransport(self.network), "retries": 8}
        with asyncio.Runner() as runner:
            client = (
                Blocking(runner, xcron.AsyncClient(urls, **options)) if writer % 2 else xcron.Client(urls, **options)
            )
            while not self.stop.wait(0.05):
                self.round(client, str(next(self.numbers)))

    def round(self, client, name):
        id = {"id": f"task-{name}"} if int(name) % 2 else {}
        task = {"name": name, "schedule": {"manual": True}, "callback": {"url": self.target}, **id}
        if created := self.attempt("create", client.create_task, **task):
            self.created[name] = created["id"]
            if self.attempt("run", client.run_task, created["id"]):
                self.ran.append(created["id"])
        self.attempt("redrive", client.redrive, since="2020-01-01T00:00:00Z", label=f"round={name}")

    def attempt(self, what, call, *args, **kwargs):
        try:
            return call(*args, **kwargs)
        except (xcron.UnknownOutcomeError, xcron.NotSentError, xcron.RejectedError) as error:
            if isinstance(error, xcron.RejectedError) and error.problem["retry"] == "never":
                raise
            self.unsettled.append(f"{what}: {type(error).__name__}")
            return None


def settled_tasks(client, ids):
    """All tasks, once the list has these ids, and no run is open."""
    try:
        tasks = list(client.list_tasks(page_size=1000))
    except xcron.IncompleteListError:
        return None
    is_idle = not any(task["queued"] or task["claimed"] or task["retrying"] for task in tasks)
    return tasks if is_idle and ids <= {task["id"] for task in tasks} else None


def test_every_acknowledged_write_is_applied_once(tmp_path, capsys):
    recorder = Recorder()
    with serve(recorder) as target, cluster(tmp_path, 3) as nodes, ThreadPoolExecutor(WRITERS) as pool:
        urls = [node.url for node in nodes]
        load = Load(urls, target)
        writers = [pool.submit(load.write, writer) for writer in range(WRITERS)]

        def progress():
            goal = len(load.ran) + ROUNDS_PER_PHASE
            eventually(lambda: len(load.ran) >= goal or any(writer.done() for writer in writers))

        with closing(load.network.http):
            try:
                for node in nodes:
                    progress()
                    node.kill()
                    progress()
                    node.start()
                    node.wait_until_ready()
                progress()
            finally:
                load.stop.set()
                for writer in writers:
                    writer.result()

        with xcron.Client(urls, retries=8) as client:
            for id in load.ran:
                eventually(lambda id=id: client.get_task(id)["outcomes"])
            tasks = eventually(lambda: settled_tasks(client, set(load.created.values())))

    copies = Counter(task["name"] for task in tasks)
    # A failover may deliver a run twice, but under one id.
    deliveries = {(request["HTTP_XCRON_TASK_ID"], request["HTTP_WEBHOOK_ID"]) for request in recorder.requests}
    runs = Counter(task for task, _ in deliveries)
    faults = {
        "creates lost": sum(copies[name] == 0 for name in load.created),
        "creates doubled": sum(count > 1 for count in copies.values()),
        "runs lost": sum(runs[id] == 0 for id in load.ran),
        "runs doubled": sum(count > 1 for count in runs.values()),
        "redrives repeated": sum(count > 1 for count in load.network.redrives.values()),
    }
    without_id = sum(not id.startswith("task-") for id in load.created.values())
    with capsys.disabled():
        print(f"\n3 kills; acknowledged: {len(load.created)} creates ({without_id} without id), {len(load.ran)} runs")
        print(f"attempts: {dict(sorted(load.network.counts.items()))}")
        print(f"errors raised: {dict(Counter(load.unsettled))}\nfaults: {faults}")
    assert not any(faults.values()), faults
    assert load.network.counts["connections refused"]
    assert load.network.counts["responses dropped"]
