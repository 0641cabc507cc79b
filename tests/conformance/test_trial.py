"""Many orders through every fault at once."""

import math
import os
import signal
import time

from support import PATIENCE

from customers import IS_GATE, Customers

ORDERS = int(os.environ.get("CONFORMANCE_ORDERS", "150"))
ORDERS_PER_STEP = math.ceil(ORDERS / 7)
FREEZE_SECS = 6


def test_each_order_is_paid_or_released_once(world, record):
    backup = world.folder / "backup"
    with Customers(world).shopping(max(4, ORDERS // 100)) as customers:
        customers.wait_for_orders(ORDERS_PER_STEP)
        world.cli("backup", "create", backup, "--api", world.nodes[0].url)
        for app in world.apps:
            app.kill()
            customers.wait_for_orders(ORDERS_PER_STEP)
            world.start_apps()
        for app in [] if IS_GATE else world.apps:
            app.signal(signal.SIGSTOP)
            time.sleep(FREEZE_SECS)
            app.signal(signal.SIGCONT)
        with world.outage():
            customers.wait_for_orders(ORDERS_PER_STEP)
        # A rolling deploy.
        for app in world.apps:
            world.start_apps()
            app.process.terminate()
            customers.wait_for_orders(ORDERS_PER_STEP)
            app.process.wait(PATIENCE)
        world.restore(backup)
        customers.wait_for_orders(ORDERS_PER_STEP)

    record(customers.check_orders())
