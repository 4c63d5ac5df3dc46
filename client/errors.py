"""Every error that the SDK raises, named as in `kafka.errors` of kafka-python. Each is a `KafkaError`."""

# Brokers use the same classes, so they are defined in `proto`. The star import also picks up new ones.
from ..proto.errors import *  # noqa: F403
