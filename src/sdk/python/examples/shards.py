"""Gives each shard of a Flask application its own `Timers` and URL."""

import os

import xcron
from xcron.flask import callback


def serve_timers(app, client, receiver, engines, release) -> dict[str, xcron.Timers]:
    """`engines` has a SQLAlchemy engine for each shard's name."""
    timers = {}
    for shard, engine in engines.items():
        path = f"/xcron/timers/{shard}"
        timers[shard] = xcron.Timers(client, engine.begin, url=os.environ["APP_URL"] + path)
        timers[shard].handler("release")(release)
        app.post(path, endpoint=path)(callback(receiver)(timers[shard].receive))
    return timers
