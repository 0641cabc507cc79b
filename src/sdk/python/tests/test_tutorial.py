"""Runs the test of doc/tutorial.md on the files that the tutorial gives."""

import os
import re
import subprocess
import sys
from pathlib import Path

from support import program


def test_the_tutorial_passes_its_own_test(tmp_path):
    here = Path(__file__).parent
    tutorial = next(
        path
        for path in [here.parent / "tutorial.md", *(up / "doc/tutorial.md" for up in here.parents)]
        if path.exists()
    )
    files = re.findall(r"```\w+\n# (\S+)\n(.*?)```", tutorial.read_text(), re.DOTALL)
    assert [name for name, _ in files] == ["shop.py", "xcron.yaml", "test_shop.py"]
    for name, text in files:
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

    assert "3 passed" in result.stdout, result.stdout + result.stderr
