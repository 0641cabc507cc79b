"""Receives callbacks of xcron: python3 receiver.py 9000 receiver.db

Keeps each callback in SQLite before it answers, so a crash loses none and a repeat is noticed even after a restart.
The generation is a fencing token: a node that was replaced can overwrite nothing.
With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not signed.
"""
import base64
import hmac
import json
import os
import sqlite3
import sys
import threading
import time
import traceback
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

port, file = int(sys.argv[1]), sys.argv[2]
lock, has_work = threading.Lock(), threading.Event()
db = sqlite3.connect(file, check_same_thread=False)
db.executescript("""
    CREATE TABLE IF NOT EXISTS job (fire TEXT PRIMARY KEY, task TEXT, generation INTEGER, body BLOB, done INTEGER);
    CREATE TABLE IF NOT EXISTS result (task TEXT PRIMARY KEY, generation INTEGER, body BLOB);
    CREATE TABLE IF NOT EXISTS long_job (fire TEXT PRIMARY KEY, urls TEXT);
    CREATE INDEX IF NOT EXISTS newest ON job (task, generation);
    CREATE INDEX IF NOT EXISTS open ON job (fire) WHERE done = 0;
""")


# Two while the secret is changed, with a blank between them.
secrets = [base64.b64decode(text.removeprefix("whsec_")) for text in os.environ.get("WEBHOOK_SECRET", "").split()]


def is_signed(headers, body):
    """Not if somebody sends an old request again: its time is signed too."""
    fire, timestamp = headers.get("webhook-id", ""), headers.get("webhook-timestamp", "0")
    if not secrets:
        return True
    told = f"{fire}.{timestamp}.".encode() + body
    right = ["v1," + base64.b64encode(hmac.digest(secret, told, "sha256")).decode() for secret in secrets]
    given = headers.get("webhook-signature", "").split()
    is_new = timestamp.isdigit() and abs(time.time() - int(timestamp)) < 300
    return is_new and any(hmac.compare_digest(one, other) for one in right for other in given)


def report_urls(headers) -> list[str]:
    """The report URL of a long job, at each origin. Empty for a plain callback."""
    path = urllib.parse.urlsplit(headers.get("xcron-report-url", "")).path
    return [origin.strip() + path for origin in headers.get("xcron-report-origins", "").split(",") if path]


def report(urls: list[str], fields: dict[str, object], rounds: int) -> bool:
    """Tries each origin. True if xcron wants the job to stop."""
    for url in urls * rounds:
        request = urllib.request.Request(url, json.dumps(fields).encode(), {"content-type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=5) as response:
                return bool(json.load(response)["cancel"])
        except (OSError, ValueError) as error:
            print("report failed:", error, file=sys.stderr)
            time.sleep(1)
    return False


def take(fire, task, generation, body, urls: list[str]):
    """Call it with the lock, in a transaction."""
    newest, = db.execute("SELECT max(generation) FROM job WHERE task = ?", (task,)).fetchone()
    if newest is not None and generation < newest:
        return 409, "outdated"
    added = db.execute("INSERT OR IGNORE INTO job VALUES (?, ?, ?, ?, 0)", (fire, task, generation, body))
    text = "accepted" if added.rowcount else "repeated"
    if not urls or db.execute("SELECT done FROM job WHERE fire = ?", (fire,)).fetchone()[0]:
        return 200, text
    db.execute("INSERT OR REPLACE INTO long_job VALUES (?, ?)", (fire, json.dumps(urls)))
    return 202, text


def take_batch(namespace: str, body: bytes) -> tuple[int, str]:
    """Lists the runs that it refuses: xcron sends only those again."""
    try:
        runs = [(run["id"], f"{namespace}/{run['task']}", int(run["generation"]), json.dumps(run["body"]).encode())
                for run in json.loads(body)]
    except (ValueError, KeyError, TypeError):
        return 400, "not a batch of xcron"
    with lock, db:  # one commit for all runs
        failed = [fire for fire, *what in runs if take(fire, *what, [])[0] != 200]
    return 200, json.dumps({"failed": failed}, separators=(",", ":"))


def work(task, generation, body):
    print("working on", task, body.decode(), flush=True)
    with lock, db:
        # Whatever system keeps the result, let it refuse a generation that is lower than its own.
        db.execute("""INSERT INTO result VALUES (?, ?, ?) ON CONFLICT (task) DO UPDATE
            SET generation = excluded.generation, body = excluded.body WHERE excluded.generation >= generation""",
                   (task, generation, body))


def urls_of(fire: str) -> list[str]:
    with lock:
        row = db.execute("SELECT urls FROM long_job WHERE fire = ?", (fire,)).fetchone()
    return json.loads(row[0]) if row else []


def run_long_job(fire: str, task: str, generation: int, body: bytes) -> None:
    result: dict[str, object] = {"status": "succeeded", "output": "done"}
    try:
        # A heartbeat. Send one between the steps of real work.
        if report(urls_of(fire), {"status": "running", "progress": 0}, rounds=1):
            raise RuntimeError("cancelled")
        work(task, generation, body)
        change = "UPDATE job SET done = 1 WHERE fire = ?"
    except Exception as error:
        result = {"status": "failed", "message": str(error)[:200]}
        change = "DELETE FROM job WHERE fire = ?"  # so that a retry runs it again
    with lock, db:
        db.execute(change, (fire,))
    report(urls_of(fire), result, rounds=20)


def work_for_ever():
    while True:
        with lock:
            job = db.execute("SELECT fire, task, generation, body FROM job WHERE done = 0").fetchone()
        if job is None:
            has_work.wait()
            has_work.clear()
            continue
        fire, *what = job
        if urls_of(fire):
            run_long_job(fire, *what)
            continue
        try:
            work(*what)
        except Exception:
            traceback.print_exc()  # It is tried again, since xcron will not send it again.
            time.sleep(1)
            continue
        with lock, db:
            db.execute("UPDATE job SET done = 1 WHERE fire = ?", (fire,))


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        if not is_signed(self.headers, body):
            status, text = 401, "unsigned"
        elif "xcron-batch" in self.headers:
            status, text = take_batch(self.headers["xcron-namespace"], body)
        else:
            # Two namespaces may have a task of the same name.
            fire, task = self.headers["webhook-id"], "/".join(map(self.headers.get, ("xcron-namespace", "xcron-task-id")))
            with lock, db:  # one transaction
                status, text = take(fire, task, int(self.headers["xcron-generation"]), body, report_urls(self.headers))
        has_work.set()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer(("127.0.0.1", port), Receiver)
print(f"listening on http://127.0.0.1:{server.server_port}/", flush=True)
threading.Thread(target=work_for_ever, daemon=True).start()
server.serve_forever()
