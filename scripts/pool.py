#!/usr/bin/env python3
"""Shows that a pool of workers starts no job twice.

Three nodes send jobs through nginx to three workers, all on loopback. Workers and nodes are killed, responses are lost on both sides
of nginx, and reports are cut. Half of the jobs allow a rerun. Exits with 0 if, by the commands' own journal, no job has started twice
without a rerun, and each is done or listed as failed. It needs nginx on the PATH, and takes about three minutes for 1,000 jobs.

    scripts/pool.py target/release/xcron 1000
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import random
import shutil
import tempfile
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

from launcher import Cluster, Process, free_ports, until
from teams import Client, Json

JOBS_PER_SECOND = 7
LOST_SHARE = 0.15
HEARTBEAT_SECS = 6
FAULT_EVERY_SECS = 5
WORKER = """
listen = "127.0.0.1:{port}"
origins = {origins}
secret = "{secret}"
concurrency = 64

[jobs.work]
parameters.seconds = '[0-9.]+'
shell = '''
note() {{ echo "$1 $XCRON_TASK_ID $XCRON_ATTEMPT ${{XCRON_FENCE-0}}" >> journal; }}
note start && timeout 1h sleep "$seconds" && note done
'''
"""
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    upstream workers {{ {servers} }}
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://workers;
            proxy_next_upstream error timeout http_429 http_503 non_idempotent;
        }}
    }}
}}
"""


@dataclass
class Link:
    """A TCP proxy that loses some responses, and everything while it is cut."""

    target: int
    lost: int = 0
    cut_until: float = 0

    async def listen(self) -> int:
        return int((await asyncio.start_server(self.serve, "127.0.0.1", 0)).sockets[0].getsockname()[1])

    async def serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.closing(client), contextlib.suppress(OSError, asyncio.CancelledError):
            responses, server = await asyncio.open_connection("127.0.0.1", self.target)
            await asyncio.gather(self.copy(requests, server, 0), self.copy(responses, client, LOST_SHARE))

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, lost_share: float) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                if time.monotonic() < self.cut_until or random.random() < lost_share:
                    self.lost += 1
                    return
                writer.write(data)


class Pool(Cluster):
    """The nodes, the workers and nginx, and the links between them."""

    def __init__(self, program: str, folder: Path) -> None:
        super().__init__(program, folder, on_localhost=True)
        self.workers: list[Process] = []
        self.callbacks: list[Link] = []
        self.reports: list[list[Link]] = []

    async def crash_one(self, processes: list[Process], down_secs: float) -> None:
        index = random.randrange(len(processes))
        process = processes[index]
        if process.poll() is not None:
            raise RuntimeError(f"a process has ended by itself: see {self.log}")

        process.kill()
        process.wait()
        await asyncio.sleep(down_secs)
        processes[index] = self.respawn(process)

    async def start_workers(self, client: Client) -> str:
        """Returns the pool's URL."""
        secret = client.call("GET", "/v1/secrets/worker")[1]["secrets"][0]
        self.callbacks = [Link(port) for port in free_ports(4)]
        front, *behind = self.callbacks
        for number, link in enumerate(behind):
            self.reports.append([Link(port) for port in client.ports])
            origins = [f"http://127.0.0.1:{await report.listen()}" for report in self.reports[-1]]
            config = self.folder / f"worker{number}.toml"
            config.write_text(WORKER.format(port=link.target, origins=json.dumps(origins), secret=secret))
            self.workers.append(self.spawn([self.program, "worker", "--config", str(config)]))
        servers = " ".join([f"server 127.0.0.1:{await link.listen()} max_fails=0;" for link in behind])
        (self.folder / "nginx.conf").write_text(NGINX.format(port=front.target, servers=servers))
        self.spawn("nginx -p . -c nginx.conf -e stderr")
        return f"http://127.0.0.1:{await front.listen()}/"

    async def disturb(self, seconds: float) -> Counter[str]:
        """One fault after another. Some outlast the heartbeat."""
        faults: Counter[str] = Counter()
        kinds, end = itertools.cycle(["worker killed", "reports cut", "node killed"]), time.monotonic() + seconds
        while time.monotonic() < end:
            await asyncio.sleep(FAULT_EVERY_SECS)
            kind, length = next(kinds), random.uniform(0, 2 * HEARTBEAT_SECS)
            faults[kind] += 1
            if kind == "reports cut":
                for link in random.choice(self.reports):
                    link.cut_until = time.monotonic() + length
            else:
                await self.crash_one(self.nodes if kind == "node killed" else self.workers, length)
        return faults


def task(number: int, url: str) -> Json:
    return {
        "id": f"job-{number}",
        "schedule": {"after": f"{2_000 + number * 1_000 // JOBS_PER_SECOND}ms"},
        "retry": {"max_attempts": 10, "initial_delay": "1s", "max_delay": "3s"},
        "retention": "1h",
        "callback": {
            "url": url,
            "sign_with": "worker",
            "body": {"job": "work", "seconds": round(random.uniform(0, 4), 2)},
            "completion": {"timeout": "10m", "heartbeat": f"{HEARTBEAT_SECS}s", "rerun": number % 2 == 1},
        },
    }


def read(client: Client, path: str) -> Json:
    for turn in range(60):
        status, body = client.call("GET", path, turn=turn)
        if status == 200:
            return body
        time.sleep(0.5)
    raise RuntimeError(f"GET {path}: {status} {body}")


def ended_run(client: Client, name: str) -> Json:
    path = f"/v1/tasks/{name}/fires"
    until(lambda: read(client, path)["fires"], 0.5, tries=240, what=f"{name} has ended")
    return read(client, path)["fires"][0]


def open_failures(client: Client) -> set[str]:
    pages = [read(client, "/v1/fires?open=true")]
    while token := pages[-1].get("next_page_token"):
        pages.append(read(client, f"/v1/fires?open=true&page_token={token}"))
    return {run["task"] for page in pages for run in page["fires"]}


def judge(client: Client, tasks: list[Json], journal: Path) -> list[str]:
    """Waits for every job, prints the totals, and returns the violations."""
    runs = [ended_run(client, job["id"]) for job in tasks]
    # A claim that is still being repeated could start a job after its end.
    time.sleep(2 * HEARTBEAT_SECS)
    failed = open_failures(client)
    starts: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
    done: Counter[str] = Counter()
    for step, name, attempt, fence in map(str.split, journal.read_text().splitlines()):
        if step == "start":
            starts[name].append((int(attempt), int(fence)))
        else:
            done[name] += 1
    violations = []
    for job, run in zip(tasks, runs, strict=True):
        name, may_rerun = job["id"], job["callback"]["completion"]["rerun"]
        # A rerun is a later attempt with a higher fence, after one whose job has failed or gone silent.
        reports = [attempt.get("report", {}).get("status") for attempt in run["log"]]
        reruns = sum(status in {"failed", "running"} for status in reports[:-1]) if may_rerun else 0
        rises = all(old[0] < new[0] and old[1] < new[1] for old, new in itertools.pairwise(sorted(starts[name])))
        if len(starts[name]) > 1 + reruns or not rises:
            violations.append(f"{name} has started with the attempts and fences {starts[name]}: {run}")
        if not done[name] and name not in failed:
            violations.append(f"{name} is neither done nor listed as failed: {run}")
    if len(done) < len(tasks) / 2:
        violations.append("most jobs were not done, so this run shows nothing")
    print(f"{len(tasks)} jobs: {len(done)} done, {len(failed - set(done))} not done and listed as failed")
    print(f"{sum(len(each) > 1 for each in starts.values())} started again, {sum(times > 1 for times in done.values())} done again")
    print(f"outcomes: {dict(Counter(run['reason'] for run in runs))}")
    return violations


async def play(pool: Pool, count: int) -> list[str]:
    client = Client(pool.ports[:3], pool.log_in())
    pool.found(3, "--groups 8")
    url = await pool.start_workers(client)
    tasks = [task(number, url) for number in range(count)]
    if (statuses := await asyncio.to_thread(client.create, tasks)) != {201: count}:
        raise RuntimeError(f"the creates got {dict(statuses)}")
    print(f"faults: {dict(await pool.disturb(count / JOBS_PER_SECOND))}", flush=True)
    violations = await asyncio.to_thread(judge, client, tasks, pool.folder / "journal")
    responses, reports = (sum(link.lost for link in links) for links in (pool.callbacks, itertools.chain(*pool.reports)))
    claims = pool.log.read_text().count("job not started")
    print(f"{responses} responses lost, {reports} reports cut, {claims} claims lost")
    return violations


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("jobs", type=int, nargs="?", default=1_000)
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("jobs must be at least 1")
    for program in (arguments.program, "nginx"):
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    directory = Path(tempfile.mkdtemp(prefix="xcron-pool-"))
    print(f"after a failure, the logs and the journal stay in {directory}", flush=True)
    with Pool(arguments.program, directory) as pool:
        violations = asyncio.run(play(pool, arguments.jobs))
    if violations:
        raise SystemExit("\n".join(violations))
    shutil.rmtree(directory)
    print("no job has started twice without a rerun, and none has vanished")


if __name__ == "__main__":
    main()
