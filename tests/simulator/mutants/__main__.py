"""Plants each bug, and checks that a seed or a scripted test finds it. The exit code is 1 if a bug survives."""

import argparse
import sys
from concurrent.futures import as_completed

from simulator.mutants import MUTANTS_BY_NAME, table
from simulator.mutants.hunt import SCRIPTED_TEST, hunt
from simulator.worlds.table import worker_pool


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m simulator.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="mutants of README.md; the default is all of them")
    parser.add_argument("--rule", help="only the mutants of this rule, such as 12 or D3")
    parser.add_argument("--seeds-only", action="store_true", help="use seeds even if a mutant has a scripted test")
    parser.add_argument("--seconds", type=float, default=180, help="the processor time for the seeds of one mutant")
    parser.add_argument("--jobs", type=int, default=2, help="worker processes")
    parser.add_argument("--write", action="store_true", help="keep the results in tests/simulator/mutants/README.md")
    given = parser.parse_args()
    if unknown := sorted(set(given.names) - set(MUTANTS_BY_NAME)):
        parser.error(f"there is no mutant {', '.join(unknown)}")
    names = given.names or list(MUTANTS_BY_NAME)
    if given.rule is not None:
        of_rule = table.mutants_of_rule(given.rule)
        names = [name for name in names if name in of_rule]
    if not names:
        parser.error(f"there is no mutant of rule {given.rule}")

    last_seeds = table.last_seeds()
    results = []
    with worker_pool(given.jobs) as workers:
        hunts = [
            workers.submit(hunt, name, last_seeds.get(name), given.seconds, seeds_only=given.seeds_only)
            for name in names
        ]
        for finished in as_completed(hunts):
            result, cpu_s = finished.result()
            results.append(result)
            print(f"{cpu_s:5.1f} s  {result}", flush=True)
            if given.write:
                table.write([result])

    survivors = [result for result in results if result.found_by is None]
    scripted = sum(result.found_by == SCRIPTED_TEST for result in results)
    print(f"{len(results) - len(survivors)} of {len(results)} mutants were found, {scripted} of them by scripted tests")
    for result in survivors:
        print(result)
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
