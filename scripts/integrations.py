#!/usr/bin/env python3
"""Checks a release against the servers that it speaks to. Runs from any directory, on Linux.

Usage: scripts/integrations.py CASE...

  s3         rehearse.py with a bucket of MinIO (`minio` must be in the path), and a wrong key
  traces     a request and its callback arrive as spans at an OTLP endpoint; the program needs the feature `otel`
  queries    Prometheus (`prometheus`) scrapes three nodes, and has data for each query of the Grafana dashboard

The program is $XCRON, or target/release/xcron.
"""

import http.server
import json
import os
import subprocess
import sys
import threading
import urllib.parse
import urllib.request

from goals import ROOT, XCRON, Cluster, Servers, free_address, get, until


def s3():
    with Servers() as minio:
        address, key = free_address(), os.urandom(16).hex()
        os.makedirs(f"{minio.directory}/data/backups")
        command = ["minio", "server", "--address", address, "--certs-dir", f"{minio.directory}/certs", f"{minio.directory}/data"]
        minio.spawn(0, command, MINIO_ROOT_USER="xcron", MINIO_ROOT_PASSWORD=key, MINIO_BROWSER="off", MINIO_UPDATE="off")
        until("MinIO is ready", lambda: get(address, "/minio/health/cluster") is not None, 60)
        aws = os.environ | {"AWS_ACCESS_KEY_ID": "xcron", "AWS_ENDPOINT": f"http://{address}", "AWS_ALLOW_HTTP": "true"}
        subprocess.run([f"{ROOT}/scripts/rehearse.py", "s3://backups/a"], env=aws | {"AWS_SECRET_ACCESS_KEY": key, "XCRON": XCRON}, check=True)
        wrong = aws | {"AWS_SECRET_ACCESS_KEY": "wrong"}
        refused = subprocess.run([XCRON, "backup", "verify", "s3://backups/a/old"], env=wrong, capture_output=True, text=True)
        assert refused.returncode and "AWS_SECRET_ACCESS_KEY" in refused.stderr, refused


def traces():
    spans, parents = bytearray(), []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            if self.path == "/v1/traces":
                spans.extend(body)
            else:
                parents.append(self.headers["traceparent"])
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")

    def has_arrived(traceparent):
        return all(bytes.fromhex(part) in spans for part in traceparent.split("-")[1:3])

    with Cluster() as cluster, http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{receiver.server_port}"
        cluster.found(1, OTEL_EXPORTER_OTLP_ENDPOINT=url)
        task = json.dumps({"schedule": {"after": "1s"}, "callback": {"url": url}}).encode()
        left_out, sampled = (f"00-{os.urandom(16).hex()}-{os.urandom(8).hex()}-{flags}" for flags in ("00", "01"))
        for parent in (left_out, sampled):
            headers = {"content-type": "application/json", "traceparent": parent}
            urllib.request.urlopen(urllib.request.Request(f"http://{cluster.apis[0]}/v1/tasks", task, headers))
        until("the spans arrive", lambda: len(parents) == 2 and all(map(has_arrived, [sampled, *parents])), 30)
        assert not has_arrived(left_out)


def queries():
    with Cluster() as cluster, open(f"{ROOT}/scripts/deploy/grafana.json") as dashboard:
        cluster.found(3)
        address, jobs = free_address(), [{"job_name": "xcron", "static_configs": [{"targets": cluster.apis}]}]
        with open(f"{cluster.directory}/prometheus.yml", "w") as settings:
            json.dump({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs}, settings)
        options = [f"--config.file={settings.name}", f"--web.listen-address={address}", f"--storage.tsdb.path={cluster.directory}/series"]
        cluster.spawn("prometheus", ["prometheus", *options])
        cluster.bench("-n 1000 --rate 100 --delay 1")
        for query in (target["expr"] for panel in json.load(dashboard)["panels"] for target in panel["targets"]):
            path = "/api/v1/query?query=" + urllib.parse.quote(query.replace("$__rate_interval", "1m").replace("$job", "xcron"))
            until(f"there is data for {query}", lambda: b'"value"' in (get(address, path) or b""), 30)


CASES = {case.__name__: case for case in (s3, traces, queries)}
if not sys.argv[1:] or any(case not in CASES for case in sys.argv[1:]):
    raise SystemExit(__doc__)
for case in sys.argv[1:]:
    CASES[case]()
    print(f"{case}: PASS", flush=True)
