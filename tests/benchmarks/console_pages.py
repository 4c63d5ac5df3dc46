"""How long the console's pages take for a cluster with 10,000 partitions: the slowest of five requests for each.

    python tests/benchmarks/console_pages.py

Broker, controller and console share the machine.
"""

from __future__ import annotations

import asyncio
import time

import httpx
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.console.app import make_app
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster

TOPICS = 10
PARTITIONS = 1_000
RECORDS = 2_000
REQUESTS = 5
PAGES = {
    "Live": "/",
    "Topics": "/topics",
    "one topic": "/topics/t0?page=7",
    "Messages, newest": "/topics/t0/messages",
    "Messages, search for a text": "/topics/t0/messages?text=99",
    "Groups": "/groups",
    "one group with offsets in all partitions": "/groups/all",
    "where its offsets would go": "/groups/all?to=start",
    "Transactions": "/transactions",
    "Clients": "/clients",
    "Brokers": "/brokers",
    "one broker": "/brokers/1",
    "Access": "/access",
    "Learn": "/learn",
}


def fill(servers: str) -> None:
    """Creates the topics, a group, and some records in one of the topics."""
    with Admin(bootstrap_servers=servers) as admin:
        for topic in range(TOPICS):
            admin.create_topics([NewTopic(f"t{topic}", PARTITIONS, 1)], timeout_ms=120_000)
        every = [TopicPartition(f"t{topic}", number) for topic in range(TOPICS) for number in range(PARTITIONS)]
        admin.alter_consumer_group_offsets("all", dict.fromkeys(every, 0))
    with Producer(bootstrap_servers=servers) as producer:
        for number in range(RECORDS):
            producer.send("t0", b'{"number": %d}' % number, partition=number % PARTITIONS)


async def measure(servers: str) -> None:
    """Prints a line for each page."""
    visitors = Visitors({"bootstrap_servers": servers}, None, with_login=False)
    transport = httpx.ASGITransport(make_app(visitors, ["console"]))
    async with httpx.AsyncClient(
        transport=transport, base_url="http://console", follow_redirects=True, timeout=120
    ) as client:
        client.base_url = (await client.get(f"/?token={visitors.token}")).url
        for name, path in PAGES.items():
            slowest_s = 0.0
            for _ in range(REQUESTS):
                began_s = time.perf_counter()
                (await client.get(path)).raise_for_status()
                slowest_s = max(slowest_s, time.perf_counter() - began_s)
            print(f"| {name} | {slowest_s:.2f} s |", flush=True)
    await visitors.close()


def main() -> None:
    with LocalCluster(brokers=1, controllers=1, spare=False) as cluster:
        fill(cluster.bootstrap_servers)
        asyncio.run(measure(cluster.bootstrap_servers))


if __name__ == "__main__":
    main()
