"""Turns raw records into the changes of a view. A bad record concerns only its own key."""

import logging
import sys
from collections.abc import Iterable, Sequence

from ...proto.errors import BadRecordError, KafkaConfigurationError
from ..consumer_record import ConsumerRecord
from ..serialization.deserializer import RecordDeserializer
from ..threads import in_thread
from .contents import DELETED, Update

logger = logging.getLogger(__name__)

type _Outcome = ConsumerRecord | BadRecordError


async def changes_of(
    records: Sequence[ConsumerRecord], deserializer: RecordDeserializer | None, *, may_block: bool
) -> Iterable[Update]:
    """Returns an update for each record that has a key.

    :param may_block: the deserializer belongs to a blocking view, so it must not run on the event loop of all clients
    :raises KafkaError: no record is at fault, as when the schema registry is down
    """
    if deserializer is None:
        return (
            (record.key, DELETED if record.value is None else record.value, record.partition, record.offset)
            for record in records
            if record.key is not None
        )
    keyed = [record for record in records if record.key is not None]
    outcomes = await _outcomes(deserializer, keyed, may_block)
    # A type without `| None` also refuses a tombstone.
    failed = [record for record, outcome in zip(keyed, outcomes, strict=True) if isinstance(outcome, BadRecordError)]
    keys = iter(await _outcomes(deserializer.for_keys(), failed, may_block))
    changes = []
    for record, outcome in zip(keyed, outcomes, strict=True):
        value = outcome if isinstance(outcome, BadRecordError) else outcome.value
        with_key = next(keys) if isinstance(outcome, BadRecordError) else outcome
        if with_key is not outcome and (record.value is not None or isinstance(with_key, BadRecordError)):
            logger.warning("bad_record_in_view: %s", outcome)
        if not isinstance(with_key, BadRecordError):
            changes.append((with_key.key, DELETED if record.value is None else value, record.partition, record.offset))
    for kind in {type(change[0]) for change in changes}:
        if kind.__hash__ is None:
            raise KafkaConfigurationError(
                f"a TableView needs keys that a dict can have, and not a {kind.__name__}; "
                "use a key_type such as str, or a frozen class"
            )
    return changes


async def _outcomes(
    deserializer: RecordDeserializer, records: Sequence[ConsumerRecord], may_block: bool
) -> list[_Outcome]:
    if may_block and records:
        return await in_thread(_deserialize_all, deserializer, records)
    if not deserializer.is_async:
        return _deserialize_all(deserializer, records)
    outcomes: list[_Outcome] = []
    outer = sys.exception()
    for record in records:
        try:
            outcomes.append(await deserializer.deserialize_async(record))
        except BadRecordError as error:
            outcomes.append(_without_frames(error, outer))
    return outcomes


def _deserialize_all(deserializer: RecordDeserializer, records: Sequence[ConsumerRecord]) -> list[_Outcome]:
    outcomes: list[_Outcome] = []
    outer = sys.exception()
    for record in records:
        try:
            outcomes.append(deserializer.deserialize(record))
        except BadRecordError as error:
            outcomes.append(_without_frames(error, outer))
    return outcomes


def _without_frames(error: BadRecordError, outer: BaseException | None) -> BadRecordError:
    """The view keeps the error, and any traceback in its chain would keep all records of the same poll.

    :param outer: the exception that the program is handling, which ends the chain and keeps its traceback
    """
    link: BaseException | None = error
    while link is not None and link is not outer:
        link.__traceback__ = None
        link = link.__context__
    return error
