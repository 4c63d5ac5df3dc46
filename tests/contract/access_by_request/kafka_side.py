"""Sends everything to an Apache Kafka whose users and ACLs are the same."""

from benchmarks.apache_kafka import ApacheKafka
from contract.access_by_request.kafka_requests import KAFKA_REQUESTS
from contract.access_by_request.over_kafka import Listener, outcomes
from contract.access_by_request.preparation import prepare
from contract.access_by_request.row import Outcomes


async def outcomes_of_kafka(kafka: ApacheKafka) -> Outcomes:
    """:param kafka: a single node for tests, which lets users log in"""
    async with Listener(*kafka.addresses[1]).connect() as admin:
        resources = await prepare(admin, KAFKA_REQUESTS)
    return await outcomes(Listener(*kafka.login_addresses[1]), KAFKA_REQUESTS, resources)
