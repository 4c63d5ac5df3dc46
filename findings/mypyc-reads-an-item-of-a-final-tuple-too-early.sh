#!/usr/bin/env bash
# mypyc 2.5.0 (PyPI: mypy) compiles a module without a warning, and the module then fails at its import: a Final name takes
# an item of a Final tuple of floats that is defined in the line before. The interpreter runs the same module. So a
# package needs a test that imports its compiled build; the type check does not show this.
#
# Seen: NameError: value for final name "LIMITS" was not set
# Exit code 1 if versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check mypy==2.5.0 setuptools==80.9.0
cat >limits.py <<'END'
from typing import Final

LIMITS: Final = (0.5, 1.0, 2.5)
LOWEST: Final = LIMITS[0]
END
echo "interpreted: $(venv/bin/python -c 'import limits; print(limits.LOWEST)')"
MYPYC_OPT_LEVEL=0 venv/bin/mypyc limits.py >/dev/null
seen=$(venv/bin/python -c 'import limits; print(limits.LOWEST)' 2>&1 | tail -n 1 || true)
echo "compiled: $seen"
[[ "$seen" == 'NameError: value for final name "LIMITS" was not set' ]]
