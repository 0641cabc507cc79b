"""Processes, networks, and the three stories."""

import http.server
import itertools
import os
import socket
import ssl
import subprocess
import threading
import time
import urllib.request
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "scripts/deploy"
TOOLS = Path(os.environ["DEPLOYED"])
XCRON = os.environ["XCRON"]
HOST = "10.99.0.1"
S3 = {
    "AWS_ENDPOINT": f"http://{HOST}:9900",
    "AWS_ALLOW_HTTP": "true",
    "AWS_ACCESS_KEY_ID": "xcron",
    "AWS_SECRET_ACCESS_KEY": 'a $ecret "key"',
}
NUMBERS = itertools.count(2)


def sh(line, *prefix, **options):
    done = subprocess.run([*prefix, "bash", "-ec", line], capture_output=True, text=True, timeout=400, check=False, **options)
    assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
    return done.stdout


def eventually(condition, seconds=120):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(AssertionError, OSError):
            if value := condition():
                return value
        time.sleep(0.5)
    value = condition()
    assert value
    return value


def listening(host, port):
    eventually(lambda: socket.create_connection((host, port))).close()


def network():
    """A new namespace on the bridge: its address and its file."""
    n = next(NUMBERS)
    sh(f"""ip netns add n{n}; ip link add v{n} type veth peer eth0 netns n{n}; ip link set v{n} master lab up
        ip -n n{n} addr add 10.99.0.{n}/24 dev eth0; ip -n n{n} link set eth0 up; ip -n n{n} link set lo up""")
    return f"10.99.0.{n}", f"/run/netns/n{n}"


def publish(names):
    """Stands in for DNS. The file keeps its length, so that no reader finds it empty."""
    with open("/run/hosts", "r+") as hosts:
        hosts.write("".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *names]).ljust(4_000, "\n"))


def three_stories(run, authority=None):
    """`run` takes a command line, on a machine or in a pod."""
    got = []

    class Shop(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            got.append((self.headers["xcron-task-id"], time.time(), self.headers["xcron-report-url"]))
            self.send_response(202)
            self.end_headers()

    with http.server.ThreadingHTTPServer((HOST, 0), Shop) as shop:
        threading.Thread(target=shop.serve_forever, daemon=True).start()
        create, sharp = f"xcron task create --to http://{HOST}:{shop.server_port}/ --id", int(time.time()) + 10
        run(f"""{create} clearing --cron '0 1 1 1 *' --job-timeout 2h; xcron task run clearing
            {create} price --at {datetime.fromtimestamp(sharp, UTC).isoformat()}
            {create} paid --after 10s; xcron task delete paid; {create} unpaid --after 11s""")
        eventually(lambda: len(got) >= 3)
        shop.shutdown()
    clearing, price, unpaid = sorted(got)
    assert (clearing[0], price[0], unpaid[0]) == ("clearing", "price", "unpaid") and price[1] >= sharp
    tls = ssl.create_default_context(cadata=authority)
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    urllib.request.urlopen(clearing[2], b'{"status": "succeeded"}', context=tls).close()
    eventually(lambda: "job_succeeded" in run("xcron task show clearing -o json"))


def write_before_disaster(run, verify):
    run(f"xcron task create --id last --after 1h --to http://{HOST}/")
    eventually(lambda: "(2 pending)" in verify())


def check_restored(run):
    assert "on hold" in run("xcron cluster status")
    run("xcron task show last; xcron cluster resume-runs")
    eventually(lambda: run("xcron check"))
