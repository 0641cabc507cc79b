"""Runs the test of doc/start/tutorial.md on the files that the tutorial gives, and its shop through faults."""

import os
import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from order_faults import OrderFaults
from support import program

import xcron

HERE = Path(__file__).parent
TUTORIAL = next(
    path
    for path in [HERE.parent / "tutorial.md", *(up / "doc/start/tutorial.md" for up in HERE.parents)]
    if path.exists()
)
FILES = dict(re.findall(r"```\w+\n# (\S+)\n(.*?)```", TUTORIAL.read_text(), re.DOTALL))


def test_the_tutorial_passes_its_own_test(tmp_path):
    assert list(FILES) == ["shop.py", "xcron.yaml", "test_shop.py"]
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/xcron").symlink_to(program())
    path = f"{tmp_path / 'bin'}{os.pathsep}{os.environ['PATH']}"

    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-q"],
        cwd=tmp_path,
        env=os.environ | {"PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )

    assert "4 passed" in result.stdout, result.stdout + result.stderr


class TestOrders(OrderFaults):
    @pytest.fixture
    def orders(self, xcron_node, monkeypatch, tmp_path):
        monkeypatch.chdir(tmp_path)
        names, client = {}, xcron_node.client
        exec(FILES["shop.py"], names)
        app = names["create_app"](client, xcron.Receiver(xcron_node.secret(), origins=xcron_node.url))
        app.testing = True
        monkeypatch.setenv("SHOP", xcron_node.serve(app))
        yield SimpleNamespace(
            timers=app.config["TIMERS"],
            sql=app.config["SQL"],
            place=lambda: app.test_client().put("/orders/1"),
            pay=lambda: app.test_client().post("/orders/1/payment").status_code == 200,
        )
        app.config["TIMERS"].close()
