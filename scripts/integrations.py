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

from launcher import ROOT, Cluster, call, free_address, free_ports, until

XCRON = os.environ.pop("XCRON", f"{ROOT}/target/release/xcron")


def s3():
    with Cluster(XCRON) as minio:
        address, key = f"127.0.0.1:{free_ports(1)[0]}", os.urandom(16).hex()
        os.makedirs(f"{minio.folder}/data/backups")
        command = ["minio", "server", "--address", address, "--certs-dir", f"{minio.folder}/certs", f"{minio.folder}/data"]
        minio.spawn(command, MINIO_ROOT_USER="xcron", MINIO_ROOT_PASSWORD=key, MINIO_BROWSER="off", MINIO_UPDATE="off")
        until(lambda: call(address, "/minio/health/cluster") is not None, tries=600, what="MinIO is ready")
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

    with Cluster(XCRON) as cluster, http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{receiver.server_port}"
        cluster.serve("data", OTEL_EXPORTER_OTLP_ENDPOINT=url)
        cluster.settle()
        task = json.dumps({"schedule": {"after": "1s"}, "callback": {"url": url}}).encode()
        left_out, sampled = (f"00-{os.urandom(16).hex()}-{os.urandom(8).hex()}-{flags}" for flags in ("00", "01"))
        for parent in (left_out, sampled):
            headers = {"content-type": "application/json", "traceparent": parent}
            urllib.request.urlopen(urllib.request.Request(f"http://{cluster.apis[0]}/v1/tasks", task, headers))
        until(lambda: len(parents) == 2 and all(map(has_arrived, [sampled, *parents])), tries=300, what="the spans arrive")
        assert not has_arrived(left_out)


def queries():
    with Cluster(XCRON) as cluster, open(f"{ROOT}/scripts/deploy/grafana.json") as dashboard:
        cluster.found(3)
        address, jobs = free_address(), [{"job_name": "xcron", "static_configs": [{"targets": cluster.apis[:3]}]}]
        with open(f"{cluster.folder}/prometheus.yml", "w") as settings:
            json.dump({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs}, settings)
        options = [f"--config.file={settings.name}", f"--web.listen-address={address}", f"--storage.tsdb.path={cluster.folder}/series"]
        cluster.spawn(["prometheus", *options])
        cluster.xcron(f"bench --no-probes --api {','.join(cluster.apis[:3])} -n 1000 --rate 100 --delay 1")
        for query in (target["expr"] for panel in json.load(dashboard)["panels"] for target in panel["targets"]):
            path = "/api/v1/query?query=" + urllib.parse.quote(query.replace("$__rate_interval", "1m").replace("$job", "xcron"))
            until(lambda: b'"value"' in call(address, path), tries=300, what=f"there is data for {query}")


CASES = {case.__name__: case for case in (s3, traces, queries)}
if not sys.argv[1:] or any(case not in CASES for case in sys.argv[1:]):
    raise SystemExit(__doc__)
for case in sys.argv[1:]:
    CASES[case]()
    print(f"{case}: PASS", flush=True)
