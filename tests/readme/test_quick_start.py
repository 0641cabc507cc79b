"""Follows the README's curl and Python examples in order on one node. scripts/sdk-python.sh runs this file."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def receiver(environ, start_response):
    start_response("204 No Content", [])
    return []


def run_block(language: str, code: str) -> None:
    if language == "python":
        subprocess.run([sys.executable, "-c", code], check=True, timeout=60)
        return

    for command in re.findall(r"^\$ (curl .*)", code, re.MULTILINE):
        subprocess.run(f"{command} --fail", shell=True, check=True, timeout=60)


@pytest.mark.parametrize("page", ["README.md", "doc/zh/README.md"])
def test_each_example_that_creates_a_task_gets_its_callback(page, xcron_node, monkeypatch):
    monkeypatch.setenv("XCRON_API", xcron_node.url)
    text = (ROOT / page).read_text(encoding="utf-8")
    text = text.replace("http://127.0.0.1:8000", xcron_node.url)
    text = text.replace("http://127.0.0.1:8009", xcron_node.serve(receiver))
    blocks = re.findall(r"```(console|python)\n(.*?)```", text, re.DOTALL)
    assert {language for language, _ in blocks} == {"console", "python"}

    for language, code in blocks:
        run_block(language, code)
        # A reader waits for the callback before going on.
        attempts = xcron_node.advance("10s")
        if "callback" in code:
            assert len(attempts) == 1, code
