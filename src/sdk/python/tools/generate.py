"""Writes `xcron/_generated` from the OpenAPI document that an xcron binary serves.

Usage: generate.py PROGRAM FOLDER. `scripts/sdk-python.sh` runs it, and formats the result.
"""

import json
import keyword
import os
import re
import subprocess
import sys
import tempfile
import textwrap
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import closing
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from launcher import Process

Schema = dict[str, Any]

HEADER = "# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh\n"
# The root schemas of each generated module. A schema that they refer to goes into the first module that needs it.
MODULES = {
    "schedules": "PreviewRequest Preview",
    "definitions": "BatchItem Definition DefinitionPatch",
    "tasks": """BackfillRequest BackfillResponse BatchResponse CancelRunRequest ExplainQuery Explanation RunTaskResponse
        TaskDeleted TaskPage TaskQuery TaskRevision TouchRequest""",
    "runs": """FailedPage FailedQuery FirePage RedriveRequest RedriveResponse ResolveRequest ResolveResponse RunPage
        RunQuery""",
    "periods": "PeriodList PeriodQuery RunTaskRequest",
    "callbacks": "BatchedRun LiveOutputList OutputReceipt OutputUpdate ReportRequest ReportResponse ResultNotification",
    "resources": """AlertDefinition AlertList CalendarDefinition CalendarList ChannelDefinition ChannelList ChannelTest
        FlowLimits FlowList PauseFlow Removed""",
}
# Operations whose query parameters become a type.
QUERIES = {
    "listTasks": "TaskQuery",
    "listRuns": "RunQuery",
    "listFailed": "FailedQuery",
    "listPeriods": "PeriodQuery",
    "explain": "ExplainQuery",
}
IMPORTS = """from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import Any, Literal, NotRequired, TypedDict"""
SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"}


def fetch_document(program: str) -> Schema:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("XCRON_")}
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with tempfile.TemporaryDirectory() as folder:
        command = [program, "serve", "--data", f"{folder}/data", "--listen", "127.0.0.1:0", "--groups", "1"]
        node = Process([*command, "--until-stdin-ends"], Path(folder, "log"), stdin=subprocess.PIPE, env=environment)
        with closing(node), direct.open(f"{node.wait_for_url(60)}/openapi.json", timeout=30) as response:
            document: Schema = json.load(response)
            return document


def references(schema: Schema) -> list[str]:
    return sorted(set(re.findall(r'"#/components/schemas/(\w+)"', json.dumps(schema))))


def reachable(roots: Iterable[str], schemas: dict[str, Schema]) -> list[str]:
    """Returns the root schemas and all that they refer to, with dependencies first."""
    graph: dict[str, list[str]] = {}
    pending = list(roots)
    while pending:
        if (name := pending.pop()) not in graph:
            graph[name] = references(schemas[name])
            pending += graph[name]
    return list(TopologicalSorter(dict(sorted(graph.items()))).static_order())


def annotation(schema: Schema, is_request: bool) -> str:
    """Returns the Python type of a schema. Request types also accept values such as `datetime` and `timedelta`."""
    if unknown := schema.keys() & {"allOf", "const", "not", "prefixItems", "properties"}:
        raise NotImplementedError(f"{unknown} in {schema}")
    if "$ref" in schema:
        return str(schema["$ref"]).rpartition("/")[2]
    if "enum" in schema:
        return f"Literal{schema['enum']!r}"
    if options := schema.get("anyOf") or schema.get("oneOf"):
        return " | ".join(dict.fromkeys(annotation(option, is_request) for option in options))
    match schema.get("type"):
        case None:
            return "Any"
        case list(kinds):
            return " | ".join(annotation({**schema, "type": kind}, is_request) for kind in kinds)
        case "array":
            return f"{'Sequence' if is_request else 'list'}[{annotation(schema['items'], is_request)}]"
        case "object":
            values = annotation(schema.get("additionalProperties") or {}, is_request)
            return f"{'Mapping' if is_request else 'dict'}[str, {values}]"
        case "string" if is_request and schema.get("format") == "date-time":
            return "str | datetime"
        case "string" if is_request and schema.get("format") == "date":
            return "str | date"
        # The document has no format for durations, but gives them all the same examples.
        case "string" if is_request and "1h30m" in schema.get("examples", []):
            return "str | timedelta"
        case kind:
            return SCALARS[kind]


def docstring(schema: Schema, indent: str) -> Iterator[str]:
    if text := schema.get("description", "").replace("\\", "\\\\"):
        text = re.sub(r'"(?="|$)', r"\"", text)
        lines = textwrap.wrap(text, 110, break_long_words=False, break_on_hyphens=False)
        yield indent + '"""' + f"\n{indent}".join(lines) + '"""'


def definition(name: str, schema: Schema, is_request: bool) -> Iterator[str]:
    if "properties" not in schema:
        yield f"type {name} = {annotation(schema, is_request)}"
        yield from docstring(schema, "")
        return
    fields = {}
    for key, field in schema["properties"].items():
        kind = annotation(field, is_request)
        fields[key] = kind if key in schema.get("required", []) else f"NotRequired[{kind}]"
    if any(keyword.iskeyword(key) for key in fields):
        yield f"{name} = TypedDict({name!r}, {{{', '.join(f'{key!r}: {kind}' for key, kind in fields.items())}}})"
        yield from docstring(schema, "")
        return
    yield f"class {name}(TypedDict):"
    yield from docstring(schema, "    ")
    for key, kind in fields.items():
        yield f"    {key}: {kind}"
        yield from docstring(schema["properties"][key], "    ")


def generate(document: Schema) -> dict[str, str]:
    schemas: dict[str, Schema] = document["components"]["schemas"]
    unscoped, sent = [], list(QUERIES.values())
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            sent += references(operation.get("requestBody", {}))
            query = {
                parameter["name"]: {**parameter["schema"], "description": parameter["description"]}
                for parameter in operation.get("parameters", [])
                if parameter["in"] == "query"
            }
            if query.pop("namespace", None) is None:
                unscoped.append(f"{method.upper()} " + re.sub(r"\{\w+\}", "[^/]+", path.replace(".", "[.]")))
            if name := QUERIES.get(operation["operationId"]):
                query.pop("page_token", None)
                schemas[name] = {"description": f"The parameters of `GET {path}`.", "properties": query}
    requests = set(reachable(sent, schemas))
    files = {"routes.py": f"# Patterns of the routes that take no `namespace`.\nUNSCOPED = {sorted(unscoped)!r}\n"}
    imports: dict[str, str] = {}
    for module, roots in MODULES.items():
        # Ruff removes the imports that are not needed.
        lines = [IMPORTS, *imports.values()]
        for name in reachable(roots.split(), schemas):
            if name not in imports:
                lines += definition(name, schemas[name], name in requests)
                imports[name] = f"from .{module} import {name}"
        files[f"{module}.py"] = "\n".join(lines) + "\n"
    files["__init__.py"] = "\n".join([*imports.values(), f"__all__ = {sorted(imports)!r}\n"])
    return files


if __name__ == "__main__":
    _, program, folder = sys.argv
    Path(folder).mkdir(parents=True, exist_ok=True)
    for file, text in generate(fetch_document(program)).items():
        Path(folder, file).write_text(HEADER + text, encoding="utf-8")
