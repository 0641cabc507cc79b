"""The README's Python blocks, by the heading above each, and the example files."""

import re
from pathlib import Path

README = (Path(__file__).parent.parent / "README.md").read_text(encoding="utf-8")
FOLDER = Path(__file__).parent.parent / "examples"
EXAMPLES = {
    section.partition("\n")[0]: code
    for section in re.split(r"^#+ ", README, flags=re.MULTILINE)
    for code in re.findall(r"```python\n(.*?)```", section, re.DOTALL)
}


def example(name: str) -> str:
    return (FOLDER / name).read_text(encoding="utf-8")
