#!/usr/bin/env python3
"""Upgrades three nodes whose keys are a PEM file, adds a fourth, and rotates the secret as doc/operate/security.md says.

Signed orders run all the time. Each must arrive with its encrypted header, and with a signature that the receiver accepts.
"""

import argparse
import base64
import hmac
import http.server
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts"))
from benchmarks.trial import Trial, call, until

BEGIN = "-----BEGIN TEST KEY-----\n"
FLAGS = "--groups 4 --header-key-file header-keys"
accepted_secrets: list[str] = []
placed: set[str] = set()
done: set[str] = set()
refused: list[str] = []


class Shop(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        message = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
        tags = (hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), message, "sha256") for secret in accepted_secrets)
        is_signed = any(f"v1,{base64.b64encode(tag).decode()}" in self.headers["webhook-signature"].split() for tag in tags)
        if is_signed and self.headers["authorization"] == "hidden":
            done.add(self.headers["xcron-task-id"])
        else:
            refused.append(self.headers["xcron-task-id"])
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def place_orders(trial: Trial, port: int, stop: threading.Event) -> None:
    callback = {"url": f"http://127.0.0.1:{port}/", "sign_with": "shop", "headers": {"authorization": "hidden"}}
    for number in range(6_000):
        order = {"id": f"order-{number}", "schedule": {"after": "5s"}, "callback": callback}
        # One node at a time is restarting.
        with suppress(OSError):
            call(trial.apis[number % 3], "/v1/tasks", json.dumps(order))
            placed.add(f"order-{number}")
        if stop.wait(0.2):
            return


def restart_all(trial: Trial) -> None:
    for index, node in enumerate(trial.nodes):
        node.terminate()
        assert node.wait(120) == 0
        trial.nodes[index] = trial.spawn(" ".join([trial.program, *node.args[1:]]))
        until(lambda: all(call(api, "/readyz") for api in trial.apis[: len(trial.nodes)]))
        until(lambda: not json.loads(call(trial.apis[0], "/v1/cluster"))["problems"])


def change_secret(trial: Trial, *keys: str) -> None:
    def has_reloaded() -> bool:
        nodes = json.loads(call(trial.apis[0], "/v1/cluster/settings"))["nodes"].values()
        return [[key["public"] for key in node["keys"]["secret_file"]] for node in nodes] == [[key == BEGIN for key in keys]] * 4

    (trial.folder / "secret").write_text("".join(keys))
    until(has_reloaded)


def upgrade_and_rotate(trial: Trial) -> None:
    trial.program = trial.arguments.program
    restart_all(trial)
    trial.start(4, FLAGS)
    assert call(trial.apis[0], "/v1/health").count(b"is public and must be rotated") == 2
    assert "is public and must be rotated" in (trial.folder / "log").read_text()
    until(lambda: call(trial.apis[3], "/readyz"))

    key = trial.xcron("key generate")
    change_secret(trial, BEGIN, key)
    change_secret(trial, key, BEGIN)
    new, old = trial.xcron("secret shop").split()
    assert accepted_secrets == [old]
    accepted_secrets[:] = [new]
    change_secret(trial, key)
    assert trial.xcron("secret shop").split() == [new]

    key = trial.xcron("key generate")
    for keys in BEGIN + key, key + BEGIN:
        (trial.folder / "header-keys").write_text(keys)
        restart_all(trial)
    until(lambda: trial.run(f"{trial.program} check"))


def start_with_public_keys(trial: Trial) -> None:
    """A new cluster refuses a PEM file, so the files are replaced once the cluster exists."""
    (trial.folder / "header-keys").write_text(trial.xcron("key generate"))
    trial.found(3, FLAGS)
    trial.kill()

    for name in "secret", "header-keys":
        (trial.folder / name).write_text(f"{BEGIN}{os.urandom(32).hex()}\n-----END TEST KEY-----\n")
    trial.start(3, FLAGS)
    trial.settle()


def main(trial: Trial) -> None:
    start_with_public_keys(trial)
    accepted_secrets.append(trial.xcron("secret shop").split()[0])
    shop, stop = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Shop), threading.Event()
    threading.Thread(target=shop.serve_forever, daemon=True).start()
    with ThreadPoolExecutor() as pool:
        orders = pool.submit(place_orders, trial, shop.server_port, stop)
        try:
            time.sleep(2)
            upgrade_and_rotate(trial)
        finally:
            stop.set()
        orders.result()
    until(lambda: refused or placed <= done)
    assert placed and not refused, refused
    print(f"OK: all {len(placed)} orders arrived with their header and a valid signature")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released_program", type=os.path.abspath)
    parser.add_argument("program", type=os.path.abspath)
    arguments = parser.parse_args()
    with Trial(arguments.released_program, arguments) as own:
        main(own)
