"""The programs of docs/use/recipes.md. tests/contract/processors/test_running_totals.py runs the last one."""

import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from harness.samples import run_python, sample
from harness.waiting import COMMAND_TIMEOUT_S
from klamm.testing import Kit


def test_read_prints_the_committed_records(klamm: Kit, tmp_path: Path) -> None:
    orders = klamm.topic("orders")
    orders.seed(["tea", "milk"])
    orders.seed(["salt"], aborted=True)
    program = sample("recipe-read") + "print(len(last_ten))"
    assert run_python(program, tmp_path, klamm.environment()).split() == ["tea", "milk", "2"]


def test_a_replay_has_the_whole_day_and_no_other(klamm: Kit, tmp_path: Path) -> None:
    orders = klamm.topic("orders", settings={"retention.ms": -1})
    for day in (29, 30, 31, 29, 30):
        orders.seed([day], key="ann", headers={"shop": "web"}, timestamp=datetime(2026, 1, day, tzinfo=UTC))
    run_python(sample("recipe-replay"), tmp_path, klamm.environment())
    replayed = klamm.topic("orders.replay").records()
    assert [(record.key, record.json) for record in replayed] == [(b"ann", 30)] * 2


@pytest.mark.parametrize(("newest", "printed"), [("3", "3"), (None, "None")])
def test_a_view_has_the_newest_value_and_its_own_write(
    klamm: Kit, tmp_path: Path, newest: str | None, printed: str
) -> None:
    prices = klamm.topic("prices", partitions=2)
    prices.seed(["2", newest], key="tea")
    prices.seed(["1"], key="milk")
    assert run_python(sample("recipe-view"), tmp_path, klamm.environment()).split() == [printed, "400"]


def test_the_nightly_job_bills_each_order_once_through_kills(klamm: Kit, tmp_path: Path) -> None:
    orders, invoices = klamm.topic("orders", partitions=3), klamm.topic("invoices")
    orders.seed(list(range(300)), key=str)
    dying = "    import os, time\n    time.sleep(0.005)\n    if next(calls) == 70:\n        os.kill(os.getpid(), 9)\n"
    program = "calls = iter(range(10**6))\n" + sample("recipe-nightly").replace(
        "\n\nwith orders", f"{dying}\n\nwith orders"
    )
    for _ in range(2):
        killed = subprocess.run([sys.executable, "-c", program], timeout=COMMAND_TIMEOUT_S, check=False)
        assert killed.returncode == -9
    for count in (300, 301):
        run_python(sample("recipe-nightly"), tmp_path, klamm.environment())
        assert sorted(invoice.json for invoice in invoices.wait_for(count=count)) == list(range(count))
        orders.seed([count])


def test_each_caller_gets_its_own_reply(klamm: Kit, tmp_path: Path) -> None:
    klamm.topic("requests").seed(["earlier"], key="another caller")
    klamm.topic("replies")
    service = tmp_path / "service.py"
    service.write_text(sample("recipe-reply"))
    klamm.run([sys.executable, str(service)])
    program = sample("recipe-request") + "print(ask(b'again'))"
    assert run_python(program, tmp_path, klamm.environment()).split() == ["b'HELLO'", "b'AGAIN'"]
