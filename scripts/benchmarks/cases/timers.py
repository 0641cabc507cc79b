"""Transactional timers on default settings, in a TypeScript or Go shop on PostgreSQL behind nginx.

A timer's lateness runs from its due time to its handler's first statement. `busy` and `failed` count callbacks.
"""

import math
import statistics
import time
from collections.abc import Callable

from benchmarks.cases.sdks import go_client, typescript_client
from benchmarks.orders import Orders
from benchmarks.shop import HOUR_SECS, Shop
from benchmarks.trial import Figures, Trial, shown

# The settings among which the drain looks for the best one, for xcron and for its peers.
CONCURRENCIES = [8, 16, 32]


def scaled(trial: Trial, size: int) -> int:
    return math.ceil(size * int(trial.arguments.percent) / 100)


def prefixed(prefix: str, figures: Figures) -> Figures:
    return {f"{prefix} {name}": value for name, value in figures.items()}


def spread(name: str, seconds: list[float]) -> Figures:
    """Returns the median and the 99th percentile, which is the maximum of fewer than 100 values."""
    p99 = sorted(seconds)[math.ceil(len(seconds) * 0.99) - 1]
    return {f"{name} p50 ms": statistics.median(seconds) * 1e3, f"{name} p99 ms": p99 * 1e3}


def sleep_until(instant: float) -> None:
    time.sleep(max(0, instant - time.time()))


def drain_rate(orders: Orders, work_ms: int) -> float:
    lateness = orders.lateness("backlog")
    return len(lateness) / (max(lateness) + work_ms / 1e3)


def place_prices(shop: Shop, start: float, over_secs: float) -> None:
    """Schedules ten prices. The odd step keeps them from coming due just as handlers end."""
    for number in range(1, 11):
        shop.place("price", start + number * 0.093 * over_secs)


def drain(trial: Trial, client: str, count: int, work_ms: int, instances: int = 1, concurrency: int | None = None) -> Figures:
    with Shop(trial) as shop:
        shop.open(client, instances, pool_size=concurrency + 2 if concurrency else 10, concurrency=concurrency)
        shop.store_backlog(count, work_ms)
        return {"timers/s": drain_rate(shop.orders, work_ms)} | shop.responses()


def drain_peer(trial: Trial, client: str, count: int, workers: int, completion: str) -> float:
    with Trial(trial.program, trial.arguments) as own:
        orders = Orders(own)
        orders.add_backlog(count)
        own.run(f"env DATABASE_URL={orders.url} {client} {workers} {completion}", False)
        return drain_rate(orders, 0)


def checkouts_beside_backlog(shop: Shop, count: int, work_ms: int, prices_over_secs: int = 0) -> Figures:
    """Compares 25 checkouts a second in an idle shop with the same load during a backlog."""
    per_second = 25 / shop.arguments.slowdown
    with shop.customers(per_second):
        # This load opens the connections, and warms the code up.
        time.sleep(2)
    with shop.customers(per_second) as idle:
        time.sleep(scaled(shop, 12))

    due = shop.store_backlog(count, work_ms)
    if prices_over_secs:
        place_prices(shop, due, prices_over_secs)
    sleep_until(due)
    with shop.customers(per_second) as loaded:
        rate = drain_rate(shop.orders, work_ms)

    figures = {"timers/s": rate, "refused": len(loaded.errors)}
    figures |= spread("idle checkout", idle.latencies) | spread("checkout", loaded.latencies)
    figures["p99 ratio"] = figures["checkout p99 ms"] / figures["idle checkout p99 ms"]
    return figures | shop.responses()


def timers_steady(trial: Trial) -> Figures:
    """Places 200 orders a second in 20 instances for 30 s. Each is released 3 s later, by a handler of 20 ms."""
    slowdown = trial.arguments.slowdown
    with Shop(trial) as shop:
        shop.open_typescript(instances=20)
        for _ in range(100):
            shop.place("warm-up", time.time() + HOUR_SECS)

        with shop.customers(200 / slowdown, after_secs=3, work_ms=20 * slowdown) as checkouts:
            time.sleep(scaled(trial, 30))
        lateness = shop.orders.lateness("checkout")

        (secs,) = shop.orders.sql("SELECT extract(epoch FROM max(ran_at) - min(due_at)) FROM orders WHERE kind = 'checkout'")
        figures = {"timers/s": len(lateness) / float(secs), "refused": len(checkouts.errors)}
        return figures | spread("late", lateness) | spread("checkout", checkouts.latencies) | shop.responses()


def timers_scale(trial: Trial) -> Figures:
    """Drains 225 timers per instance with handlers of 200 ms, in one instance and in ten."""
    work_ms = 200 * trial.arguments.slowdown
    client = typescript_client(trial.program, "timers.mjs")
    one = drain(trial, client, scaled(trial, 225), work_ms)
    ten = drain(trial, client, scaled(trial, 2_250), work_ms, instances=10)
    return prefixed("one", one) | prefixed("ten", ten) | {"gain": ten["timers/s"] / one["timers/s"]}


def timers_price(trial: Trial) -> Figures:
    """Runs ten prices behind 90 releases of one second, in one instance."""
    with Shop(trial) as shop:
        shop.open_typescript()
        due = shop.store_backlog(scaled(trial, 90), work_ms=1_000)
        place_prices(shop, due, scaled(trial, 5))
        return spread("price late", shop.orders.lateness("price")) | shop.responses()


def timers_hung(trial: Trial) -> Figures:
    """Runs ten prices while three releases hang in the only instance."""
    with Shop(trial) as shop:
        shop.open_typescript()
        due = shop.store_backlog(3, work_ms=HOUR_SECS * 1_000)
        place_prices(shop, due + 1, 3)
        sleep_until(due + 7)

        hung = shop.orders.sql("SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction' AND query LIKE 'UPDATE orders%'")
        figures: Figures = {"hung": len(hung), "blocked prices": shop.orders.unfinished("price")}
        if not figures["blocked prices"]:
            figures |= spread("price late", shop.orders.lateness("price"))
        return figures | shop.responses()


def timers_pool(trial: Trial) -> Figures:
    """Measures checkouts while 10,000 timers of 5 ms come due in one instance with five connections."""
    with Shop(trial) as shop:
        shop.open_typescript(pool_size=5)
        return checkouts_beside_backlog(shop, scaled(trial, 10_000), work_ms=5)


def drain_beside_peer(trial: Trial, client: str, peer: str, peer_client: str) -> Figures:
    count = scaled(trial, 20_000)
    figures = drain(trial, client, count, work_ms=0)

    peer_rates = {f"{peer}-{workers} jobs/s": drain_peer(trial, peer_client, count, workers, "each") for workers in CONCURRENCIES}
    return figures | peer_rates | {f"default/{peer}": figures["timers/s"] / max(peer_rates.values())}


def drain_with_limits(trial: Trial, client: str, peer: str, peer_client: str) -> Figures:
    count = scaled(trial, 20_000)
    figures = drain(trial, client, count, work_ms=0)

    rates = []
    peer_rates = []
    for limit in CONCURRENCIES:
        limited = drain(trial, client, count, work_ms=0, concurrency=limit)
        figures |= prefixed(f"limit-{limit}", limited)
        rates.append(limited["timers/s"])
        peer_rates.append(drain_peer(trial, peer_client, count, limit, "batch"))

    return figures | {"default/best limit": figures["timers/s"] / max(rates), f"at-least-once {peer} jobs/s": max(peer_rates)}


def for_each_sdk(trial: Trial, measure: Callable[[Trial, str, str, str], Figures]) -> Figures:
    figures: Figures = {}
    if trial.arguments.sdk in (None, "typescript"):
        client = typescript_client(trial.program, "timers.mjs")
        figures |= measure(trial, client, "pg-boss", typescript_client(trial.program, "boss.mjs"))
    if trial.arguments.sdk in (None, "go"):
        figures |= prefixed("Go", measure(trial, go_client("shop"), "River", go_client("river")))
    return figures


def timers_drain(trial: Trial) -> Figures:
    """Drains 20,000 timers of one update in one instance, beside pg-boss or River with the same guarantee."""
    return for_each_sdk(trial, drain_beside_peer)


def timers_limits(trial: Trial) -> Figures:
    """Like `timers-drain`, beside explicit limits, and beside peers that complete jobs outside the transaction."""
    return for_each_sdk(trial, drain_with_limits)


def timers_sync(trial: Trial) -> Figures:
    """Measures prices and checkouts behind 300 releases of 200 ms, in four sync workers of gunicorn."""
    with Shop(trial) as shop:
        shop.open_gunicorn(workers=4)
        figures = checkouts_beside_backlog(shop, scaled(trial, 300), work_ms=200, prices_over_secs=scaled(trial, 14))
        return figures | spread("price late", shop.orders.lateness("price"))


ROWS = [timers_steady, timers_scale, timers_price, timers_hung, timers_pool, timers_drain, timers_limits, timers_sync]


def timers(trial: Trial) -> Figures:
    """Runs every `timers-` case. They need PostgreSQL, nginx, npm, Go and the tools of scripts/sdk-python.sh."""
    figures: Figures = {}
    for row in ROWS:
        name = row.__name__.removeprefix("timers_")
        own = row(trial)
        print(f"  {name}: {shown(own)}", flush=True)
        figures |= prefixed(name, own)
    return figures


CASES = [timers, *ROWS]
