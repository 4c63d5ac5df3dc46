"""Runs each everyday task of docs/testing/index.md with each client library, and prints the slowest time of each."""

import argparse
import subprocess
import sys
from pathlib import Path


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.kit_tasks", description=__doc__)
    parser.add_argument("--rounds", type=int, default=20, help="how often each task runs (default: 20)")
    parser.add_argument("--only", default="", help='selects as `pytest -k` does, such as "retention and aiokafka"')
    arguments = parser.parse_args()
    options = ["-q", "-p", "campaigns.kit_tasks.rounds", f"--rounds={arguments.rounds}", "-k", arguments.only]
    return subprocess.call([sys.executable, "-m", "pytest", *options, str(Path(__file__).with_name("tasks.py"))])


if __name__ == "__main__":
    sys.exit(main())
