"""Copies `orders` to `invoices` with Quix Streams."""

import os

from quixstreams import Application
from quixstreams.models import TopicConfig

app = Application(
    os.environ["KAFKA_BOOTSTRAP_SERVERS"],
    consumer_group="billing",
    auto_offset_reset="earliest",
    commit_interval=0.2,
    consumer_poll_timeout=0.1,
    consumer_extra_config={"heartbeat.interval.ms": 200},
)
config = TopicConfig(num_partitions=3, replication_factor=3)
orders = app.topic("orders", value_deserializer="bytes", config=config)
app.dataframe(orders).to_topic(app.topic("invoices", value_serializer="bytes", config=config))
app.run()
