"""A shop moves to a new host while its old one is down."""

import asyncio
import json
import random
import socket
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from benchmarks.node import start_receiver
from benchmarks.trial import Figures, Trial, call, timed, until

# For every so many timers, one more is already being retried when the move begins, and one is paid during the move.
SHARE = 10
PAYMENTS_PER_BATCH = 100
# The outage's age when the move begins. Nobody reacts sooner, and earlier retries come so quickly that they would dominate the time.
OUTAGE_SECS = 75
# For each order that the new host has released, the `webhook-id` of each request.
Releases = dict[str, list[str]]


def dead_host(trial: Trial) -> str:
    """Reserves a port that refuses connections."""
    reserved = trial.enter_context(socket.socket())
    reserved.bind(("127.0.0.1", 0))
    return f"http://127.0.0.1:{reserved.getsockname()[1]}"


def create_orders(trial: Trial, numbers: range, after_secs: int, host: str) -> float:
    """Returns the seconds of the first pass. A busy machine may refuse some orders, whose repetition is not timed."""
    start = f'"retry":"persistent","schedule":{{"after":"{after_secs}s"}},"callback":{{"url":"{host}/release"'
    figures = trial.fill(numbers, start)
    if figures["refused"]:
        print(f"{figures['refused']} creates were refused, so this round's ratios are unreliable")
        until(lambda: not trial.fill(numbers, start)["refused"], 1, tries=5, what="all orders are created")
    return len(numbers) / figures["creates/s"]


def pay(api: str, orders: list[str]) -> dict[str, str]:
    """Deletes the orders' timers, and returns the `fired` of each."""
    fired: dict[str, str] = {}
    deadline = time.monotonic() + 300
    while orders:
        if time.monotonic() > deadline:
            raise SystemExit(f"{len(orders)} orders could not be paid")

        batch = orders[:PAYMENTS_PER_BATCH]
        response = json.loads(call(api, "/v1/tasks:batch", json.dumps([{"delete": order} for order in batch])))
        fired |= {result["id"]: result["fired"] for result in response["results"] if "fired" in result}
        orders = orders[PAYMENTS_PER_BATCH:] + [order for order in batch if order not in fired]
    return fired


def kill_leader_during_move(trial: Trial) -> int:
    """Kills a node, which leads a third of the groups, once the move has begun. Returns how many timers had moved."""
    for _ in range(6_000):
        for operation in json.loads(call(trial.apis[0], "/v1/operations"))["operations"]:
            if operation["status"] == "running" and operation["done"]:
                trial.nodes.pop().kill()
                return int(operation["done"])
        time.sleep(0.01)
    raise SystemExit("the move was never seen running: raise --count")


def is_nothing_pending(trial: Trial) -> bool:
    return not trial.xcron("task list --status pending -o id").strip()


def run_trial(trial: Trial, new: str, releases: Releases) -> Figures:
    count: int = trial.arguments.count
    overdue = range(count, count + count // SHARE)
    first, old = dead_host(trial), dead_host(trial)
    trial.found(3)

    # The same timers are created and moved without any fault first, to compare like with like.
    cpu_at_start = trial.cpu_secs()
    create_secs = create_orders(trial, range(count), OUTAGE_SECS + 60 * trial.arguments.slowdown, first)
    cpu_after_create = trial.cpu_secs()
    calm_secs = timed(trial.xcron, f"task move {first} {old} --yes")
    cpu_ratio = (trial.cpu_secs() - cpu_after_create) / (cpu_after_create - cpu_at_start)

    create_orders(trial, overdue, 0, old)
    until(lambda: b'"health":"retrying"' in call(trial.apis[0], f"/v1/tasks/order-{overdue[-1]}"))
    orders = [f"order-{number}" for number in range(overdue.stop)]
    time.sleep(OUTAGE_SECS)

    with ThreadPoolExecutor() as pool:
        killing = pool.submit(kill_leader_during_move, trial)
        moving = pool.submit(timed, trial.xcron, f"task move {old} {new} --yes")
        until(lambda: len(json.loads(call(trial.apis[0], "/v1/operations"))["operations"]) == 2, 0.01)
        paid = pay(trial.apis[1], random.Random(1).sample(orders, count // SHARE))
        move_secs = moving.result()

    unpaid = set(orders) - paid.keys()
    waiting = unpaid.intersection(orders[count:])
    resume_secs = timed(until, lambda: all(order in releases for order in waiting))
    until(lambda: all(order in releases for order in unpaid), 1, tries=600, what="every unpaid order is released")
    until(lambda: is_nothing_pending(trial), 1, tries=60, what="no timer is left")

    if twice := [order for order, ids in releases.items() if len(set(ids)) > 1]:
        raise SystemExit(f"{len(twice)} orders were released under two ids, such as {twice[0]}")
    if returned := [order for order, fired in paid.items() if fired == "no" and order in releases]:
        raise SystemExit(f"{len(returned)} deleted timers have run, such as {returned[0]}")

    return {
        "create s": create_secs,
        "calm move s": calm_secs,
        "calm move / create": calm_secs / create_secs,
        "calm move / create, in CPU": cpu_ratio,
        "move with faults s": move_secs,
        "move with faults / create, per timer": (move_secs / len(orders)) / (create_secs / count),
        "moved before the kill": killing.result(),
        "waiting runs done after s": resume_secs,
        "paid": len(paid),
        "unpaid and released": len(unpaid),
        "requests repeated under one id": sum(len(ids) - 1 for ids in releases.values()),
    }


def move(trial: Trial) -> Figures:
    """Moves --count timers away from a dead host, while orders are paid and a leader is killed."""
    releases: Releases = defaultdict(list)

    async def beside_new_host() -> Figures:
        new = await start_receiver(200, lambda headers, _: releases[headers["xcron-task-id"]].append(headers["webhook-id"]))
        return await asyncio.to_thread(run_trial, trial, new, releases)

    return asyncio.run(beside_new_host())


CASES = [move]
