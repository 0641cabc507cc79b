"""Plays ordinary mishaps against the setup of the guides, and checks the README's promise for each.

Usage: mishaps.py BINARY quick|all|NUMBER...

`quick` plays the short ones on the test clock. `all` takes about forty minutes, and needs root for a small disk and DNS.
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
import outage_mishaps as outage
import work_mishaps as work
from machines import DrillError, require
from scenes import FiveNodes, Installed, OnTestClock, Scene, ThreeNodes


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
    26: Mishap(OnTestClock, outage.clearing_moves_during_an_outage),
    27: Mishap(OnTestClock, outage.shop_is_slower_than_the_timeout),
    28: Mishap(OnTestClock, outage.one_of_two_backends_fails),
    29: Mishap(OnTestClock, outage.outage_beside_a_stuck_order),
    30: Mishap(OnTestClock, outage.shop_returns_under_a_new_url),
    31: Mishap(cluster.OwnNameServer, cluster.shop_leaves_dns),
    32: Mishap(ThreeNodes, cluster.nodes_restart_during_an_incident),
    33: Mishap(Installed, cluster.restore_during_an_outage),
    34: Mishap(FiveNodes, cluster.two_of_five_nodes_die),
    35: Mishap(ThreeNodes, cluster.clock_is_ahead),
    36: Mishap(OnTestClock, outage.chat_fails_as_the_outage_begins),
    37: Mishap(OnTestClock, outage.pollers_receiver_is_down_for_a_day),
    38: Mishap(OnTestClock, outage.frequent_jobs_meet_deploys),
    39: Mishap(OnTestClock, outage.workers_are_redeployed),
    40: Mishap(OnTestClock, outage.teams_lack_a_working_rule),
    41: Mishap(OnTestClock, outage.maintenance_page_asks_for_an_hour),
    42: Mishap(OnTestClock, outage.deploy_returns_410),
    43: Mishap(OnTestClock, outage.shop_is_down_for_four_days),
    44: Mishap(OnTestClock, outage.flow_is_paused_during_an_outage),
    45: Mishap(OnTestClock, outage.chat_moves_to_another_room),
    46: Mishap(Installed, cluster.shop_hangs_with_a_backlog),
    47: Mishap(OnTestClock, outage.last_clearing_of_the_month_fails),
    48: Mishap(ThreeNodes, cluster.node_keeps_crashing),
    49: Mishap(cluster.OwnNameServer, cluster.shop_moves_to_a_blocked_subnet),
    50: Mishap(OnTestClock, outage.three_outages_in_a_day),
    # These count the messages of a long time.
    51: Mishap(OnTestClock, work.calm_month),
    52: Mishap(ThreeNodes, cluster.rolling_restarts),
    53: Mishap(OnTestClock, work.three_day_outage),
    54: Mishap(OnTestClock, work.shop_flaps_for_a_day),
}
QUICK = [1, 2, 3, *range(5, 17), 29, 40, 42, 50]


def require_recovery(scene: Scene) -> None:
    scene.within(2, scene.require_work_done)
    scene.within(16, lambda: scene.xcron("check --strict --details"))

    def require_no_open_incident() -> None:
        reports = [
            message
            for message in scene.chat.messages
            if "majority" not in message.splitlines()[0]
        ]
        require(
            not reports or "No incident is open" in reports[-1], "there is no all-clear"
        )

    scene.within(15, require_no_open_incident)
    scene.require_work_done()


def play(binary: Path, number: int) -> bool:
    mishap = MISHAPS[number]
    title = f"{number} {mishap.play.__name__}"
    with ExitStack() as cleanup:
        folder = Path(
            cleanup.enter_context(tempfile.TemporaryDirectory(prefix="xcron-mishap-"))
        )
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
    on_test_clock = [
        number for number, mishap in MISHAPS.items() if mishap.setting is OnTestClock
    ]
    if selection == ["quick"]:
        numbers = QUICK
    elif selection == ["all"]:
        numbers = list(MISHAPS)
    else:
        numbers = [int(word) for word in selection]

    # Mishaps in real time mostly wait, so they all run at once.
    with ThreadPoolExecutor(4) as working, ThreadPoolExecutor(len(MISHAPS)) as waiting:
        plays = [
            (working if number in on_test_clock else waiting).submit(
                play, binary, number
            )
            for number in numbers
        ]
    passed = sum(future.result() for future in plays)
    print(f"{passed} of {len(numbers)} passed")
    return int(passed < len(numbers))


if __name__ == "__main__":
    sys.exit(main() if len(sys.argv) > 2 else __doc__)
