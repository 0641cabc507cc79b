#!/usr/bin/env bash
# Installs this checkout's Python SDK and its peers into the folder WORK, and writes the program WORK/shop.
set -euo pipefail
[ $# = 1 ] || { echo 'usage: install.sh WORK' >&2 && exit 2; }
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
work=$(realpath -m "$1")

pip() { PIP_ROOT_USER_ACTION=ignore "$work/venv/bin/python" -m pip --disable-pip-version-check --quiet "$@"; }

[ -x "$work/venv/bin/python" ] || python3 -m venv "$work/venv"
pip install --upgrade fastapi httptools uvicorn uvloop bullmq saq streaq 'redis[hiredis]'
# pip installs a folder again even if its version is unchanged.
pip install "$here/../../../../../src/sdk/python"

cp "$here/price_shop.py" "$work"
printf '#!/usr/bin/env bash\nexec %q %q "$@"\n' "$work/venv/bin/python" "$work/price_shop.py" >"$work/shop"
chmod +x "$work/shop"
