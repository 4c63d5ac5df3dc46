"""Programs for aiokafka and kafka-python find their names in the SDK, and catch the errors that they expect."""

from importlib import import_module
from typing import Any

import pytest
from klamm import client
from klamm.client import errors


@pytest.mark.job("slow")
@pytest.mark.parametrize("module", ["aiokafka.errors", "kafka.errors"])
def test_each_error_code_has_the_names_of_the_other_client(module: str) -> None:
    expected = {
        name: errors.ERROR_TABLE[error.errno]
        for name, error in vars(import_module(module)).items()
        if getattr(error, "errno", None) in errors.ERROR_TABLE
    }
    assert "NotLeaderForPartitionError" in expected
    assert {name: getattr(errors, name, None) for name in expected} == expected


@pytest.mark.parametrize("kind", [client.AIOKafkaProducer, client.AIOKafkaConsumer, client.AIOKafkaAdminClient])
def test_api_version_is_accepted_and_a_bad_argument_is_a_value_error(kind: Any) -> None:
    kind(api_version="auto")
    kind(api_version=(2, 5, 0))
    with pytest.raises(ValueError, match="request_timeout_ms"):
        kind(request_timeout_ms=-1)


@pytest.mark.parametrize("kind", [client.Consumer, client.AIOKafkaConsumer, client.ShareConsumer])
def test_a_dict_of_settings_is_refused_without_showing_its_password(kind: Any) -> None:
    settings = {"group.id": "billing", "sasl.password": "s3cret"}  # as confluent-kafka takes them
    with pytest.raises(errors.IllegalArgumentError, match="keyword arguments") as refused:
        kind(settings, group_id="billing")
    assert "s3cret" not in str(refused.value)
