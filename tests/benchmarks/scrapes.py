"""How long a scrape of /metrics takes with 10,000 partitions, and how long it holds a producer up.

    python tests/benchmarks/scrapes.py

The cluster is that of console_pages.py. A producer sends one record after another: by turns without and with a scrape
each second. docs/operations/monitoring.md has the results.
"""

from __future__ import annotations

import statistics
import sys
import time
import urllib.request
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from benchmarks.console_pages import fill
from klamm.client import Producer
from klamm.deploy.local import LocalCluster

TURNS = 3
TURN_SECONDS = 5


def scrape(url: str, count: int) -> list[tuple[float, int]]:
    """Seconds and bytes of each scrape. Runs in another process, so that it does not hold the producer up itself."""
    direct, scrapes = urllib.request.build_opener(urllib.request.ProxyHandler({})), []
    for _ in range(count):
        began_s = time.perf_counter()
        with direct.open(url, timeout=60) as response:
            size_bytes = len(response.read())
        scrapes.append((time.perf_counter() - began_s, size_bytes))
        time.sleep(max(0.0, 1 - scrapes[-1][0]))
    return scrapes


def produce(producer: Producer) -> list[float]:
    """The milliseconds until each record of one turn is acknowledged."""
    waits_ms, end_s = [], time.perf_counter() + TURN_SECONDS
    while (began_s := time.perf_counter()) < end_s:
        producer.send("t0", b"record", partition=0).get(timeout=60)
        waits_ms.append(1000 * (time.perf_counter() - began_s))
    return waits_ms


def main() -> None:
    waits_ms: dict[str, list[float]] = {"without scrapes": [], "with scrapes": []}
    scrapes = []
    with LocalCluster(brokers=1, controllers=1, combined=True, spare=False) as cluster:
        fill(cluster.bootstrap_servers)
        (url,) = cluster.metrics_urls
        with (
            ProcessPoolExecutor(1, get_context("spawn")) as scraper,
            Producer(bootstrap_servers=cluster.bootstrap_servers, linger_ms=0) as producer,
        ):
            scraper.submit(scrape, url, 0).result()
            produce(producer)
            for _ in range(TURNS):
                waits_ms["without scrapes"] += produce(producer)
                scraping = scraper.submit(scrape, url, TURN_SECONDS)
                waits_ms["with scrapes"] += produce(producer)
                scrapes += scraping.result()
    seconds = [each for each, _ in scrapes]
    print(
        f"a scrape: median {statistics.median(seconds):.2f} s, slowest {max(seconds):.2f} s, {scrapes[-1][1]:,} bytes"
    )
    for name, waits in waits_ms.items():
        high = statistics.quantiles(waits, n=100)[-1]
        print(f"{name}: median {statistics.median(waits):.1f} ms, 99th percentile {high:.1f}, slowest {max(waits):.1f}")


if __name__ == "__main__":
    main()
