"""The database is alive, but makes a callback's statement wait beyond its deadline."""

from pathlib import Path

from support import eventually

from orders import callback_body
from world import World


def test_a_deadline_ends_the_statement_in_the_server(tmp_path: Path, name: str) -> None:
    with World() as world:
        # A call of `reconcile` would wait for the table too.
        world.open_one_process(tmp_path, RECONCILE_SECS="600").start_apps()
        body = callback_body(world, name)

        with world.sql.locking("xcron_timers"):
            assert world.call_timers(**body).is_error
            eventually(lambda: not world.sql.waiting_statements())

        eventually(lambda: world.call_timers(**body).is_success)
        assert world.sql.effects(name) == ["placed", "released"]
