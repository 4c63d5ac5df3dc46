"""Waits until all brokers have the same metadata, for tests that change it on one broker and read it on another."""

from klamm.deploy.local import LocalCluster


def wait_until_known_everywhere(cluster: LocalCluster) -> None:
    """Waits until every running broker has applied the newest metadata that any of them has.

    An administrative call is answered once the broker that received it has applied the change. Requests to other
    brokers (from a client with many connections, or to the leader of a partition) could otherwise get outdated answers.
    """
    target = max(_metadata_end_offsets(cluster))
    cluster.wait_until(lambda: min(_metadata_end_offsets(cluster)) >= target, what="all brokers' metadata")


def _metadata_end_offsets(cluster: LocalCluster) -> list[int]:
    running = [spec for spec in cluster.layout.brokers if cluster.is_running(spec)]
    responses = [cluster.observer.ask_broker(spec) for spec in running]
    return [-1 if response is None else response.metadata_end_offset for response in responses]
