"""What a producer is told about its transaction must fit the version of its request (KIP-890)."""

import pytest
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.proto.errors import ErrorCode

V10 = ProducerTransaction("id", adds_partitions=False, knows_abortable=False)
V11 = ProducerTransaction("id", adds_partitions=False)
V12 = ProducerTransaction("id")


@pytest.mark.rules("T26")
@pytest.mark.parametrize(
    ("response", "v10", "v11", "v12"),
    [
        ("INVALID_TXN_STATE", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE", "TRANSACTION_ABORTABLE"),
        ("CONCURRENT_TRANSACTIONS", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "CONCURRENT_TRANSACTIONS"),
        ("PRODUCER_FENCED", *["INVALID_PRODUCER_EPOCH"] * 3),
        ("INVALID_PRODUCER_EPOCH", *["INVALID_PRODUCER_EPOCH"] * 3),
        ("INVALID_PRODUCER_ID_MAPPING", *["INVALID_PRODUCER_ID_MAPPING"] * 3),
        ("NOT_COORDINATOR", *["NOT_ENOUGH_REPLICAS"] * 3),
        ("COORDINATOR_LOAD_IN_PROGRESS", *["NOT_ENOUGH_REPLICAS"] * 3),
        ("REQUEST_TIMED_OUT", *["NOT_ENOUGH_REPLICAS"] * 3),
    ],
)
def test_errors_of_the_coordinator_become_those_that_a_producer_understands(
    response: str, v10: str, v11: str, v12: str
) -> None:
    errors = [transaction.produce_error(ErrorCode[response]).name for transaction in (V10, V11, V12)]
    assert errors == [v10, v11, v12]
