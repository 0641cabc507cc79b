"""Creates through each SDK with default options, on one node.

The previous release is measured with its own SDK, and any other with the SDK of this checkout.
The load comes from the programs in ../clients. Each prints its creates per second, and its CPU microseconds per create.
"""

import functools
import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from benchmarks.node import ROOT
from benchmarks.trial import Figures, Trial, until

CLIENTS = ROOT / "scripts/benchmarks/clients"
TOOLS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
NPM_PACKAGES = ["bullmq@6", "ioredis@6", "pg@8", "pg-boss@12", "typescript@7"]


@functools.cache
def sources(program: str) -> Path:
    """Copies the program's SDKs into the target folder, where they can be built."""
    version = subprocess.check_output([program, "--version"], text=True).split()[1]
    folder = TOOLS / "bench" / version
    shutil.rmtree(folder, ignore_errors=True)
    (released,) = ROOT.glob("tests/releases/*/sdks.tar.gz")
    with tarfile.open(released) as archive:
        package = archive.extractfile("src/sdk/typescript/package.json")
        if package and json.load(package)["version"] == version:
            archive.extractall(folder)
            return folder / "src/sdk"
    shutil.copytree(ROOT / "src/sdk", folder, ignore=shutil.ignore_patterns("node_modules", "dist", "target"))
    return folder


def install_npm_packages() -> None:
    """Installs `NPM_PACKAGES`, unless the target folder already has these major versions."""
    installed = TOOLS / "bench/node_modules/.installed"
    wanted = " ".join(NPM_PACKAGES)
    if installed.exists() and installed.read_text() == wanted:
        return

    install = ["npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "--no-fund", *NPM_PACKAGES]
    subprocess.run(install, cwd=TOOLS / "bench", stdout=sys.stderr, check=True)
    installed.write_text(wanted)


@functools.cache
def typescript_package(program: str) -> Path:
    package = sources(program) / "typescript"
    install_npm_packages()

    compiler = TOOLS / "bench/node_modules/.bin/tsc"
    subprocess.run([compiler, "--noCheck", "--declaration", "false", "--types", "null"], cwd=package, check=True)
    return package


def typescript_client(program: str, name: str) -> str:
    # Inside the package, the client can import the SDK by its name.
    return f"node {shutil.copy(CLIENTS / name, typescript_package(program))}"


@functools.cache
def java_client(program: str) -> str:
    core = sources(program) / "java/core"
    maven = ["mvn", "-B", "-q", f"-Dmaven.repo.local={TOOLS}/sdk-java/repository", "-DincludeScope=runtime"]
    subprocess.run([*maven, "compile", "dependency:copy-dependencies"], cwd=core, check=True)
    return f"java -cp {core}/target/classes:{core}/target/dependency/* {CLIENTS}/Creates.java"


@functools.cache
def go_client(name: str) -> str:
    """Builds a client on this checkout's SDK."""
    client = TOOLS / "bench/go" / name
    subprocess.run(["go", "build", "-buildvcs=false", "-o", client, f"./{name}"], cwd=CLIENTS / "go", check=True)
    return str(client)


def measure(trial: Trial, name: str, command: str) -> Figures:
    rate, cpu = map(float, trial.run(f"{command} http://{trial.apis[0]}", False).split())
    return {f"{name}/s": rate, f"{name} CPU us": cpu}


def start_redis(trial: Trial) -> None:
    """Starts the Redis of BullMQ, which syncs each write as a node does."""
    trial.spawn("redis-server --port 0 --unixsocket redis.sock --appendonly yes --appendfsync always")
    until((trial.folder / "redis.sock").exists)


def typescript(trial: Trial) -> Figures:
    """Creates from Node.js, 256 in flight, beside BullMQ. Needs npm and redis-server. $DATABASE_URL adds pg-boss."""
    client = typescript_client(trial.program, "creates.mjs")
    trial.found(1)
    figures = measure(trial, "xcron", f"{client} xcron 256")
    # The node's background work must not slow the peers down.
    trial.kill()
    if "DATABASE_URL" in os.environ:
        figures |= measure(trial, "pg-boss", f"{client} pg-boss 256")
    start_redis(trial)
    figures |= measure(trial, "BullMQ", f"{client} bullmq 256")
    return figures | {"xcron/BullMQ": figures["xcron/s"] / figures["BullMQ/s"]}


def python(trial: Trial) -> Figures:
    """Creates from Python: one caller, 32 threads, and 256 asyncio tasks. Needs the tools of scripts/sdk-python.sh."""
    client = f"env PYTHONPATH={sources(trial.program)}/python/src {TOOLS}/sdk-python/venv/bin/python {CLIENTS}/creates.py"
    trial.found(1)
    figures = measure(trial, "alone", f"{client} threads 1") | measure(trial, "threads", f"{client} threads 32")
    return figures | measure(trial, "asyncio", f"{client} asyncio 256")


def java(trial: Trial) -> Figures:
    """Creates from 256 Java threads. Needs a JDK and Maven."""
    client = java_client(trial.program)
    trial.found(1)
    return measure(trial, "threads", f"{client} 256")


CASES = [typescript, python, java]
