"""Apache Kafka's own benchmark tools, with their default settings and the JVM options of their start scripts.

Each run starts a new JVM, as it would from a shell. The figures are those that the tool prints.
"""

import re
from typing import Final

from benchmarks.apache_kafka import COLLECTOR
from benchmarks.loads import ClientError, output_of
from contract.kafka_tools import KafkaTools

RECORD_SIZE: Final = 1000
HEAPS: Final = {"ProducerPerformance": "-Xmx512M", "ConsumerPerformance": "-Xmx512M"}


def produce(servers: str, topic: str, count: int) -> float:
    """Returns the records per second of kafka-producer-perf-test. :raises ClientError: it did not send all."""
    size, unthrottled = ("--record-size", str(RECORD_SIZE)), ("--throughput", "-1")
    output = _run("ProducerPerformance", servers, topic, count, *size, *unthrottled)
    # Only the last line has percentiles. The others report the progress.
    sent, rate = _numbers(r"^(\d+) records sent, ([\d.]+) records/sec .* 99th", output)
    if sent != count:
        raise ClientError(f"the producer tool sent {sent:.0f} of {count} records")
    return rate


def consume(servers: str, topic: str, count: int) -> float:
    """Returns the records per second of kafka-consumer-perf-test after it has joined its group (`fetch.nMsg.sec`).

    :raises ClientError: it got another number of records.
    """
    # By default it gives up after 10 s without a record, which a cluster's first group can need to form.
    output = _run("ConsumerPerformance", servers, topic, count, "--timeout", "60000")
    head, values = output.splitlines()[0], output.splitlines()[-1]
    columns = dict(zip(head.split(", "), values.split(", "), strict=True))
    if (got := int(columns["data.consumed.in.nMsg"])) != count:
        raise ClientError(f"the consumer tool got {got} of {count} records")
    return float(columns["fetch.nMsg.sec"])


def _numbers(pattern: str, output: str) -> list[float]:
    found = re.search(pattern, output, re.MULTILINE)
    if found is None:
        raise ClientError(f"a tool printed no result: {output[-1500:]}")
    return [float(text) for text in found.groups()]


def _run(tool: str, servers: str, topic: str, count: int, *others: str) -> str:
    # In other locales, the tools print decimal commas.
    java = ("java", HEAPS[tool], *COLLECTOR, "-Duser.language=en", "-Duser.country=US", "-cp", KafkaTools().class_path)
    arguments = ("--bootstrap-server", servers, "--topic", topic, "--num-records", str(count), *others)
    return output_of([*java, f"org.apache.kafka.tools.{tool}", *arguments])
