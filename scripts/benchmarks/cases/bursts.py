"""Large bursts to a fast receiver."""

import re
import time
from datetime import UTC, datetime

from benchmarks.trial import Figures, Trial


def burst(trial: Trial, flags: str = "", size: str = "-n 200000 --delay 8") -> Figures:
    """Sends 200,000 runs that are due at one instant, from one node."""
    trial.found(1, flags)
    report = trial.bench(f"{size} --batch 1000 -c 8 --wait 200")
    rate = report["callbacks"]["drained_per_s"]
    return {"runs/s": rate, "of the probe": rate / report["probes"]["mean"]["sink_posts_per_s"], "peak MB": trial.memory_mb("VmHWM")}


def budget(trial: Trial) -> Figures:
    """Sends a burst of a million runs with a memory budget of 512 MiB."""
    return burst(trial, f"--memory-bytes {512 << 20}", "-n 1000000 --delay 40")


def secure(trial: Trial) -> Figures:
    """Sends a signed burst of 200,000 runs from three nodes over HTTPS. Needs nginx and h2load."""
    url = trial.receiver()
    trial.found(3)
    due = int(time.time()) + 15
    trial.fill(range(200_000), f'"schedule":{{"at":"{datetime.fromtimestamp(due, UTC).isoformat()}"}},"callback":{{"url":"{url}","sign_with":"shop"')
    time.sleep(due - time.time())
    rate = 200_000 / (trial.last_arrival(200_000) - due)
    # After a burst, the nodes catch up on postponed work, which would slow the probe down.
    trial.kill()
    probe = float(re.findall(r"([\d.]+) req/s", trial.run(f"h2load --h1 -n 60000 -c 64 -d secret {url}"))[0])
    return {"runs/s": rate, "of the probe": rate / probe}


CASES = [burst, budget, secure]
