"""Sends every request to Klamm and to Apache Kafka, and writes docs/contributing/access-by-request.md. Needs Java."""

import argparse
import asyncio
from contextlib import closing

from benchmarks.apache_kafka import ApacheKafka, version
from contract.access_by_request.kafka_side import outcomes_of_kafka
from contract.access_by_request.klamm_side import new_cluster, outcomes_of_klamm
from contract.access_by_request.page import PAGE, page, record


def main() -> None:
    with new_cluster() as cluster:
        over_kafka, over_grpc = asyncio.run(outcomes_of_klamm(cluster))
    with closing(ApacheKafka(1, starts_quickly=True)) as kafka:
        kafka.start()
        of_kafka = asyncio.run(outcomes_of_kafka(kafka))
    record(version(), of_kafka)
    PAGE.write_text(page(PAGE.read_text(encoding="utf-8"), over_kafka, over_grpc, of_kafka), encoding="utf-8")


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__).parse_args()
    main()
