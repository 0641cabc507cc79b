"""Reads the stacks in stacks/*.toml. As a program, it prints the STACK-DATABASE pairs that a mode can run."""

import glob
import os
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path

TARGET = Path(os.environ["CARGO_TARGET_DIR"])
DATABASES = ("mariadb", "mysql", "postgresql", "sqlite")


@dataclass(frozen=True)
class Stack:
    """An application under test. README.md explains the fields."""

    command: list[str]
    built: str
    databases: list[str]
    gate: str | None = None
    drills_only: bool = False
    has_timers: bool = True
    offers_batches: bool = False
    cancels_statements: bool = True
    closes_connections: bool = True
    env: dict[str, str] = field(default_factory=dict)


STACKS = {
    name: Stack(**fields)
    for file in sorted(Path(__file__).parent.glob("stacks/*.toml"))
    for name, fields in tomllib.loads(file.read_text()).items()
}


def tool(name: str) -> str | None:
    return shutil.which(name, path=os.pathsep.join([os.environ["PATH"], *glob.glob("/usr/lib/postgresql/*/bin")]))


def has_server(database: str) -> bool:
    if database == "mysql":
        # MariaDB installs a `mysqld` too.
        return bool(tool("mysqld")) and b"MariaDB" not in subprocess.check_output(["mysqld", "--version"])
    return database == "sqlite" or bool(tool({"postgresql": "initdb", "mariadb": "mariadbd"}[database]))


def databases_of(stack: Stack, mode: str) -> list[str]:
    if mode == "upgrade" and not stack.has_timers:
        return []
    if mode in ("gate", "upgrade"):
        return [stack.gate] if stack.gate else []
    if mode != "full" and not stack.has_timers:
        return []
    return stack.databases[:1] if mode == "burst" else stack.databases


def selected_pairs(mode: str, chosen: tuple[str, ...]) -> list[str]:
    """A database's name selects all of the mode's pairs on that database. An empty selection means all databases."""
    pairs = []
    for word in chosen or DATABASES:
        if word in DATABASES:
            pairs += [f"{name}-{word}" for name, stack in STACKS.items() if word in databases_of(stack, mode)]
        else:
            pairs.append(word)
    return pairs


def main(mode: str, *chosen: str) -> None:
    for pair in selected_pairs(mode, chosen):
        name, _, database = pair.partition("-")
        if name not in STACKS or database not in DATABASES:
            sys.exit(f"{pair} is not STACK-DATABASE. The stacks are: {', '.join(STACKS)}")
        if not has_server(database):
            print(f"NOT RUN: the conformance of {pair} needs a {database} server on the PATH")
        elif not (TARGET / STACKS[name].built).exists():
            print(f"NOT RUN: the conformance of {pair} needs {STACKS[name].built}, which scripts/check.sh builds")
        elif database in ("mariadb", "mysql") and "{python}" in STACKS[name].command and not find_spec("MySQLdb"):
            print(f"NOT RUN: the conformance of {pair} needs mysqlclient, which scripts/sdk-python.sh builds")
        else:
            print(pair)
            if mode in ("full", "servers") and database == "postgresql" and not tool("pgpool"):
                print(f"NOT RUN: the test of {pair} behind a splitting proxy needs pgpool on the PATH")


if __name__ == "__main__":
    main(*sys.argv[1:])
