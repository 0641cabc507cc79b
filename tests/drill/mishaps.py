"""Plays ordinary mishaps against the setup of the guides, and checks the README's promise for each.

Usage: mishaps.py BINARY quick|all|NUMBER...

`quick` plays the short ones on the test clock. `all` takes about twenty minutes, and needs root for a small disk.
A mishap passes if a person hears of it in time, all work is then done once, and the health report is green again.
"""

import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import cluster_mishaps as cluster
import work_mishaps as work
from machines import DrillError, require
from scenes import Installed, OnTestClock, Scene, ThreeNodes


class Mishap(NamedTuple):
    setting: type[Scene]
    play: Callable[[Any], None]


MISHAPS = {
    1: Mishap(OnTestClock, work.ledger_fails),
    2: Mishap(OnTestClock, work.shop_is_down),
    3: Mishap(OnTestClock, work.sale_is_refused),
    4: Mishap(cluster.TrustingTestAuthority, cluster.receivers_certificate_expires),
    5: Mishap(OnTestClock, work.shop_refuses_for_a_weekend),
    6: Mishap(OnTestClock, work.proxy_shows_a_login_page),
    7: Mishap(OnTestClock, work.endpoint_has_moved),
    8: Mishap(OnTestClock, work.clearing_outlasts_its_timeout),
    9: Mishap(OnTestClock, work.workers_are_gone_and_one_dies),
    10: Mishap(OnTestClock, work.job_hangs),
    11: Mishap(OnTestClock, work.pause_is_forgotten),
    12: Mishap(OnTestClock, work.paused_flow_is_forgotten),
    13: Mishap(OnTestClock, work.typo_makes_the_clearing_monthly),
    14: Mishap(OnTestClock, work.deploy_deletes_the_clearing),
    15: Mishap(OnTestClock, work.calendar_and_schedule_end),
    16: Mishap(OnTestClock, work.quota_is_reached),
    17: Mishap(ThreeNodes, cluster.node_is_dead),
    18: Mishap(ThreeNodes, cluster.majority_is_lost),
    19: Mishap(Installed, cluster.cluster_is_down),
    20: Mishap(cluster.SmallDisk, cluster.disk_fills),
    21: Mishap(Installed, cluster.own_certificate_expires),
    22: Mishap(Installed, cluster.follower_is_dead),
    23: Mishap(Installed, cluster.token_expires),
    24: Mishap(Installed, cluster.chat_is_revoked),
    25: Mishap(Installed, cluster.restore_is_not_resumed),
    # These count the messages of a long time.
    26: Mishap(OnTestClock, work.calm_month),
    27: Mishap(ThreeNodes, cluster.rolling_restarts),
    28: Mishap(OnTestClock, work.three_day_outage),
}


def require_recovery(scene: Scene) -> None:
    scene.within(2, scene.require_work_done)
    scene.within(16, lambda: scene.xcron("check --strict --details"))

    def require_no_open_incident() -> None:
        reports = [message for message in scene.chat.messages if "majority" not in message.splitlines()[0]]
        require(not reports or "No incident is open" in reports[-1], "there is no all-clear")

    scene.within(8, require_no_open_incident)
    scene.require_work_done()


def play(binary: Path, number: int) -> bool:
    mishap = MISHAPS[number]
    title = f"{number} {mishap.play.__name__}"
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="xcron-mishap-")))
        messages: list[str] = []
        try:
            scene = mishap.setting(binary, folder, cleanup)
            messages = scene.chat.messages
            mishap.play(scene)
            require_recovery(scene)
        except DrillError as error:
            print(f"FAILED {title}: {error}", *messages[-3:], sep="\n--- ", flush=True)
            return False

    print(f"ok {title}: {len(messages)} messages", flush=True)
    return True


def main() -> int:
    binary, selection = Path(sys.argv[1]).resolve(), sys.argv[2:]
    on_test_clock = [number for number, mishap in MISHAPS.items() if mishap.setting is OnTestClock]
    if selection == ["quick"]:
        numbers = [number for number in on_test_clock if number <= 25]
    elif selection == ["all"]:
        numbers = list(MISHAPS)
    else:
        numbers = [int(word) for word in selection]

    # Mishaps in real time mostly wait, so they all run at once.
    with ThreadPoolExecutor(4) as working, ThreadPoolExecutor(len(MISHAPS)) as waiting:
        plays = [(working if number in on_test_clock else waiting).submit(play, binary, number) for number in numbers]
    passed = sum(future.result() for future in plays)
    print(f"{passed} of {len(numbers)} passed")
    return int(passed < len(numbers))


if __name__ == "__main__":
    sys.exit(main() if len(sys.argv) > 2 else __doc__)
