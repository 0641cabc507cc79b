#!/usr/bin/env python3
"""Records what a release answers, so that the gate holds later releases to it (tests/it/calls/releases.rs).

    scripts/record.py PROGRAM tests/it/calls/releases/steps-*.txt > tests/it/calls/releases/RELEASE.ndjson

The steps run in their order against one new node. Each line of a file of steps is one of these:

    METHOD PATH | Header: value | body      a call; headers and body are optional
    xcron ARGUMENTS                         a command; {api} is the address of the node

`~ ` in front of a step keeps only the types of its JSON, and `= ` keeps the output of a command as text. {20 KB} stands for so many
digits. After the steps come the program's metrics with their labels, settings, flags and OpenAPI schemas.
"""

import json
import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from launcher import Cluster

Record = dict[str, Any]

# Fields whose value differs from run to run, or whose wording is not promised.
VARYING = {"uuid", "cluster", "create_time", "message", "detail", "title", "instance", "request_id", "cursor", "next_cursor"}
# Instants that follow the calendar. Those that the steps give lie after 2199.
NEAR_INSTANT = re.compile(r"2[01]\d\d-\d\d-\d\dT")
HEADERS = ("content-type", "etag", "location", "xcron-ignored-fields")
TYPES = {str: "<string>", int: "<number>", float: "<number>", bool: "<boolean>"}


def masked(value: Any, is_shape: bool) -> Any:
    """The value with its type in place of everything that varies."""
    if isinstance(value, dict):
        fields = {name: masked(inner, is_shape or name in VARYING) for name, inner in value.items()}
        # It is null in a debug build.
        return fields | ({"commit": "<any>"} if "commit" in value else {})
    if isinstance(value, list):
        if is_shape:
            return {"<first>": masked(value[0], True)} if value else "<list>"
        return [masked(inner, False) for inner in value]
    if is_shape or (isinstance(value, str) and NEAR_INSTANT.match(value)):
        return TYPES.get(type(value), "<any>")
    return value


def as_json(text: str, is_shape: bool) -> Record:
    try:
        return {"json": masked(json.loads(text), is_shape)}
    except ValueError:
        return {}


def exchange(port: int, head: str, body: str = "") -> tuple[str, str]:
    head, body = (part.replace("{20 KB}", "0" * 20_000) for part in (head, body))
    with socket.create_connection(("127.0.0.1", port)) as stream:
        stream.sendall(f"{head}\r\nContent-Length: {len(body.encode())}\r\n\r\n{body}".encode())
        head, _, body = stream.makefile("rb").read().decode().partition("\r\n\r\n")
    return head, body


def call(port: int, step: str, mode: str) -> Record:
    line, *rest = step.split(" | ")
    body = rest.pop() if rest and not re.match(r"[\w-]+: ", rest[-1]) else ""
    request = "\r\n".join([f"{line} HTTP/1.0", *rest])
    head, answer = exchange(port, request, body)
    status, *lines = head.split("\r\n")
    headers = {name: value for name, value in (line.split(": ", 1) for line in lines) if name in HEADERS}
    result = {"status": int(status.split()[1]), "headers": headers} | as_json(answer, mode == "~")
    return {"head": request, "body": body, "result": result}


def run(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program, *arguments], capture_output=True, text=True, check=False)


def command(program: str, port: int, step: str, mode: str) -> Record:
    arguments = shlex.split(step)[1:]
    ended = run(program, *(argument.replace("{api}", f"http://127.0.0.1:{port}") for argument in arguments))
    output = {"text": ended.stdout} if mode == "=" else as_json(ended.stdout, mode == "~")
    return {"arguments": arguments, "result": {"exit": ended.returncode} | output}


def steps(program: str, port: int, files: list[str]) -> Iterator[Record]:
    for line in (line for file in files for line in Path(file).read_text().splitlines() if not line.startswith("#")):
        mode, step = (line[0], line[2:]) if line[0] in "~=" else ("", line)
        made = command(program, port, step, mode) if step.startswith("xcron ") else call(port, step, mode)
        yield {"step": step} | made


def metrics(port: int) -> Iterator[Record]:
    page = exchange(port, "GET /metrics HTTP/1.0")[1]
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", page, re.MULTILINE):
        series = re.findall(rf"^{name}(?:_total|_info|_bucket)?(?:{{(.*)}})? ", page, re.MULTILINE)
        labels = {"labels": sorted(set(re.findall(r'(\w+)="', ",".join(series))))} if series else {}
        yield {"step": f"metric {name}", "metric": name, "result": {"type": kind} | labels}


def schemas(document: str) -> Iterator[Record]:
    """The names in an OpenAPI document that generated clients turn into types and their fields."""
    for name, schema in json.loads(document).get("components", {}).get("schemas", {}).items():
        fields = {"properties": dict.fromkeys(schema["properties"], "<any>")} if schema.get("properties") else {}
        yield {"step": f"schema {name}", "schema": name, "result": fields}


def settings(program: str) -> Iterator[Record]:
    table = ""
    for line in run(program, "config", "show").stdout.splitlines():
        if line.startswith("["):
            table = line.strip("[]") + "."
        elif found := re.fullmatch(r"(\w+) = (?:(.*) # default|.* # computed; default: (.*))", line):
            yield {"step": f"setting {table}{found[1]}", "setting": table + found[1], "result": found[2] or found[3]}


def flags(program: str, *path: str) -> Iterator[Record]:
    """The flags of a command and of all commands below it."""
    text = run(program, *path, "--help").stdout.partition("\nExamples:")[0]
    found = re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)", text, re.MULTILINE)
    names = [name for pair in found for name in pair if name]
    yield {"step": " ".join(["flags of xcron", *path]), "command": path, "flags": names, "result": []}
    listed = "\n".join(re.findall(r"[Cc]ommands:\n(.*?)\n\n", text, re.DOTALL))
    for name in re.findall(r"^  (?!help )([\w-]+)", listed, re.MULTILINE):
        yield from flags(program, *path, name)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    program, *files = sys.argv[1:]

    # The caller's own settings must not change what is recorded.
    for name in [name for name in os.environ if name.startswith("XCRON_")]:
        del os.environ[name]

    with Cluster(program, on_localhost=True) as cluster:
        cluster.serve(str(cluster.folder / "data"), "--groups", "4")
        cluster.settle()

        port = cluster.ports[0]
        names = schemas(exchange(port, "GET /openapi.json HTTP/1.0")[1])
        for part in (steps(program, port, files), metrics(port), settings(program), flags(program), names):
            for record in part:
                print(json.dumps(record, separators=(",", ":")))


if __name__ == "__main__":
    main()
