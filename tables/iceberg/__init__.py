"""The sink, which copies a topic into an Iceberg table exactly once. It needs the extra `iceberg`."""

from ...proto.errors import KafkaError


class SinkError(KafkaError):
    """The sink cannot go on. The table has every record up to its offsets, and the message says what to do."""
