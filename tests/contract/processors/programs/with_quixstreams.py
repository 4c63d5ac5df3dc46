"""Collects the orders of each customer in RocksDB, exactly once, and writes the whole list after each order.

The arguments are the brokers' addresses, the name of its group and its output topic, and the folder for its state.
"""

import sys

from quixstreams import Application, State


def collect(order: str, state: State) -> str:
    orders = [*state.get("orders", []), order]
    state.set("orders", orders)
    return " ".join(orders)


servers, name, state_folder = sys.argv[1:]
app = Application(
    servers,
    consumer_group=name,
    state_dir=state_folder,
    processing_guarantee="exactly-once",
    auto_offset_reset="earliest",
    commit_interval=0.2,
    consumer_poll_timeout=0.1,
    consumer_extra_config={"session.timeout.ms": 6000, "heartbeat.interval.ms": 500},
    # Each start has a new transactional id, so an open transaction of the last one must time out.
    producer_extra_config={"transaction.timeout.ms": 10_000},
)
lists = app.dataframe(app.topic("orders", value_deserializer="str")).apply(collect, stateful=True)
lists.to_topic(app.topic(name, value_serializer="str"))
app.run()
