"""Builds this suite's applications on the SDKs of the previous release.

The frameworks and drivers are those that the SDKs' scripts have installed, so no download is needed.
"""

import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from matrix import TARGET
from world import APP, APPS, STACK, Build

TESTS = Path(__file__).parents[1]
SDKS = TESTS / "releases/6b0957a/sdks.tar.gz"


def build_old_release(folder: Path) -> Build:
    with tarfile.open(SDKS) as archive:
        archive.extractall(folder)
    shutil.copytree(APPS, folder / "apps", ignore=shutil.ignore_patterns("target", "test"))

    if APP == "typescript":
        compile_typescript(folder)
    elif APP == "java":
        compile_java(folder)
    elif STACK.built.startswith("sdk-go/"):
        compile_go(folder)

    python_path = f"{folder}/src/sdk/python/src:{os.environ['PYTHONPATH']}"
    return Build(apps=folder / "apps", target=folder, env={"PYTHONPATH": python_path})


def compile_typescript(folder: Path) -> None:
    (folder / "node_modules").symlink_to(TARGET / "sdk-typescript/node_modules")
    compiler = folder / "node_modules/.bin/tsc"
    app = shutil.copytree(folder / "apps/typescript", folder / "sdk-typescript/conformance")

    sdk = folder / "src/sdk/typescript"
    subprocess.run([compiler, "-p", "tsconfig.cjs.json", "--declaration", "false"], cwd=sdk, check=True)
    subprocess.run(["node", "scripts/commonjs.js"], cwd=sdk, check=True)
    shutil.copytree(sdk, app / "node_modules/xcron")

    subprocess.run([compiler, "--noCheck", "--module", "node16", "--types", "node", "node.cts"], cwd=app, check=True)


def compile_go(folder: Path) -> None:
    module = folder / "apps/go/go.mod"
    module.write_text(module.read_text().replace("../../../../src/", "../../src/"))

    # With the flags of scripts/sdk-go.sh, the build cache already has the dependencies.
    flags = ["-race", "-buildvcs=false", "-tags=sqlite,nomsgpack"]
    command = ["go", "build", *flags, "-o", f"{folder}/sdk-go/", f"./{Path(STACK.built).name}"]
    subprocess.run(command, cwd=module.parent, env=os.environ | {"GOWORK": "off"}, check=True)


def compile_java(folder: Path) -> None:
    jars = folder / "sdk-java/conformance"
    shutil.copytree(TARGET / "sdk-java/conformance", jars, ignore=shutil.ignore_patterns("xcron*", "app.jar"))

    classes = folder / "classes"
    sources = [path for path in folder.glob("**/src/main/java/**/*.java") if path.parent.name != "junit"]
    options = ["-J-XX:TieredStopAtLevel=1", "-parameters", "-encoding", "UTF-8", "-cp", f"{jars}/*", "-d", classes]
    subprocess.run(["javac", *options, *sources], check=True)
    for resources in folder.glob("src/sdk/java/*/src/main/resources"):
        shutil.copytree(resources, classes, dirs_exist_ok=True)

    subprocess.run(["jar", "cf", jars / "app.jar", "-C", classes, "."], check=True)
