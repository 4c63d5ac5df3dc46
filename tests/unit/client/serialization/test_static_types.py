"""mypy and pyright know the types of keys and values, and find mistakes with them."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from harness.repository import ROOT

PROGRAM = """\
from dataclasses import dataclass
from typing import Any, assert_type

import msgspec
import pydantic
from google.protobuf.duration_pb2 import Duration
from klamm.client import AsyncConsumer, AsyncProducer, AsyncShareConsumer, Consumer, ConsumerRecord, Producer
from klamm.client import ShareConsumer, tracing
from klamm.schemas import Registry

class Order(pydantic.BaseModel):
    item: str

class Refund(msgspec.Struct):
    cents: int

@dataclass
class Line:
    count: int

def bill(record: ConsumerRecord[Order]) -> None: ...
def repay(record: ConsumerRecord[Refund]) -> None: ...

orders = Consumer("t", value_type=Order, key_type=str, registry=Registry())
for record in orders:
    assert_type(record.value, Order)
    assert_type(record.key, str)
    bill(record)
    repay(record)  # wrong
    print(record.value.price)  # wrong
orders.run(bill, Producer(value_type=Line))
orders.run(repay)  # wrong
orders.run_batches(lambda records: assert_type(records[0].value, Order))
orders.run_batches(bill)  # wrong
assert_type(orders.poll().popitem()[1][0].value, Order)
assert_type(next(Consumer("t")).value, Any)
assert_type(next(Consumer("t", value_type=Duration)).value, Duration)
assert_type(next(Consumer("t", value_type=Order | Line)).value, Order | Line)
assert_type(next(tracing.Consumer("t", value_type=Line)).value, Line)
assert_type(next(ShareConsumer("t", value_type=Refund)).value, Refund)
assert_type(next(Consumer("t", value_type={"t": Order}, key_type=str | None)).key, str | None)
assert_type(next(Consumer("t", value_type=list[Order] | None)).value, list[Order] | None)
print(next(Consumer("t", value_type=Order | None)).value.item)  # wrong
Consumer("t", value_type=Order, registry="http://localhost:8081")  # wrong

with Producer(value_type=Order, key_type=str) as producer:
    producer.send("t", Order(item="tea"), key="ann")
    producer.send("t", Line(1))  # wrong
    producer.send("t", Order(item="tea"), key=1)  # wrong

with Producer[Order | Line](value_type={"orders": Order, "lines": Line}, key_type={"orders": str}) as results:
    results.send("lines", Line(1))
    results.send("lines", Refund(1))  # wrong
Producer(value_type={"orders": Order, "lines": Line | None}).send("lines", Line(1))
types = {"orders": Order, "lines": Line}
Producer(value_type=types).send("lines", Line(1))
Producer[Order](value_type={"lines": Line})  # wrong
assert_type(next(Consumer("t", value_type={"t": Order})).value, Order)
assert_type(next(ShareConsumer[Order | Line]("t", value_type={"t": Order, "u": Line})).value, Order | Line)

async def main() -> None:
    async with AsyncConsumer("t", value_type=Order) as consumer:
        assert_type((await consumer.getone()).value, Order)
        assert_type((await consumer.getmany()).popitem()[1][0].value, Order)
        await consumer.run(bill, AsyncProducer(value_type=Line))
        await consumer.run(repay)  # wrong
        async for record in consumer:
            assert_type(record.value, Order)
    async for job in AsyncShareConsumer("t", value_type=Line):
        assert_type(job.record.value, Line)
    await AsyncProducer(value_type=Order).send_and_wait("t", b"tea")  # wrong
"""
OPTIONS = {"mypy": ["--strict", "--follow-imports=silent"], "pyright": ["--pythonpath", sys.executable]}


@pytest.mark.job("sdk")
@pytest.mark.parametrize("checker", ["pyright", "mypy"])
def test_exactly_the_mistakes_are_flagged(checker: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")  # otherwise it asks PyPI for a newer version
    (tmp_path / "klamm").symlink_to(ROOT)
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", checker, *OPTIONS[checker], "program.py"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    flagged = {int(number) for number in re.findall(r"program\.py:(\d+):(?:\d+ -)? error", ended.stdout)}
    wrong = {number for number, line in enumerate(PROGRAM.splitlines(), start=1) if line.endswith("# wrong")}
    assert flagged == wrong, ended.stdout + ended.stderr
