"""What the live output of jobs costs a node."""

import json
import shutil
import time

from benchmarks.trial import Figures, Trial, call, free_address, until

JOBS = 200
WARM_UP_SECS = 15
MEASURED_SECS = 60
# Each job prints about 8 KB a second, so every update replaces all of the 16 KiB that the node keeps.
PRINTING = r'$| = 1; while (1) { print map { $n++ . " " . "x" x 75 . "\n" } 1 .. 50; select(undef, undef, undef, 0.5) }'
SILENT = "sleep"


def log_bytes(trial: Trial) -> int:
    """The bytes in the node's Raft log, whose segments are allocated ahead and filled with zeros."""
    segments = [path for path in (trial.folder / "data/0/log").rglob("*") if path.is_file()]
    return sum(len(segment.read_bytes().rstrip(b"\0")) for segment in segments)


def running_jobs(trial: Trial) -> list[dict[str, object]]:
    responses = (call(trial.apis[0], f"/v1/tasks/job-{number}/output") for number in range(JOBS))
    return [job for response in responses for job in json.loads(response)["jobs"]]


def write_worker_file(trial: Trial, address: str, script: str) -> None:
    secret = trial.xcron(f"secret worker --api {trial.apis[0]}").strip()
    (trial.folder / "jobs.toml").write_text(f"""
        origins = ["http://{trial.apis[0]}"]
        listen = "{address}"
        secret = "{secret}"
        concurrency = {JOBS}
        stop_timeout = "1s"
        jobs.work.command = ["perl", "-e", '{script}']
    """)


def measure(trial: Trial, script: str) -> Figures:
    """Runs the jobs through a real worker, on a new node."""
    trial.found(1)
    address = free_address()
    write_worker_file(trial, address, script)
    worker = trial.spawn(f"{trial.program} worker --config jobs.toml")
    until(lambda: call(address, "/readyz") is not None)

    completion = {"timeout": "10m", "heartbeat": "1m"}
    callback = {"url": f"http://{address}/", "body": {"job": "work"}, "sign_with": "worker", "completion": completion}
    tasks = [{"id": f"job-{number}", "schedule": {"after": "0s"}, "callback": callback} for number in range(JOBS)]
    call(trial.apis[0], "/v1/tasks:batch", json.dumps(tasks))
    until(lambda: len(running_jobs(trial)) == JOBS, 2)
    time.sleep(WARM_UP_SECS)

    before = log_bytes(trial)
    time.sleep(MEASURED_SECS)
    figures = {"log bytes": log_bytes(trial) - before, "peak MB": trial.memory_mb("VmHWM")}
    figures["jobs with output"] = sum(job["output"] is not None for job in running_jobs(trial))

    worker.terminate()
    worker.wait()
    trial.kill()
    for folder in ("data", "jobs.state"):
        shutil.rmtree(trial.folder / folder)
    return figures


def job_output(trial: Trial) -> Figures:
    """200 jobs that print constantly, beside 200 silent ones: a node's extra memory, and the growth of its log."""
    silent = measure(trial, SILENT)
    printing = measure(trial, PRINTING)
    if printing["jobs with output"] != JOBS:
        raise SystemExit(f"only {printing['jobs with output']} of {JOBS} jobs show output")

    return {
        "extra MB": printing["peak MB"] - silent["peak MB"],
        "silent log bytes": silent["log bytes"],
        "log growth ratio": printing["log bytes"] / silent["log bytes"],
    }


CASES = [job_output]
