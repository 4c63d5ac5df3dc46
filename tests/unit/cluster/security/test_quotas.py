"""Which quota applies to a client: Kafka's order of precedence (KIP-55)."""

import pytest
from klamm.cluster.security.acls import normal_host
from klamm.cluster.security.quotas import (
    CLIENT_ID,
    CONNECTION_CREATION_RATE,
    IP,
    PRODUCER_BYTE_RATE,
    USER,
    ConnectionRates,
    QuotaEntity,
    address_mistake,
    entity_parts,
    quota_of_client,
)
from klamm.proto.security_pb2 import ClientQuota

ANN, SHOP = (USER, "ann"), (CLIENT_ID, "shop")


def test_the_most_special_quota_applies_and_is_shared_by_those_it_names() -> None:
    in_order: list[tuple[QuotaEntity, QuotaEntity]] = [
        ((SHOP, ANN), (SHOP, ANN)),
        (((CLIENT_ID, None), ANN), (SHOP, ANN)),
        ((ANN,), (ANN,)),
        ((SHOP, (USER, None)), (SHOP, ANN)),
        (((CLIENT_ID, None), (USER, None)), (SHOP, ANN)),
        (((USER, None),), (ANN,)),
        ((SHOP,), (SHOP,)),
        (((CLIENT_ID, None),), (SHOP,)),
    ]
    quotas = {entity: {PRODUCER_BYTE_RATE: float(number)} for number, (entity, _) in enumerate(in_order)}
    for number, (entity, sharers) in enumerate(in_order):
        assert quota_of_client(quotas, "ann", "shop", PRODUCER_BYTE_RATE) == (sharers, float(number))
        del quotas[entity]
    assert quota_of_client(quotas, "ann", "shop", PRODUCER_BYTE_RATE) is None


def test_a_quota_of_another_kind_does_not_hide_a_more_general_one() -> None:
    quotas = {(ANN,): {"request_percentage": 5.0}, ((USER, None),): {PRODUCER_BYTE_RATE: 7.0}}
    assert quota_of_client(quotas, "ann", "shop", PRODUCER_BYTE_RATE) == ((ANN,), 7.0)


@pytest.mark.parametrize("written", ["::1", "0:0:0:0:0:0:0:1", "::0001"])
def test_an_address_has_its_own_rate_or_the_default_one(written: str) -> None:
    """However it is written: Java has a form of its own."""
    rates = ConnectionRates(
        {((IP, None),): {CONNECTION_CREATION_RATE: 9.0}, ((IP, written),): {CONNECTION_CREATION_RATE: 3.0}}
    )
    assert rates.of(normal_host("::1")) == 3.0
    assert rates.of("10.0.0.1") == 9.0
    assert ConnectionRates({(ANN,): {PRODUCER_BYTE_RATE: 1.0}}).of("10.0.0.1") is None


def test_a_quota_for_what_is_no_address_is_a_mistake_but_can_be_removed() -> None:
    def mistake(name: str | None, value: float | None = 1.0) -> str | None:
        return address_mistake([ClientQuota(entity=entity_parts(((IP, name),)), value=value)])

    assert "no IP address" in str(mistake("10.0.0.0/8")) and "no IP address" in str(mistake("localhost"))
    assert mistake("10.0.0.0/8", None) is mistake("10.0.0.1") is mistake("2001:DB8::1") is mistake(None) is None
