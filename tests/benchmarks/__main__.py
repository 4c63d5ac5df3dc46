"""Measures Klamm on this machine: alone, beside Apache Kafka, or beside an earlier commit.

Each round runs every row on every side, and the next round reverses the order of the sides. The command builds what it
needs in build/benchmarks. It exits with 1 if a row fails. See tests/benchmarks/README.md.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Sequence
from typing import Final

from benchmarks import pages, results, table
from benchmarks.builds import BUILDS, COMPILED, PURE, BuildError, commit_name, python_of
from benchmarks.driver import Driver
from benchmarks.environment import environment
from benchmarks.results import BEFORE, KAFKA, KLAMM
from benchmarks.row import Row, Side
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from klamm.cli.terminal.output import print_table

UNWANTED_VARIABLES: Final = ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "KLAMM_SPARE_CLUSTER")
"""Nodes and clients must run as they do for a user, with the build of their side and with cached bytecode."""


def main() -> int:
    """Measures, prints the table, and publishes the results if asked to."""
    arguments, rows = parse_arguments(sys.argv[1:])
    for name in UNWANTED_VARIABLES:
        os.environ.pop(name, None)
    try:
        sides = _sides(arguments)
    except (BuildError, NoKafkaToolsError) as error:
        print(error, file=sys.stderr)
        return 1
    began = time.monotonic()
    driver = Driver(rows, sides, arguments.scale, environment(arguments.build))
    driver.run(arguments.rounds, arguments.minutes, pages.save_pending if arguments.publish else lambda _: None)

    names = [side.name for side in sides]
    title = f"{KLAMM} is {commit_name()}, {arguments.build}"
    if arguments.before:
        title += f"; {BEFORE} is {commit_name(arguments.before)}, {arguments.before_build}"
    rounds = max(result.rounds for result in driver.results.values())
    print(f"{title}. Rounds: {rounds}, in {time.monotonic() - began:.0f} s. Medians (lowest..highest):\n")
    print_table(results.columns(names), list(results.lines(driver.results, names)))
    failures = [f"{key} failed: {error}" for key, result in driver.results.items() for error in result.errors]
    for failure in failures:
        print(failure)
    if arguments.publish:
        pages.publish(driver.results)
    return 1 if failures else 0


def _sides(arguments: argparse.Namespace) -> list[Side]:
    sides = [Side(KLAMM, python_of(None, arguments.build), dict(arguments.settings))]
    if arguments.before:
        sides.append(Side(BEFORE, python_of(arguments.before, arguments.before_build)))
    for side in sides:
        # The first start of a build compiles its bytecode, which must not be measured.
        side.start_cluster(1).close()
    if arguments.kafka:
        KafkaTools()  # fails now if there is no Java
        sides.append(Side(KAFKA))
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
    rows = [row for row in table.ROWS if row.key in keys]
    if given.kafka and not given.publish and (klamm_only := [row.key for row in rows if row.klamm_only]):
        parser.error(f"Apache Kafka cannot run {', '.join(klamm_only)}")
    if given.publish:
        if given.scale != 1 or given.settings:
            parser.error("--publish cannot be combined with --scale or --settings")
        _check_publishable(parser, given, keys)
    return given, rows


def _check_publishable(parser: argparse.ArgumentParser, given: argparse.Namespace, keys: set[str]) -> None:
    is_of_sdk = keys in (set(table.SETS["ordinary"]), set(table.SETS["services"]))
    is_beside_kafka = keys in ({"network"}, set(table.SETS["tail"]))
    if given.before and not (is_of_sdk or is_beside_kafka):
        parser.error(
            "--publish can be combined with --before only for the rows 'ordinary', 'services', 'network' and 'tail'"
        )
    if given.kafka:
        has_page = is_beside_kafka or (keys <= set(table.SETS["page"]) and given.build == COMPILED)
    else:
        has_page = is_of_sdk or keys == set(table.SETS["scaling"])
    if not has_page:
        parser.error(
            "--publish needs the rows 'ordinary', 'services' or 'scaling', 'network' or 'tail' with --kafka, "
            "or rows of 'page' with --kafka --build compiled"
        )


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
    add("--kafka", action="store_true", help="also measure Apache Kafka; needs Java")
    add("--before", metavar="COMMIT", help="also measure this commit, tag or branch")
    add("--build", choices=BUILDS, default=PURE, help="the build of Klamm (default: %(default)s)")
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
    add("--publish", action="store_true", help="write the results into docs/ (default rows: page)")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--rounds", type=int, default=5, help="how often each row runs (default: %(default)s)")
    length.add_argument("--minutes", type=float, help="run as many rounds as fit into this time, and at least one")
    return parser


def _setting(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"expected KEY=VALUE, not {text}")
    return key, value


if __name__ == "__main__":
    sys.exit(main())
