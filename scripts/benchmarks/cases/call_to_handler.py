"""Each SDK beside the best job queues of its language, from the application's call to the application's handler.

Each folder of ../clients/sale has a shop. Its `install.sh FOLDER` builds `FOLDER/shop`, and its file `peers` names each
queue with the server that it needs. A shop takes the arguments PEER JOB COUNT CALLERS:

- PEER is a queue, `xcron`, `xcron-batch`, or `bare`: the SDK's HTTP library without the SDK.
- The job `creates` prints creates per second. The job `sale` makes COUNT prices due at one instant, and prints handler
  calls per second from that instant. The job `serve` only handles callbacks, each in HANDLER_MS.
"""

import functools
import json
import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

from launcher import free_ports

from benchmarks.cases.sdks import CLIENTS, TOOLS
from benchmarks.node import one_shot
from benchmarks.trial import Figures, Trial, call, until

SHOPS = CLIENTS / "sale"
# The counts are scaled so that each measurement takes a second or two.
SCALES = {"python": 1, "typescript": 3, "go": 3, "java": 2, "rust": 3}
CREATES = {1: 1_000, 16: 2_500, 256: 6_000}
PRICES = 5_000
# The time to store a sale, by server. Some peers store only a few hundred jobs a second.
LEAD_SECS = {"xcron": 5, "redis": 20, "postgresql": 20}
PROXY = """daemon off; master_process off; pid pid; events { worker_connections 4096; } http {
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    log_format own '$msec $status $http_xcron_batch'; access_log responses own;
    upstream shop { SERVERS } server { listen 127.0.0.1:PORT; location / { proxy_pass http://shop; } } }"""


@functools.cache
def installed_shop(language: str) -> Path:
    folder = TOOLS / "bench/sale" / language
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run([SHOPS / language / "install.sh", folder], stdout=subprocess.DEVNULL, check=True)
    return folder / "shop"


def languages(trial: Trial) -> list[str]:
    return [trial.arguments.sdk] if trial.arguments.sdk else list(SCALES)


def start_node(trial: Trial, shop_port: int) -> dict[str, str]:
    trial.found(1)
    secret = trial.xcron(f"secret http://127.0.0.1:{shop_port}").strip()
    return {"XCRON_API": f"http://{trial.apis[0]}", "WEBHOOK_SECRET": secret}


def start_redis(trial: Trial, port: int) -> dict[str, str]:
    trial.spawn(f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always")
    until(lambda: "Ready to accept" in trial.log.read_text())
    return {"REDIS_PORT": str(port)}


def start_postgresql(trial: Trial, port: int) -> dict[str, str]:
    # PostgreSQL refuses to run as root.
    user = "setpriv --reuid nobody --regid nogroup --clear-groups" if os.geteuid() == 0 else ""
    if user:
        shutil.chown(trial.folder, "nobody")
    trial.run(f"{user} initdb --no-sync --auth trust --username postgres postgresql", False)
    server = trial.spawn(f"{user} postgres -D postgresql -h 127.0.0.1 -p {port} -k . -N 300")
    trial.callback(server.stop)
    until(lambda: "ready to accept" in trial.log.read_text())
    return {"POSTGRES_PORT": str(port)}


def rate(trial: Trial, language: str, peer: str, server: str, arguments: tuple[str, int, int]) -> float:
    """Runs a shop once, on a server of its own."""
    command = [str(word) for word in (installed_shop(language), peer, *arguments)]
    shop_port, server_port = free_ports(2)
    with Trial(trial.program, trial.arguments) as own:
        if server == "xcron":
            variables = start_node(own, shop_port)
        else:
            variables = {"redis": start_redis, "postgresql": start_postgresql}[server](own, server_port)
        variables |= {"SHOP_PORT": str(shop_port), "LEAD_S": str(LEAD_SECS[server] * trial.arguments.slowdown)}
        return float(subprocess.check_output(command, cwd=own.folder, env=os.environ | variables, timeout=300))


def row(trial: Trial, language: str, name: str, arguments: tuple[str, int, int]) -> Figures:
    peers = dict(line.split() for line in (SHOPS / language / "peers").read_text().splitlines())
    variants = ["xcron", "bare"]
    if arguments[0] == "sale":
        variants.append("xcron-batch")
    elif language == "python":
        variants.append("xcron-threads")

    best = max(rate(trial, language, peer, server, arguments) for peer, server in peers.items())
    figures = {f"{language} {name}: best peer/s": best}
    for variant in variants:
        figures[f"{language} {name}: {variant}"] = rate(trial, language, variant, "xcron", arguments) / best
    return figures


def call_to_handler(trial: Trial) -> Figures:
    """Each SDK's creates and sale, as multiples of the best peer's rate. Needs the SDKs' tools, Redis and PostgreSQL."""
    figures: Figures = {}
    for language in languages(trial):
        scale = SCALES[language]
        for callers, count in CREATES.items():
            figures |= row(trial, language, f"creates x{callers}", ("creates", count * (scale if callers > 1 else 1), callers))
        figures |= row(trial, language, "sale", ("sale", PRICES * scale, 64))
    return figures


def served_runs(trial: Trial) -> tuple[int, float]:
    """The runs that the proxy has passed on with success, and the time of its last response."""
    lines = [line.split() for line in (trial.folder / "responses").read_text().splitlines()]
    if any(status in ("413", "504") for _, status, _ in lines):
        raise SystemExit("a request did not fit through nginx")
    done = [(1 if runs == "-" else int(runs), float(at)) for at, status, runs in lines if status.startswith("2")]
    return sum(runs for runs, _ in done), max((at for _, at in done), default=0)


def proxied_sale(trial: Trial, url: str, options: dict[str, object]) -> float:
    """Returns the runs per second of one sale."""
    prices = 3_000
    due: float = time.time() + 2 * trial.arguments.slowdown
    before, _ = served_runs(trial)
    callback = {"url": url, "body": {"sku": 1, "cents": 999}, **options}
    call(trial.apis[0], "/v1/tasks:batch", json.dumps([one_shot(f"price-{due}-{n}", due, url) | {"callback": callback} for n in range(prices)]))

    time.sleep(max(0, due - time.time()))
    until(lambda: served_runs(trial)[0] >= before + prices, 0.3)
    return prices / (served_runs(trial)[1] - due)


def batch_gain(trial: Trial, language: str, processes: int, handler_ms: int) -> Figures:
    proxy_port, *ports = free_ports(1 + processes)
    variables = start_node(trial, proxy_port) | {"HANDLER_MS": str(handler_ms), "LEAD_S": "0"}
    for port in ports:
        shop = trial.spawn([str(installed_shop(language)), "xcron", "serve", "0", "0"], SHOP_PORT=str(port), **variables)
        trial.callback(shop.stop)
    for port in ports:
        until(functools.partial(is_listening, port))

    servers = " ".join(f"server 127.0.0.1:{port};" for port in ports)
    (trial.folder / "nginx.conf").write_text(PROXY.replace("SERVERS", servers).replace("PORT", str(proxy_port)))
    trial.spawn("nginx -p . -e stderr -c nginx.conf")
    until(functools.partial(is_listening, proxy_port))

    url = f"http://127.0.0.1:{proxy_port}/price"
    single = proxied_sale(trial, url, {})
    name = f"{language}, {processes} processes, {handler_ms} ms"
    return {f"{name}: single/s": single, f"{name}: batch against single": proxied_sale(trial, url, {"batch": {}}) / single}


def is_listening(port: int) -> bool:
    socket.create_connection(("127.0.0.1", port)).close()
    return True


def slow_handlers(trial: Trial) -> Figures:
    """Each SDK's sale behind nginx with handlers of 0, 5 and 200 ms, with and without `batch`, in one process and four."""
    figures: Figures = {}
    for language in languages(trial):
        for processes in (1, 4):
            for handler_ms in (0, 5, 200):
                with Trial(trial.program, trial.arguments) as own:
                    figures |= batch_gain(own, language, processes, handler_ms)
    return figures


CASES = [call_to_handler, slow_handlers]
