"""Recovery from a long outage of the receiver."""

import os
import re
import time
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

from benchmarks.trial import Figures, Trial, call, free_address, until

ORDERS = 100_000
BROKEN_ORDERS = ORDERS // 20
CREATE_SECS = 60
HOUR_SECS = 3_600
# Each jump of the clocks multiplies the outage's age by this. Delays double, so no jump skips a retry.
JUMP_FACTOR = 1.25
SHOP = """daemon off; master_process off; pid pid; events { worker_connections 8192; } http {
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    map $status $is_success { 204 1; default 0; } map $status $is_failure { 204 0; default 1; }
    log_format own '$msec $http_xcron_task_id'; log_format tally '';
    access_log arrivals own buffer=1m flush=1s if=$is_success; access_log failures tally buffer=1m flush=1s if=$is_failure;
    server { listen ADDRESS backlog=4096; if (-f FOLDER/down) { return 502; } if ($args = broken) { return 500; } return 204; } }"""


def start_shop(trial: Trial) -> str:
    address = free_address()
    (trial.folder / "nginx.conf").write_text(SHOP.replace("ADDRESS", address).replace("FOLDER", str(trial.folder)))
    trial.spawn("nginx -p . -e stderr -c nginx.conf")
    return f"http://{address}/release"


def set_clocks(trial: Trial, ahead_secs: float) -> None:
    (trial.folder / "clock.new").write_text(f"+{ahead_secs:.0f}\n")
    (trial.folder / "clock.new").replace(trial.folder / "clock")


def start_cluster(trial: Trial, nodes: int) -> None:
    """Starts nodes whose wall clocks follow `set_clocks`."""
    library = next(Path("/usr/lib").glob("**/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        raise SystemExit("libfaketime is not installed")

    set_clocks(trial, 0)
    variables = {
        "LD_PRELOAD": str(library),
        "FAKETIME_TIMESTAMP_FILE": str(trial.folder / "clock"),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    with patch.dict(os.environ, variables):
        # A lone node has no peer that could confirm a jump.
        trial.start(nodes, "--clock-hold-secs 1" if nodes == 1 else "")
    trial.found(nodes)


def create_orders(trial: Trial, numbers: range, due: float, url: str) -> None:
    at = datetime.fromtimestamp(due, UTC).isoformat()
    figures = trial.fill(numbers, f'"schedule":{{"at":"{at}"}},"callback":{{"url":"{url}"')
    if figures["refused"] or time.time() > due:
        raise SystemExit("the orders were not created in time")


def has_caught_up(api: str) -> bool:
    call(api, "/readyz")
    behind = re.findall(r"\nxcron_fires_behind_seconds (\S+)", call(api, "/metrics").decode())
    return float(behind[0]) < 1


def wait_out_outage(trial: Trial, due: float, outage_secs: int, ahead_secs: float = 0) -> None:
    """Moves the clocks through the outage, and lets the nodes make every retry. Kills one node of three after an hour."""
    time.sleep(max(0, due + 60 - ahead_secs - time.time()))
    while (age := time.time() + ahead_secs - due) < outage_secs:
        if age > HOUR_SECS and len(trial.nodes) == 3:
            trial.nodes.pop().kill()

        ahead_secs += min(age * JUMP_FACTOR, outage_secs) - age
        set_clocks(trial, ahead_secs)
        time.sleep(5)
        until(lambda: all(map(has_caught_up, trial.apis[: len(trial.nodes)])), 0.5)


def recovery(trial: Trial) -> Figures:
    """Recovers 100,000 orders, of which 5% always fail, from a five-hour outage. Needs nginx and libfaketime.

    The nodes' clocks jump through most of the outage, which leaves out about 0.03 probes per order.
    """
    url = start_shop(trial)
    start_cluster(trial, 3)
    arrivals = trial.folder / "arrivals"
    failures = trial.folder / "failures"

    due = int(time.time()) + CREATE_SECS
    create_orders(trial, range(ORDERS, 2 * ORDERS), due, url)
    burst_secs = trial.last_arrival(ORDERS) - due
    arrivals.write_text("")

    (trial.folder / "down").touch()
    due = int(time.time()) + CREATE_SECS
    create_orders(trial, range(BROKEN_ORDERS), due, f"{url}?broken")
    create_orders(trial, range(BROKEN_ORDERS, ORDERS), due, url)
    wait_out_outage(trial, due, 5 * HOUR_SECS)

    # The log of failures has one byte for each request.
    outage_requests = failures.stat().st_size
    (trial.folder / "down").unlink()
    repaired = time.time()
    finished = trial.last_arrival(ORDERS - BROKEN_ORDERS)
    time.sleep(30)

    return {
        "requests per order": outage_requests / ORDERS,
        "first success s": float(arrivals.read_text().split(maxsplit=1)[0]) - repaired,
        "finished s": finished - repaired,
        "plain burst s": burst_secs,
        "later requests per broken order": (failures.stat().st_size - outage_requests) / BROKEN_ORDERS,
    }


def disk_bytes(trial: Trial) -> int:
    return int(trial.run("du -s --block-size=1 data").split()[0])


def day_outage(trial: Trial) -> Figures:
    """Takes `--count` default timers on one node through a day's outage. Needs nginx and libfaketime."""
    orders = trial.arguments.count
    url = start_shop(trial)
    start_cluster(trial, 1)
    (trial.folder / "down").touch()

    due = int(time.time()) + HOUR_SECS
    create_orders(trial, range(orders), due, url)
    figures = {"MB before": trial.memory_mb(), "disk bytes per order before": disk_bytes(trial) / orders}

    ahead_secs = due - time.time()
    set_clocks(trial, ahead_secs)
    wait_out_outage(trial, due, 24 * HOUR_SECS, ahead_secs)
    figures |= {
        "MB at the end of the outage": trial.memory_mb(),
        "disk bytes per order at the end": disk_bytes(trial) / orders,
        "requests per order": (trial.folder / "failures").stat().st_size / orders,
    }

    (trial.folder / "down").unlink()
    repaired = time.time()
    finished = trial.last_arrival(orders)
    return figures | {"finished s": finished - repaired, "peak MB": trial.memory_mb("VmHWM")}


CASES = [recovery, day_outage]
