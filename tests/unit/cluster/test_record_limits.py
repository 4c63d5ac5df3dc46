"""The limits on the size of batches and records."""

import pytest
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.records import CONFIG_RESOURCE_BROKER
from klamm.cluster.topic_config import TopicConfig
from klamm.controller.decisions.configs import KeyCheck
from klamm.proto.identifiers import RECORD_BATCH_BYTES_MAX
from klamm.proto.records.compression import DECOMPRESSED_BYTES_MAX


@pytest.mark.parametrize("key", ["message.max.bytes", "max.decompressed.message.bytes"])
def test_a_large_limit_is_accepted_and_allows_large_batches(key: str) -> None:
    assert KeyCheck(METADATA_VERSION).problem(key, "200000000", CONFIG_RESOURCE_BROKER) is None
    assert TopicConfig.resolve({}, {key: "100000000"}).decompressed_batch_bytes_max == RECORD_BATCH_BYTES_MAX


def test_a_topic_that_asks_for_nothing_gets_no_more_memory() -> None:
    assert TopicConfig.resolve().decompressed_batch_bytes_max == DECOMPRESSED_BYTES_MAX
