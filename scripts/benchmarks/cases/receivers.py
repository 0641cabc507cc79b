"""Bursts to receivers that are small, slow or distant. Each case starts a new node, which knows nothing of its receiver."""

import asyncio
import ctypes
import json
import socket
import ssl
import struct
import time
from contextlib import suppress

from benchmarks.node import CERTIFICATES, one_shot, read_message
from benchmarks.trial import Figures, Trial, call, free_address, until

ROUND_TRIP_SECS = 0.1
SO_ATTACH_FILTER = 26
APPLICATION = """import time
def application(environ, start_response):
    if environ["REQUEST_METHOD"] == "POST":
        with open("handled", "a") as log:
            print(environ["HTTP_XCRON_ATTEMPT"], file=log)
        time.sleep(0.25)
    start_response("204 No Content", [])
    return []
"""
PROXY = """daemon off; master_process off; pid pid; events { worker_connections 4096; } http { access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server { listen FRONT; location / { proxy_pass http://BACK; } } }"""


def schedule(trial: Trial, url: str, runs: int) -> float:
    """Creates a burst, early enough for the node to connect in advance. Returns its due time."""
    due = time.time() + 4 + runs / 1_000
    tasks = [one_shot(f"price-{due}-{n}", due, url) for n in range(runs)]
    for result in json.loads(call(trial.apis[0], "/v1/tasks:batch", json.dumps(tasks)))["results"]:
        if "problem" in result:
            raise SystemExit(f"a create was refused: {result}")
    return due


def listen(lose_one_syn_in: int = 0) -> socket.socket:
    listener = socket.create_server(("127.0.0.1", 0), backlog=4_096)
    if lose_one_syn_in:
        program = [
            (0x30, 0, 0, 13),  # Load the TCP flags.
            (0x15, 0, 4, 2),  # Keep any packet but a SYN.
            (0x20, 0, 0, 0xFFFFF038),  # Load a random number.
            (0x94, 0, 0, lose_one_syn_in),  # Take the remainder.
            (0x15, 0, 1, 0),  # Keep the packet unless that is 0.
            (0x06, 0, 0, 0),  # Drop.
            (0x06, 0, 0, 0xFFFFFFFF),  # Keep.
        ]
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
        listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program), ctypes.addressof(code)))
    return listener


async def receive(
    trial: Trial, listener: socket.socket, runs: int, *, connect_secs: float = 0, response_secs: float, closes: bool = False, tls: ssl.SSLContext | None = None
) -> list[float]:
    """Serves one burst, all requests in parallel. Returns the seconds from the due time to each request's arrival.

    Distance is modelled as a delay before a connection is served, and before each response.
    """
    arrivals: list[float] = []
    ids: set[str] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert isinstance(writer.transport, asyncio.Transport)
        with suppress(asyncio.IncompleteReadError, asyncio.CancelledError, OSError):
            writer.transport.pause_reading()
            await asyncio.sleep(connect_secs)
            writer.transport.resume_reading()
            if tls:
                await writer.start_tls(tls)
            while True:
                ids.add((await read_message(reader))[1]["webhook-id"])
                arrivals.append(time.time())
                await asyncio.sleep(response_secs)
                writer.write(b"HTTP/1.1 204 X\r\n" + b"connection: close\r\n" * closes + b"\r\n")
        writer.close()

    server = await asyncio.start_server(serve, sock=listener, backlog=4_096)
    due = await asyncio.to_thread(schedule, trial, f"{'https' if tls else 'http'}://127.0.0.1:{listener.getsockname()[1]}/", runs)
    await asyncio.to_thread(until, lambda: len(ids) == runs)
    await asyncio.sleep(response_secs)
    server.close()
    if len(arrivals) != runs:
        raise SystemExit(f"{len(arrivals)} requests for {runs} runs")
    return [arrival - due for arrival in arrivals]


def proxied(trial: Trial, nodes: int = 1) -> Figures:
    """Sends 500 runs to four workers behind a proxy, which take 250 ms each. Needs nginx and gunicorn."""
    runs, front, back = 500, free_address(), free_address()
    (trial.folder / "app.py").write_text(APPLICATION)
    (trial.folder / "nginx.conf").write_text(PROXY.replace("FRONT", front).replace("BACK", back))
    gunicorn = trial.spawn(f"gunicorn --workers 4 --bind {back} app")
    # Killing gunicorn would leave its workers running.
    trial.callback(gunicorn.wait)
    trial.callback(gunicorn.terminate)
    trial.spawn("nginx -p . -e stderr -c nginx.conf")
    trial.found(nodes)
    until(lambda: not call(front, "/"))
    due = schedule(trial, f"http://{front}/", runs)
    until(lambda: json.loads(call(trial.apis[0], "/v1/stats"))["total"]["delivered"] >= runs, 0.5)
    # A timeout raises the attempt's number, whereas a repeat after a change of leader does not.
    attempts = (trial.folder / "handled").read_text().split()
    return {"requests per run": len(attempts) / runs, "retries": len(attempts) - attempts.count("1"), "s": time.time() - due}


def proxied_three(trial: Trial) -> Figures:
    """Like `proxied`, from three nodes."""
    return proxied(trial, 3)


def lossy(trial: Trial) -> Figures:
    """Sends 2,000 runs to a receiver 100 ms away that closes each connection, without loss and with 1% of SYNs lost."""
    trial.found(1)
    clean, lost = (
        asyncio.run(receive(trial, listen(one_in), 2_000, connect_secs=ROUND_TRIP_SECS, response_secs=ROUND_TRIP_SECS, closes=True))[-1] for one_in in (0, 100)
    )
    return {"s without loss": clean, "s with loss": lost, "slowdown": lost / clean}


def parallel(trial: Trial) -> Figures:
    """Sends 2,000 runs to a receiver that takes 1 s for each request, all in parallel."""
    trial.found(1)
    arrivals = asyncio.run(receive(trial, listen(), 2_000, response_secs=1))
    return {"runs/s": len(arrivals) / (arrivals[-1] + 1)}


def first_wave(trial: Trial) -> Figures:
    """Sends 200 runs to an HTTPS receiver 100 ms away, and counts those that arrive before the first response."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(CERTIFICATES / "node.pem", CERTIFICATES / "node.key")
    trial.found(1)
    arrivals = asyncio.run(receive(trial, listen(), 200, connect_secs=2 * ROUND_TRIP_SECS, response_secs=ROUND_TRIP_SECS, tls=tls))
    wave = sum(arrival < arrivals[0] + ROUND_TRIP_SECS for arrival in arrivals)
    return {"first wave": wave, "first ms": arrivals[0] * 1e3, "last ms": arrivals[-1] * 1e3}


CASES = [proxied, proxied_three, lossy, parallel, first_wave]
