"""How the output of Apache Kafka's tools is read and checked. No tool runs here."""

import pytest
from benchmarks import perf_tools
from benchmarks.loads import ClientError

OUTPUTS = {
    "ProducerPerformance": """\
400 records sent, 80.0 records/sec (0.08 MB/sec), 9.1 ms avg latency, 20.0 ms max latency.
1000 records sent, 123.5 records/sec (0.12 MB/sec), 9.00 ms avg latency, 20.00 ms max latency, 8 ms 50th, \
15 ms 95th, 18 ms 99th, 20 ms 99.9th.
""",
    "ConsumerPerformance": """\
start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, \
fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec
2026-01-01 00:00:00:000, 2026-01-01 00:00:04:000, 0.9537, 0.2384, 1000, 250.0000, 3500, 500, 1.9073, 2000.0000
""",
}


@pytest.fixture(autouse=True)
def tools_print_these(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(perf_tools, "_run", lambda tool, *_: OUTPUTS[tool])


def test_the_producer_has_the_rate_of_the_whole_run() -> None:
    assert perf_tools.produce("nowhere:1", "it", 1000) == 123.5


def test_the_time_to_join_the_group_does_not_count() -> None:
    assert perf_tools.consume("nowhere:1", "it", 1000) == 2000


def test_a_tool_that_misses_records_fails() -> None:
    with pytest.raises(ClientError, match="sent 1000 of 1001"):
        perf_tools.produce("nowhere:1", "it", 1001)
    with pytest.raises(ClientError, match="got 1000 of 1001"):
        perf_tools.consume("nowhere:1", "it", 1001)
