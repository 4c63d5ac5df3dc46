"""What the metadata say of a broker."""

import pytest
from klamm.broker.rpc.description import describe_broker
from klamm.cluster.broker import BrokerRegistration, Endpoint
from klamm.proto.identifiers import BrokerEpoch, BrokerId


@pytest.mark.parametrize(("names", "port"), [(("GRPC", "KAFKA", "NODES"), 3), (("GRPC", "KAFKA"), 1)])
def test_brokers_have_an_endpoint_for_each_other_that_clients_do_not_see(names: tuple[str, ...], port: int) -> None:
    endpoints = {name: Endpoint("host", number) for number, name in enumerate(names, start=1)}
    broker = BrokerRegistration(BrokerId(1), b"", BrokerEpoch(1), endpoints, None, False, False, b"")
    assert broker.endpoint_for_brokers == Endpoint("host", port)
    assert [endpoint.name for endpoint in describe_broker(broker).endpoints] == ["GRPC", "KAFKA"]
