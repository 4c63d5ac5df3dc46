"""Runs Apache Kafka's own tests against Klamm, and compares the results with expectations.toml. See tests/README.md."""

import argparse
import sys
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from contract.kafka_tests.expectations import Expectations
from contract.kafka_tests.session import ClassResult, Session
from contract.kafka_tools import kafka_tests_class_path
from harness.repository import ROOT

LOGS: Final = ROOT / "build" / "kafka-tests"


class Run:
    """Hands out the classes to the sessions, and collects their results."""

    def __init__(self, expectations: Expectations, classes: list[str]) -> None:
        self.waiting = deque(classes)
        self.results: list[ClassResult] = []
        self.surprises: list[str] = []
        self._expectations = expectations

    def take_class(self) -> ClassResult | None:
        try:
            name = self.waiting.popleft()
        except IndexError:
            return None
        return ClassResult(name, LOGS / f"{name}.log")

    def report(self, result: ClassResult) -> None:
        surprises = self._expectations.surprises(result.name, result.passed, result.failed)
        self.results.append(result)
        self.surprises += [f"{result.short_name}: {surprise}" for surprise in surprises]
        verdict = f"NOT AS EXPECTED; see {result.log}" if surprises else "as expected"
        print(f"{result.short_name}: {len(result.passed)} passed, {len(result.failed)} failed, {verdict}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m contract.kafka_tests", description=__doc__)
    parser.add_argument("classes", nargs="*", help="by default, all listed ones; others need their package")
    parser.add_argument("--workers", type=int, default=2, help="how many classes run at the same time")
    arguments = parser.parse_args()

    expectations = Expectations.load()
    run = Run(expectations, [expectations.full_name(name) for name in arguments.classes or expectations.passing])
    class_path = kafka_tests_class_path()
    LOGS.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(arguments.workers) as pool:
        sessions = [Session(run.take_class, run.report) for _ in range(arguments.workers)]
        try:
            for future in [pool.submit(session.run, class_path) for session in sessions]:
                future.result()
        finally:
            run.waiting.clear()  # after an error or Ctrl-C, no further class begins

    passed = sum(len(result.passed) for result in run.results)
    failed = sum(len(result.failed) for result in run.results)
    print(f"{passed} tests passed, and {failed} failed or do not apply.", *run.surprises, sep="\n")
    return 1 if run.surprises else 0


if __name__ == "__main__":
    sys.exit(main())
