"""`make chaos MINUTES=n`: a fault campaign on real processes, judged by the checker. Exit code 1 on any anomaly.

`python tests/campaigns/chaos/run.py --minutes 2 --seed 7` repeats the plan of seed 7; whom a fault hits depends on the
run. With root and iproute2 every node is on a host of its own; without, the campaign says so and makes no cuts.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from random import SystemRandom

TESTS = Path(__file__).resolve().parents[2]
sys.path[:] = [str(TESTS), *(entry for entry in sys.path if Path(entry).resolve() != Path(__file__).resolve().parent)]

from campaigns.chaos.campaign import ALL_PARTITIONS, Campaign, CampaignResult, CampaignSettings, commit, python_path  # noqa: E402
from campaigns.chaos.guard import FOLDER_PREFIX, sweep_dead_campaigns  # noqa: E402
from campaigns.chaos.nemesis import CHANGES, FaultKind  # noqa: E402
from campaigns.chaos.summary import as_text  # noqa: E402
from campaigns.chaos.users import is_secure  # noqa: E402

_SHOWN_MAX = 20


def main() -> int:
    """Runs one campaign; returns the exit code."""
    arguments = _arguments()
    os.environ["PYTHONPATH"] = python_path()
    parent = Path(tempfile.gettempdir())
    for words in sweep_dead_campaigns(parent):
        print(words)
    folder = parent / f"{FOLDER_PREFIX}{os.getpid()}"
    seed = SystemRandom().randrange(1 << 32) if arguments.seed is None else arguments.seed
    kinds = frozenset(FaultKind[name] for name in arguments.only) if arguments.only else None
    settings = CampaignSettings(
        seed=seed,
        seconds=arguments.minutes * 60,
        folder=folder,
        workers=arguments.workers,
        pace_s=arguments.pace_ms / 1000,
        loopback=arguments.loopback,
        kinds=kinds,
        secure=_is_secure(arguments, seed, kinds),
    )
    print(f"fault campaign of {arguments.minutes:g} min, commit {commit()}, seed {seed}; files in {folder}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # as Ctrl-C: what was made is removed
    try:
        result = Campaign(settings).run()
    except KeyboardInterrupt:
        print(f"stopped; what there is of the history is in {folder}")
        return 130
    text = report(result)
    print(text)
    (folder / "report.txt").write_text(text, encoding="utf-8")
    if result.ok:
        for data in folder.glob("nodes/*-disk"):
            shutil.rmtree(data)
    print(f"history, report and logs are in {folder}")
    return 0 if result.ok else 1


def report(result: CampaignResult) -> str:
    """The table, and all that was found."""
    lines = []
    verdict = result.verdict
    if verdict is not None:
        names = [f"{topic}-{number}" for topic, number in ALL_PARTITIONS]
        lines += ["", as_text(verdict.statistics, result.passed, names), ""]
        lines += [f"NOT JUDGED: {words}" for words in verdict.unchecked]
        lines += [f"ANOMALY {name.value}: {count}" for name, count in sorted(verdict.counts.items())]
        for anomaly in verdict.anomalies[:_SHOWN_MAX]:
            where = "" if anomaly.partition is None else f", partition {anomaly.partition} ({names[anomaly.partition]})"
            lines.append(f"  {anomaly.name.value}{where}: {anomaly.description}")
            lines.append(f"    entries {', '.join(map(str, anomaly.entries[:10]))}")
    lines += [f"TROUBLE: {words}" for words in result.trouble]
    anomalies = 0 if verdict is None else verdict.counts.total()
    lines.append(f"{anomalies} anomalies, {len(result.trouble)} other findings")
    return "\n".join(lines)


def _is_secure(arguments: argparse.Namespace, seed: int, kinds: frozenset[FaultKind] | None) -> bool:
    """What was asked for, or what the seed says."""
    if arguments.secure is not None:
        return bool(arguments.secure)
    return bool(kinds & CHANGES) if kinds is not None else is_secure(seed)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--minutes", type=float, default=2.0, help="how long faults are inflicted (2)")
    parser.add_argument("--seed", type=int, help="of the plan and the workload; drawn and printed by default")
    parser.add_argument("--workers", type=int, default=4, help="threads of each of the client programs (4)")
    parser.add_argument("--pace-ms", type=float, default=30.0, help="mean rest between a thread's operations (30)")
    parser.add_argument("--loopback", action="store_true", help="all nodes on this host: no cuts")
    parser.add_argument(
        "--secure",
        action=argparse.BooleanOptionalAction,
        help="whether clients need TLS and a login, and nodes certificates; by default, the seed decides",
    )
    parser.add_argument("--only", action="append", choices=[kind.name for kind in FaultKind], help="these faults alone")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
