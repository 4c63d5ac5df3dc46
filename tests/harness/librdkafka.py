"""Settings that keep known bugs of librdkafka out of the tests. See docs/reference/known-problems.md."""

from typing import Any, Final

FREQUENT_METADATA: Final[dict[str, Any]] = {"topic.metadata.refresh.interval.ms": 10_000}
"""For consumers of classic groups. Rarely, a new one does not join before its next refresh of the metadata, which
comes after five minutes by default.
"""
