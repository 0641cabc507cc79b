"""Lists the public paths that a release had and that are gone. cargo-semver-checks misses those that lead into another crate.

Usage: reexports.py BASELINE CURRENT. Both are folders of rustdoc JSON, which scripts/semver.sh writes.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def paths_below(index: dict[str, Any], module: Any, prefix: str) -> Iterator[str]:
    for item_id in module["items"]:
        item = index[str(item_id)]
        if item["visibility"] != "public":
            continue

        name = item["name"]
        definition = item["inner"]
        if export := definition.get("use"):
            name = export["name"]
            # The index lacks the items of other crates.
            definition = index.get(str(export["id"]), {}).get("inner", {})
            if export["is_glob"] and "module" in definition:
                yield from paths_below(index, definition["module"], prefix)
                continue

        yield f"{prefix}::{name}"
        if "module" in definition:
            yield from paths_below(index, definition["module"], f"{prefix}::{name}")


def public_paths(folder: Path) -> set[str]:
    paths: set[str] = set()
    for file in folder.iterdir():
        crate = json.loads(file.read_bytes())
        root = crate["index"][str(crate["root"])]
        paths.update(paths_below(crate["index"], root["inner"]["module"], root["name"]))
    return paths


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)

    released = public_paths(Path(sys.argv[1]))
    removed = released - public_paths(Path(sys.argv[2]))
    if removed:
        sys.exit("\n".join(f"removed: {path}" for path in sorted(removed)))
    print(f"All {len(released)} released paths exist.")


if __name__ == "__main__":
    main()
