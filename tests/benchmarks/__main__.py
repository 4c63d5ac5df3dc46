"""Measures Klamm on this machine: alone, beside Apache Kafka, or beside an earlier commit.

Each round runs every row on every side, and the next round reverses the order of the sides. The command builds what it
needs in build/benchmarks. It exits with 1 if a row fails. See tests/benchmarks/README.md.
"""

import argparse
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from benchmarks import results, table
from benchmarks.builds import BUILDS, COMPILED, BuildError, commit_name, python_of
from benchmarks.driver import Driver
from benchmarks.pages import UNSTEADY_ROUNDS
from benchmarks.publication import PAGE, Publication
from benchmarks.results import BEFORE, KAFKA, KLAMM, SYNCING_KAFKA
from benchmarks.row import SYNCS, Row, Side, log
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from klamm.cli.terminal.output import print_table

ROUNDS: Final = 3
UNWANTED_VARIABLES: Final = ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "KLAMM_SPARE_CLUSTER")
"""Nodes and clients must run as they do for a user, with the build of their side and with cached bytecode."""


def main() -> int:
    """Measures, prints the table, and publishes the results if asked to."""
    arguments, rows = parse_arguments(sys.argv[1:])
    for name in UNWANTED_VARIABLES:
        os.environ.pop(name, None)
    try:
        sides = _sides(arguments, rows)
    except (BuildError, NoKafkaToolsError) as error:
        print(error, file=sys.stderr)
        return 1
    began = time.monotonic()
    publication = Publication(arguments.page or PAGE, arguments.rounds, arguments.scale) if arguments.publish else None
    if publication is None:
        driver = Driver(rows, sides, arguments.scale, {}, lambda _: None)
    else:
        log(f"results are kept in {publication.progress_file}")
        driver = Driver(rows, sides, arguments.scale, publication.results, publication.save)
    try:
        driver.run(arguments.rounds, arguments.minutes)
        if publication is not None and (unsteady := [row for row in publication.unsteady_rows() if row in rows]):
            driver.run(UNSTEADY_ROUNDS, None, unsteady)
    except KeyboardInterrupt:
        log("stopped; the same command goes on from here" if publication else "stopped")
        return 130

    names = [side.name for side in sides]
    title = f"{KLAMM} is {commit_name()}, {arguments.build}"
    if arguments.before:
        title += f"; {BEFORE} is {commit_name(arguments.before)}, {arguments.before_build}"
    rounds = max((count for result in driver.results.values() for count in result.rounds.values()), default=0)
    print(f"{title}. Rounds: {rounds}, in {time.monotonic() - began:.0f} s. Medians (lowest..highest):\n")
    print_table(results.columns(names), list(results.lines(driver.results, names)))
    for failure in driver.failures:
        print(failure)
    if publication is not None:
        if missing := publication.missing_rows():
            print(f"The page is not written yet. Run the command again for these rows: {' '.join(missing)}")
        else:
            publication.write()
    return 1 if driver.failures else 0


def _sides(arguments: argparse.Namespace, rows: Sequence[Row]) -> list[Side]:
    syncs = True if arguments.publish else None
    sides = [Side(KLAMM, python_of(None, arguments.build), dict(arguments.settings), syncs=syncs)]
    if arguments.before:
        sides.append(Side(BEFORE, python_of(arguments.before, arguments.before_build)))
    for side in sides:
        # The first start of a build compiles its bytecode, which must not be measured.
        side.start_cluster(1).close()
    if arguments.kafka:
        KafkaTools()  # fails now if there is no Java
        sides += [Side(SYNCING_KAFKA, settings=SYNCS, syncs=True), Side(KAFKA, syncs=False)]
    return sides


def parse_arguments(words: Sequence[str]) -> tuple[argparse.Namespace, list[Row]]:
    """Returns the options and the rows to run. Exits with a message if they do not fit together."""
    parser = _parser()
    given = parser.parse_intermixed_args(words)
    given.before_build = given.before_build or given.build
    default = "page" if given.publish else "comparison" if given.kafka else "costs" if given.before else "quick"
    keys = {key for name in given.rows or [default] for key in table.SETS.get(name, (name,))}
    if unknown := keys - table.BY_KEY.keys():
        parser.error(f"there is no row {', '.join(sorted(unknown))}; --help lists the rows")
    if given.rounds < 1 or given.scale <= 0:
        parser.error("--rounds and --scale must be above 0")
    rows = [row for row in table.ROWS if row.key in keys]
    if given.publish:
        _check_publishable(parser, given, keys)
        given.kafka = True
    elif given.page:
        parser.error("--page needs --publish")
    elif given.kafka and (klamm_only := [row.key for row in rows if row.klamm_only]):
        parser.error(f"Apache Kafka cannot run {', '.join(klamm_only)}")
    return given, rows


def _check_publishable(parser: argparse.ArgumentParser, given: argparse.Namespace, keys: set[str]) -> None:
    if given.before or given.settings or given.build != COMPILED or given.minutes is not None:
        parser.error("--publish measures the defaults, and takes no --before, --setting, --build or --minutes")
    if others := keys - set(table.SETS["page"]):
        parser.error(f"the page has no figure of {', '.join(sorted(others))}")
    if given.page is None and (given.scale != 1 or given.rounds != ROUNDS):
        parser.error("with --scale or --rounds, --publish needs --page with a copy of the page")
    if given.page is not None and not given.page.is_file():
        parser.error(f"there is no file {given.page}; copy {PAGE} there first")


def _parser() -> argparse.ArgumentParser:
    rows = [f"  {row.key:21}{row.title}" for row in table.ROWS]
    sets = [f"  {name:21}{' '.join(keys)}" for name, keys in table.SETS.items()]
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks",
        description=__doc__,
        epilog="\n".join(["rows:", *rows, "", "sets of rows:", *sets]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("rows", nargs="*", help="rows or sets (default: quick; with --kafka, comparison; with --before, costs)")
    add("--kafka", action="store_true", help="also measure Apache Kafka, with syncs and without; needs Java")
    add("--before", metavar="COMMIT", help="also measure this commit, tag or branch")
    add("--build", choices=BUILDS, default=COMPILED, help="the build of Klamm (default: %(default)s)")
    add("--before-build", choices=BUILDS, help="the build of the earlier commit (default: the same)")
    add(
        "--setting",
        dest="settings",
        metavar="KEY=VALUE",
        type=_setting,
        action="append",
        default=[],
        help="a setting for the brokers of the working tree only; can be repeated",
    )
    add("--scale", type=float, default=1.0, help="the share of each row's work, such as 0.1 (default: 1)")
    add("--publish", action="store_true", help="measure what the performance page lacks, and write it; implies --kafka")
    add("--page", type=Path, metavar="FILE", help="with --publish, write this copy of the page instead")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--rounds", type=int, default=ROUNDS, help="how often each row runs (default: %(default)s)")
    length.add_argument("--minutes", type=float, help="run as many rounds as fit into this time, and at least one")
    return parser


def _setting(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"expected KEY=VALUE, not {text}")
    return key, value


if __name__ == "__main__":
    sys.exit(main())
