"""Prints the processor time of a sink's commit in the second and the last tenth. Arguments: SERVERS TOPIC COMMITS."""

from __future__ import annotations

import sys
import tempfile
import threading
import time
from typing import Any

from klamm.client import Producer
from klamm.tables import sink
from klamm.tables.iceberg.table import SinkTable


def main(servers: str, topic: str, count: int) -> None:
    times: list[float] = []
    stop, commit = threading.Event(), SinkTable.commit

    def commit_and_write(*arguments: Any) -> bool:
        done = commit(*arguments)
        times.append(time.process_time())
        if len(times) > count:
            stop.set()
        for number in range(200 * len(times), 200 * len(times) + 200):
            producer.send(topic, b'{"order": %d, "item": "tea", "price": 1.5}' % number, partition=len(times) % 6)
        producer.flush()
        return done

    setattr(SinkTable, "commit", commit_and_write)  # noqa: B010
    with Producer(bootstrap_servers=servers, linger_ms=1000) as producer, tempfile.TemporaryDirectory() as folder:
        sink(topic, folder, every_s=0.02, stop=stop, bootstrap_servers=servers, registry_url="")
    tenth = count // 10
    print((times[2 * tenth] - times[tenth]) / tenth, (times[count] - times[count - tenth]) / tenth)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
