"""Outages that are partial, repeated or long, or that meet a second mishap. All are on the test clock."""

import itertools

from machines import eventually, require
from outside import DONE, Chat, Reply
from scenes import HOUR, MINUTE, RETRY_ALL, OnTestClock
from work_mishaps import ACCEPTED, JOB_FLAGS

# From placing an order until just after it is overdue.
UNTIL_OVERDUE = 46 * MINUTE


def orders_become_overdue(
    scene: OnTestClock, reply: Reply, count: int = 3, flags: str = ""
) -> None:
    scene.mark_as_read()
    scene.shop.reply = reply
    scene.place_orders(count, flags)
    scene.advance(UNTIL_OVERDUE)
    scene.hears(f"{count} overdue")


def clearing_moves_during_an_outage(scene: OnTestClock) -> None:
    scene.ledger.stop()
    scene.advance_to("03-02 01:16")
    scene.hears("clearing is overdue")

    scene.advance_to("03-02 02:00")
    scene.xcron("task update clearing --cron '30 1 * * *'")
    scene.pass_time(30)
    require(
        "clearing" in scene.chat.messages[-1].splitlines()[0],
        "the deploy has ended the incident",
    )
    scene.ledger.repair()


def shop_is_slower_than_the_timeout(scene: OnTestClock) -> None:
    """Timeouts take real time, so this one is a tenth of the default."""
    orders_become_overdue(
        scene, Reply(DONE.status, DONE.body, delay_secs=1.2), 2, "--timeout 1s"
    )
    scene.hears("timeout")

    for number in range(2):
        scene.xcron(f"task update order-{number} --timeout 30s")


def one_of_two_backends_fails(scene: OnTestClock) -> None:
    backends = itertools.cycle([Reply(502), DONE])
    scene.shop.exception = lambda _: next(backends)
    for _ in range(12):
        scene.place_orders(3)
        scene.advance(31 * MINUTE)
        scene.require_work_done()
    require(not scene.chat.messages, "work that was on time has sent messages")


def outage_beside_a_stuck_order(scene: OnTestClock) -> None:
    scene.shop.exception = lambda body: Reply(500) if body == '{"order":0}' else None
    scene.advance_to("03-01 22:00")
    orders_become_overdue(scene, DONE, 1)
    # The outage begins just after a reminder, so that no other reminder reports it by chance.
    for _ in range(4):
        scene.place_orders(1)
        scene.advance(HOUR)

    scene.mark_as_read()
    scene.shop.reply = Reply(500)
    scene.place_orders(3)
    scene.pass_time(60)
    scene.hears("4 overdue")

    scene.shop.exception = lambda _: None
    scene.shop.repair()
    scene.type_command(RETRY_ALL)


def shop_returns_under_a_new_url(scene: OnTestClock) -> None:
    scene.shop.stop()
    orders_become_overdue(scene, DONE, 30)

    scene.shop.address = scene.new_machine().host
    scene.shop.repair()
    for number in range(30):
        scene.xcron(f"task update order-{number} --to {scene.shop.origin}/release")


def chat_fails_as_the_outage_begins(scene: OnTestClock) -> None:
    for reply in (Reply(429), Reply(500), Reply(500, delay_secs=60)):
        scene.mark_as_read()
        scene.chat.reply = reply
        scene.shop.reply = Reply(500)
        scene.place_orders(2)
        for wait in (UNTIL_OVERDUE, 5 * MINUTE):
            scene.advance_until_a_send_fails(wait)

        scene.chat.reply = Chat.WORKING
        scene.pass_time(10)
        scene.hears("2 overdue")
        scene.shop.repair()
        scene.pass_time(20)
        scene.advance(4 * HOUR)


def pollers_receiver_is_down_for_a_day(scene: OnTestClock) -> None:
    schedules = {
        f"poll-{delay}": f"--fixed-delay {delay}" for delay in ("5s", "5m", "1h")
    }
    receiver = scene.add_jobs(schedules)
    receiver.stop()
    scene.pass_time(20)
    scene.hears("poll-5s")
    for _ in range(24):
        scene.advance(HOUR)
    scene.hears(*schedules)
    require(
        len(scene.chat.messages) <= 10,
        f"the chat was flooded with {len(scene.chat.messages)} messages",
    )

    receiver.repair()
    scene.require_jobs_run(receiver, len(schedules), minutes=61)
    scene.pass_time(60)


def frequent_jobs_meet_deploys(scene: OnTestClock) -> None:
    """Half hours stand in for the days between the deploys."""
    receiver = scene.add_jobs({"poller": "--fixed-delay 5s", "frequent": "--every 5m"})
    for _ in range(4):
        scene.advance(4 * MINUTE)
        receiver.stop()
        scene.advance(2 * MINUTE)
        receiver.repair()
        scene.advance(24 * MINUTE)
    scene.require_jobs_run(receiver, 2, minutes=5)
    require(not scene.chat.messages, "short deploys have sent messages")


def workers_are_redeployed(scene: OnTestClock) -> None:
    """The old worker reports that it has stopped the job, and the new ones come up five minutes later."""
    scene.xcron(f"task update clearing {JOB_FLAGS} --reset job-rerun")
    scene.ledger.reply = ACCEPTED
    scene.advance_to("03-02 01:00")
    scene.report_job("failed")
    scene.ledger.stop()
    scene.pass_time(5)
    scene.ledger.repair()
    scene.pass_time(10)
    scene.hears("clearing")

    scene.type_command("Run:")


def teams_lack_a_working_rule(scene: OnTestClock) -> None:
    chats = {team: Chat(scene.cleanup) for team in ("watched", "revoked")}
    chats["revoked"].reply = Reply(404, "no_service")
    for team, chat in chats.items():
        scene.xcron(
            f"channel set chat --kind slack --url {chat.origin}/hook --namespace {team}"
        )
        scene.xcron(f"alert set all --channel chat --namespace {team}")

    scene.shop.reply = Reply(500)
    for team in (*chats, "ruleless"):
        scene.place_orders(2, f"--namespace={team}")
    scene.advance(UNTIL_OVERDUE)
    eventually(
        lambda: require(
            scene.channel("revoked")["failing"], "the revoked chat was not tried"
        )
    )
    eventually(
        lambda: require(chats["watched"].messages, "the team with a rule has not heard")
    )
    scene.pass_time(15)
    for team in ("ruleless", "revoked"):
        scene.hears(f"in namespace {team} (http_500)", f"--namespace={team}")
    require(
        "namespace watched" not in "".join(scene.chat.messages),
        "the operator hears of a watched team",
    )
    require(
        "ruleless" not in "".join(chats["watched"].messages),
        "a team hears of its neighbour",
    )

    scene.shop.repair()
    chats["revoked"].reply = Chat.WORKING
    # No other request shows that the handler works, so the orders wait for the attempt that the chat has announced.
    scene.pass_time(5)


def maintenance_page_asks_for_an_hour(scene: OnTestClock) -> None:
    orders_become_overdue(scene, Reply(503, "maintenance", {"retry-after": "3600"}))
    scene.pass_time(5)

    scene.shop.repair()
    scene.type_command(RETRY_ALL)


def deploy_returns_410(scene: OnTestClock) -> None:
    receiver = scene.add_jobs({"sync": "--every 5m", "cleanup": "--every 10m"})
    receiver.reply = Reply(410)
    scene.pass_time(15)
    scene.hears("sync", "cleanup")

    # The schedules go on by themselves. Only the failed runs need a person.
    receiver.repair()
    scene.require_jobs_run(receiver, 2, minutes=11)
    scene.hears("To retry all of it now:")
    scene.type_command(RETRY_ALL)


def shop_is_down_for_four_days(scene: OnTestClock) -> None:
    """That is longer than persistent retries last."""
    orders_become_overdue(scene, Reply(502))
    for _ in range(16):
        scene.place_orders(1)
        scene.advance(6 * HOUR)
    scene.hears("failed", "To retry all of it now:")

    scene.shop.repair()
    scene.type_command(RETRY_ALL)


def flow_is_paused_during_an_outage(scene: OnTestClock) -> None:
    orders_become_overdue(scene, Reply(500))
    scene.xcron(f"flow pause {scene.shop.origin}")
    scene.place_orders(2)
    scene.advance(HOUR)
    scene.shop.repair()
    scene.pass_time(15)
    scene.hears("5 overdue", "flow resume")

    scene.xcron(f"flow resume {scene.shop.origin}")


def chat_moves_to_another_room(scene: OnTestClock) -> None:
    orders_become_overdue(scene, Reply(500))
    for _ in range(6):
        scene.advance(HOUR)

    scene.mark_as_read()
    scene.xcron(f"channel set chat --kind slack --url {scene.chat.origin}/another-room")
    scene.pass_time(15)
    scene.hears("3 overdue")
    scene.shop.repair()
    # After hours of failures, attempts are rare. The next order's success resumes the others.
    scene.place_orders(1)
    scene.pass_time(30)


def last_clearing_of_the_month_fails(scene: OnTestClock) -> None:
    scene.advance_to("03-31 12:00")
    scene.ledger.reply = Reply(500)
    scene.advance_to("04-01 01:16")
    scene.hears("clearing")
    for _ in range(8):
        scene.advance(4 * HOUR)
    scene.hears("statement")
    require(
        "statement failed" not in "".join(scene.chat.messages),
        "the waiting statement is called failed",
    )

    scene.ledger.repair()


def three_outages_in_a_day(scene: OnTestClock) -> None:
    for _ in range(2):
        orders_become_overdue(scene, Reply(502))
        scene.shop.repair()
        for _ in range(4):
            scene.advance(20 * MINUTE)

    orders_become_overdue(scene, Reply(502))
    for _ in range(5):
        scene.change_price("--after 2h")
    for _ in range(5):
        scene.advance(HOUR)
    scene.hears("8 overdue")
    scene.shop.repair()
    # No new run shows that the shop is back, so the work waits for a planned attempt.
    scene.advance(HOUR)
