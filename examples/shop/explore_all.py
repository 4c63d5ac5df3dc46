"""Lets the explorer search each planted bug and the fixed shop, and prints what it finds and how long that takes.

The exit code is 1 if it misses a bug, or reports one in the fixed shop.
"""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

from bugs import BUGS


def explore(bug):
    """Returns whether the result is the right one."""
    began = time.monotonic()
    options = ["-q", "--tb=line", "-m", "klamm_explore", "-p", "no:cacheprovider"]
    result = subprocess.run(
        [sys.executable, "-m", "pytest", *options, *sys.argv[1:]],
        env={**os.environ, "SHOP_BUG": bug},
        cwd=Path(__file__).parent,
        capture_output=True,
        text=True,
        check=False,
    )
    summary = re.search(r"= Klamm's explorer =+\n\S+ (.*\n(?:  .*\n)*)", result.stdout)
    is_right = "Smallest cause:" in result.stdout if bug else result.returncode == 0
    print(f"{bug or 'the fixed shop'}: {'as expected' if is_right else 'WRONG'}, {time.monotonic() - began:.0f} s")
    print(f"  {summary[1]}" if summary and is_right else result.stdout + result.stderr, flush=True)
    return is_right


if __name__ == "__main__":
    results = [explore(bug) for bug in (*BUGS, "")]
    sys.exit(0 if all(results) else 1)
