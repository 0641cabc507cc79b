"""A proxy sends the application's reads to a replica that lags."""

from collections.abc import Callable
from pathlib import Path

from support import eventually

from customers import Customers
from database_proxies import Relay, split_reads
from databases import serve_replica
from orders import callback_body, found_nothing
from world import DATABASE, World


def test_orders_work_behind_a_proxy_that_splits_reads(tmp_path: Path, record: Callable[[str], None]) -> None:
    with World() as world:
        world.open_one_process(tmp_path, has_replica=True)
        replica = world.enter_context(serve_replica(DATABASE, world.sql))
        proxy = world.enter_context(split_reads(world.sql, replica))
        assert proxy(replica.port_query) == [(replica.port,)]

        relay = world.enter_context(Relay(proxy))
        world.apps[0].environment["DATABASE_URL"] = relay.front.url
        world.start_apps()

        with Customers(world).shopping(4) as customers:
            customers.wait_for_orders(40)
        record(customers.check_orders())
        assert customers.errors == []

        paid = callback_body(world, "paid")
        world.post("/pay", name="paid").raise_for_status()
        assert found_nothing(world.call_timers(**paid))

        world.reconcile()
        eventually(lambda: not list(world.client.list_tasks(id_prefix="timer-", status="pending")))
        assert relay.pinning == set()
