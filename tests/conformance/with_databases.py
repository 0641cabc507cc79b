"""Runs a command beside empty databases, whose URLs are in POSTGRESQL_URL, MARIADB_URL and SQLITE_URL."""

import os
import subprocess
import sys
from contextlib import ExitStack

import databases


def main(command: list[str]) -> int:
    with ExitStack() as stack:
        for kind in "postgresql", "mariadb", "sqlite":
            os.environ[f"{kind.upper()}_URL"] = stack.enter_context(databases.serve(kind)).url
        return subprocess.call(command)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
