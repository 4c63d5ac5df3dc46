"""Addresses a delayed record to its topic's inbox, where it waits to be delivered (see `proto/delays.py`)."""

import asyncio
import math
import time
from datetime import datetime, timedelta
from typing import Final

from ...proto.delays import DELIVER_AFTER, INBOX_SUFFIX, delay_seconds, setup_advice
from ...proto.errors import IllegalArgumentError, InvalidTopicError, KafkaError, KafkaTimeoutError
from ..network.cluster_client import NEVER_CONNECTED, ClusterClient
from ..structs import Headers

_LOOKS: Final = 10
"""How many times to look up an inbox, because the broker that answers may not know a new one yet."""
_PAUSE_S: Final = 0.1


def to_inbox(
    topic: str, headers: Headers | None, partition: int | None, delay: float | timedelta | None, at: datetime | None
) -> tuple[str, Headers, int]:
    """Returns the topic, headers and partition with which a delayed record must be sent.

    :raises KafkaError: the arguments are not valid
    """
    if partition is not None or (delay is not None and at is not None):
        raise IllegalArgumentError(
            "give only one of delay, at and partition: the key of a delayed record chooses its partition"
        )
    now_s = time.time()
    if at is None:
        due_s = now_s + delay_seconds(delay)
    elif isinstance(at, datetime) and at.utcoffset() is not None:
        due_s = max(0.0, at.timestamp())
        delay_seconds(max(0.0, due_s - now_s))
    else:
        raise IllegalArgumentError(f"at must be a datetime with a time zone; it is {at!r}")
    kept = [header for header in headers or () if not isinstance(header, tuple) or header[:1] != (DELIVER_AFTER,)]
    return topic + INBOX_SUFFIX, [*kept, (DELIVER_AFTER, b"%d" % math.ceil(due_s * 1000))], 0


def knows_inbox(cluster: ClusterClient, inbox: str) -> bool:
    """Returns True if the cached metadata have the inbox.

    An ordinary topic with that name does not count, because nobody would deliver its records.
    """
    known = cluster.cache.topic(inbox)
    return known is not None and known.delays_for is not None


async def find_inbox(cluster: ClusterClient, inbox: str, timeout_ms: float) -> None:
    """Looks up an inbox in the cluster's metadata, without creating it.

    :raises InvalidTopicError: the inbox does not exist
    :raises TopicAuthorizationFailedError: the user may not see its topic
    :raises KafkaTimeoutError: no broker has answered in time
    """
    topic = inbox.removesuffix(INBOX_SUFFIX)
    looks = 0
    reason = cluster.no_answer_yet()
    try:
        async with asyncio.timeout(max(1.0, timeout_ms) / 1000):
            while looks < _LOOKS:
                try:
                    await cluster.refresh((inbox, topic))
                    looks += 1
                except KafkaError as error:
                    if isinstance(error, NEVER_CONNECTED) or not error.retriable:
                        raise
                    reason = str(error)
                if knows_inbox(cluster, inbox):
                    return
                await asyncio.sleep(_PAUSE_S)
    except TimeoutError:
        if not looks:
            raise KafkaTimeoutError(f"no metadata for topic {inbox!r} within {timeout_ms:g} ms: {reason}") from None
    cluster.cache.check_allowed(topic)
    raise InvalidTopicError(f"topic {topic!r} is not set up for delays, or you may not use it. {setup_advice(topic)}")
