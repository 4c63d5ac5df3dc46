"""The table of errors is complete and consistent, and its numbers and names are Kafka's."""

import grpc
import pytest
from kio.schema.errors import ErrorCode as KafkaErrorCode
from klamm.proto.errors import ERROR_TABLE, ErrorCode, RetriableError, error_for

CODES = [code for code in ErrorCode if code is not ErrorCode.NONE]


@pytest.mark.parametrize("code", CODES)
def test_each_code_has_one_exception_that_agrees_with_the_table(code: ErrorCode) -> None:
    kind = ERROR_TABLE[code]
    error = error_for(code, "why")
    assert type(error) is kind
    assert error.error_code is code
    assert isinstance(error, RetriableError) is kind.retriable is code.retriable
    assert str(error) == "why"
    assert str(error_for(code)) == kind.message == code.message != ""
    assert kind.grpc_status in grpc.StatusCode.__members__


@pytest.mark.parametrize("code", ErrorCode)
def test_codes_are_those_of_kafka(code: ErrorCode) -> None:
    theirs = KafkaErrorCode(code)
    assert code.name == theirs.name.upper()
    # Kafka counts ELECTION_NOT_NEEDED as retriable; here it is final, because a retry changes nothing.
    assert code.retriable is (theirs.retriable and code is not ErrorCode.ELECTION_NOT_NEEDED)


def test_a_number_of_a_later_version_is_an_unknown_server_error() -> None:
    assert ErrorCode.of(32000) is ErrorCode.UNKNOWN_SERVER_ERROR


def test_a_full_coordinator_names_its_settings_in_one_line() -> None:
    """The responses to a classic join and to a commit have only the code."""
    message = str(error_for(ErrorCode.GROUP_MAX_SIZE_REACHED))
    assert "group.coordinator.max.groups" in message
    assert "group.coordinator.max.bytes" in message
    assert "\n" not in message
