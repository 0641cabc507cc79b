"""The SQL store, which two instances share."""

import json
import time

from support import eventually, signed

from world import HTTP


def credit(world, instance, name, **order):
    headers, body = signed(json.dumps({"name": name, **order}).encode(), id=name, task=name, secret=world.secret)
    return HTTP.post(world.apps[instance].url + "/xcron/credit", headers=headers, content=body).status_code


def test_another_instance_knows_a_run_that_is_done(world, name):
    assert [credit(world, 0, name), credit(world, 1, name), world.sql.effects(name)] == [200, 200, ["credited"]]


def test_a_lease_lasts_as_long_as_its_process(world, name, gate, pool):
    pool.submit(credit, world, 0, name, gate=str(gate))
    eventually(lambda: world.events(name))
    time.sleep(4)
    assert credit(world, 1, name) == 409
    world.apps[0].kill()
    eventually(lambda: credit(world, 1, name) == 200)
    assert world.sql.effects(name) == ["credited"]


def test_a_process_that_has_lost_its_lease_commits_nothing(world, name, gate, pool):
    first = pool.submit(credit, world, 0, name, gate=str(gate))
    eventually(lambda: world.events(name))
    world.sql(f"DELETE FROM xcron_runs WHERE id IN ('{name}', 'lease:{name}')")
    assert credit(world, 1, name) == 200
    gate.touch()
    assert (first.result(), world.sql.effects(name)) == (500, ["credited"])


def test_what_has_expired_is_removed(world, name):
    world.sql("INSERT INTO xcron_runs VALUES ('expired', 'done', 0, 1)")
    credit(world, 0, name)
    eventually(lambda: not world.sql("SELECT 1 FROM xcron_runs WHERE id = 'expired'"))
    assert world.sql(f"SELECT holder FROM xcron_runs WHERE id = '{name}'") == [("done",)]
