"""Mishaps of receivers and tasks, on the test clock. Each one requires a message by its deadline, and then repairs the cause."""

from datetime import timedelta

from machines import DrillError, eventually, require
from outside import DONE, Reply
from scenes import HOUR, MINUTE, RETRY_ALL, RUN, OnTestClock

ACCEPTED = Reply(202)
# As the clearing guide recommends.
JOB_FLAGS = "--job-timeout 2h --job-heartbeat 1m --overdue-after 15m"


def ledger_fails(scene: OnTestClock) -> None:
    scene.advance_to("03-02 00:30")
    scene.ledger.reply = Reply(500, "ledger is locked")
    scene.advance_to("03-02 01:16")
    scene.hears("xcron: clearing is overdue", "ledger is locked")

    scene.advance_to("03-02 09:00")
    scene.ledger.repair()


def shop_is_down(scene: OnTestClock) -> None:
    scene.shop.stop()
    scene.place_orders(3)
    scene.advance(46 * MINUTE)
    scene.hears("3 overdue")

    for _ in range(13):
        scene.place_orders(1)
        scene.advance(15 * MINUTE)
    require(len(scene.chat.messages) <= 4, "the chat was flooded")
    scene.shop.repair()
    scene.advance(15 * MINUTE)


def sale_is_refused(scene: OnTestClock) -> None:
    for _ in range(200):
        scene.change_price("--after 1h")
    scene.shop.reply = Reply(503)
    scene.advance(HOUR + MINUTE)
    scene.hears("200 overdue")

    scene.shop.repair()
    scene.type_command(RETRY_ALL)
    scene.within(0, scene.require_work_done)


def shop_refuses_for_a_weekend(scene: OnTestClock) -> None:
    scene.advance_to("03-05 18:00")
    scene.shop.reply = Reply(401, "bad signature")
    scene.place_orders(3)
    scene.advance(46 * MINUTE)
    scene.hears("bad signature", "retry all of it now")

    for _ in range(5):
        scene.place_orders(2)
        scene.advance(12 * HOUR)
    scene.shop.repair()
    scene.type_command(RETRY_ALL)


def proxy_shows_a_login_page(scene: OnTestClock) -> None:
    """The ledger has no SDK, so its task has the flag from the guide for such receivers."""
    scene.xcron("task update clearing --success-if /ok=true")
    scene.ledger.reply = Reply(
        200, "<html>Please sign in</html>", {"content-type": "text/html"}
    )
    scene.advance_to("03-02 01:16")
    scene.hears("clearing", "Please sign in")

    scene.ledger.repair()


def endpoint_has_moved(scene: OnTestClock) -> None:
    moved = f"{scene.ledger.origin}/v2/clear"
    scene.ledger.reply = Reply(301, headers={"location": moved})
    scene.advance_to("03-02 01:16")
    scene.hears("clearing", "/v2/clear")

    scene.ledger.repair()
    scene.xcron(f"task update clearing --to {moved}")
    scene.type_command(RUN)


def clearing_outlasts_its_timeout(scene: OnTestClock) -> None:
    scene.xcron("task update clearing --timeout 1s")
    scene.ledger.reply = Reply(DONE.status, DONE.body, delay_secs=2)
    scene.advance_to("03-02 01:16")
    scene.hears("clearing", "timeout")

    scene.xcron("task update clearing --timeout 30s")


def workers_are_gone_and_one_dies(scene: OnTestClock) -> None:
    scene.xcron(f"task update clearing {JOB_FLAGS} --reset job-rerun")
    scene.ledger.stop()
    scene.advance_to("03-02 01:16")
    scene.hears("clearing is overdue")
    scene.ledger.repair()
    scene.within(15, lambda: scene.message_with("all clear"))

    scene.ledger.reply = ACCEPTED
    scene.advance_to("03-03 01:16")
    scene.hears("clearing", "2027-03-02", "If the work is not done:")
    scene.ledger.repair()
    scene.type_command("If the work is not done:")


def job_hangs(scene: OnTestClock) -> None:
    scene.xcron(f"task update clearing {JOB_FLAGS}")
    scene.ledger.reply = ACCEPTED
    scene.advance_to("03-02 01:00")
    for _ in range(20):
        scene.report_job("running")
        scene.advance(timedelta(seconds=48))
    scene.hears("clearing is overdue")

    scene.report_job("succeeded")


def pause_is_forgotten(scene: OnTestClock) -> None:
    scene.advance_to("03-30 12:00")
    scene.xcron("task pause clearing")
    scene.advance_to("03-31 01:16")
    scene.hears("clearing is overdue", "task resume clearing")

    scene.advance_to("04-02 12:00")
    scene.xcron("task resume clearing")


def paused_flow_is_forgotten(scene: OnTestClock) -> None:
    scene.xcron(f"flow pause {scene.shop.origin}")
    scene.place_orders(2)
    scene.advance(46 * MINUTE)
    scene.hears("2 overdue", "flow resume")

    scene.type_command("Run:")


def typo_makes_the_clearing_monthly(scene: OnTestClock) -> None:
    scene.advance_to("03-03 12:00")
    scene.xcron("task update clearing --cron '0 1 1 * *'")
    for _ in range(3):
        scene.advance(5 * MINUTE + timedelta(seconds=1))
    scene.hears("clearing now runs only once in")

    scene.advance_to("03-05 12:00")
    scene.xcron("task update clearing --cron '0 1 * * *'")
    scene.advance_to("03-08 12:00")


def deploy_deletes_the_clearing(scene: OnTestClock) -> None:
    scene.advance_to("03-03 12:00")
    scene.xcron("task delete clearing")
    for _ in range(3):
        scene.advance(5 * MINUTE + timedelta(seconds=1))
    scene.hears("statement needs clearing")

    scene.advance_to("03-05 12:00")
    scene.xcron(scene.clearing_command("task create --id clearing"))
    scene.advance_to("03-08 12:00")


def calendar_and_schedule_end(scene: OnTestClock) -> None:
    scene.xcron("calendar set bank --valid-until 2027-03-03")
    for day in ("03-02", "03-03"):
        scene.advance_to(f"{day} 12:00")
    scene.hears("bank")
    scene.xcron(scene.clearing_command("calendar set"))

    scene.xcron("task update clearing --until 2027-03-11T00:00:00+08:00")
    scene.advance_to("03-11 01:16")
    scene.hears("clearing", "end_at")
    scene.xcron("task update clearing --until 2100-01-01T00:00:00Z")
    scene.type_command("Run:")
    scene.advance_to("03-12 12:00")


def quota_is_reached(scene: OnTestClock) -> None:
    def require_refusal() -> None:
        try:
            scene.place_orders(1)
        except DrillError as error:
            require("quota" in str(error), str(error))
        else:
            raise DrillError("the quota has no effect")

    scene.xcron("namespace set default --pending 2")
    eventually(require_refusal)
    for _ in range(15):
        scene.advance(MINUTE)
        require_refusal()
    scene.hears("quota_exceeded")

    scene.xcron("namespace set default --pending 1000")
    eventually(lambda: scene.place_orders(1))
    scene.advance(31 * MINUTE)


def calm_month(scene: OnTestClock) -> None:
    """Each day, a deploy rewrites the clearing, and takes the shop down for five minutes while orders expire."""
    for _ in range(31):
        scene.place_orders(2)
        scene.change_price("--after 20h")
        scene.advance(28 * MINUTE)

        scene.shop.stop()
        scene.xcron(f"task update clearing --label deployed={scene.now:%m-%d}")
        scene.advance(5 * MINUTE)
        scene.shop.repair()
        scene.advance(24 * HOUR - 33 * MINUTE)
    require(not scene.chat.messages, "a calm month has sent messages")


def three_day_outage(scene: OnTestClock) -> None:
    """All receivers are down: the clearing's, that of twelve daily jobs, and the shop with its orders and prices."""
    schedules = {
        f"daily-{hour:02}": f"--cron '0 {hour} * * *' --retry persistent"
        for hour in range(0, 24, 2)
    }
    jobs = scene.add_jobs(schedules)
    jobs.stop()
    scene.ledger.stop()
    scene.shop.stop()
    for step in range(3 * 48):
        scene.place_orders(1)
        if step % 48 == 0:
            scene.change_price("--after 20h")
        scene.advance(30 * MINUTE)
    scene.hears("clearing is overdue", *schedules)

    jobs.repair()
    scene.ledger.repair()
    scene.shop.repair()
    scene.within(
        2,
        lambda: require(
            len(jobs.done) == len(schedules), "a daily job has not caught up"
        ),
    )

    # A replaced run has failed, so its job has recovered only three hours later.
    scene.advance(3 * HOUR)
    scene.within(
        15,
        lambda: require(
            "all clear" in scene.chat.messages[-1], "there is no all-clear"
        ),
    )
    require(
        len(scene.chat.messages) <= 20,
        f"the chat was flooded with {len(scene.chat.messages)} messages",
    )


def shop_flaps_for_a_day(scene: OnTestClock) -> None:
    """The shop is down for the first half of every hour, while an order expires every five minutes."""
    scene.pass_time(30, orders_per_step=1)
    for hour in range(24):
        scene.shop.reply = Reply(502)
        scene.pass_time(30, orders_per_step=1)
        scene.shop.repair()
        scene.pass_time(30, orders_per_step=1)
        require(
            hour < 2 or "Unstable" in scene.chat.messages[-1],
            "the shop is not called unstable",
        )

    scene.pass_time(60)
    require(
        len(scene.chat.messages) <= 12,
        f"the chat was flooded with {len(scene.chat.messages)} messages",
    )
