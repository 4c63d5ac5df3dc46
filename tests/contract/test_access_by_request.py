"""docs/contributing/access-by-request.md shows what really comes back to every request, with and without a login and
permissions.

`test_beside_apache_kafka.py` compares the responses of Apache Kafka with those on the page.
"""

import asyncio

import pytest
from contract.access_by_request.kafka_requests import KAFKA_REQUESTS
from contract.access_by_request.klamm_side import new_cluster, outcomes_of_klamm
from contract.access_by_request.page import PAGE, page, recorded
from klamm.broker.kafka.table import APIS

pytestmark = pytest.mark.job("security")


def test_no_api_is_forgotten() -> None:
    """`over_grpc.py` asks the broker which gRPC methods it has."""
    assert {row.api for row in KAFKA_REQUESTS} == {api.name for api in APIS.values()}


@pytest.mark.job("java")
def test_the_page_shows_what_comes_back() -> None:
    with new_cluster() as cluster:
        over_kafka, over_grpc = asyncio.run(outcomes_of_klamm(cluster))
    text = PAGE.read_text(encoding="utf-8")
    assert page(text, over_kafka, over_grpc, recorded()) == text, "run: python -m contract.access_by_request"
