"""Takes fetched records from the partitions in turn, for polls and loops. Nothing in here waits for a broker.

A position never passes a record that the program has not got. So records that are read from their batch early, for a
loop or a deserializer, are held by their partition until they are handed out.
"""

import math
from collections.abc import Callable, Collection
from functools import partial
from typing import Any

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..consumer_record import ConsumerRecord
from ..process import without_collector
from ..serialization.deserializer import RecordDeserializer
from .assignment import Assignment
from .batch_readers import CodecReader
from .callers import Caller, Place
from .config import ConsumerConfig
from .positions import BatchReader, PartitionPosition

type Polled[V = Any, K = Any] = dict[TopicPartition, list[ConsumerRecord[V, K]]]
type Only = Collection[TopicPartition]
"""The partitions that a read is limited to. If it is empty, all are read."""


class FetchedRecords:
    """The records that a consumer has fetched. Its methods are called in the user's thread."""

    def __init__(
        self,
        config: ConsumerConfig,
        assignment: Assignment,
        fetch: Callable[[list[PartitionPosition]], None],
        look_up: Callable[[], None],
    ) -> None:
        """Creates the buffer of one consumer.

        :param fetch: makes the fetcher look at these positions again
        :param look_up: looks up the committed offsets of the positions that wait for them
        """
        self._config = config
        self._assignment = assignment
        self._fetch = fetch
        self._look_up = look_up
        self._last_polled: Polled = {}

    def has_data(self, only: Only = ()) -> bool:
        """Returns True if `take` may return records or raise an error."""
        with self._assignment.lock:
            if self._assignment.successors:
                return True
            return any(self._is_readable(position, only) for position in self._assignment.order.values())

    def take(self, caller: Caller, records_max: int, only: Only = (), reader: BatchReader | None = None) -> Polled:
        """Returns up to `records_max` raw records, and moves the positions past them.

        :param reader: reads the batches in place of the usual reader, and decides what stands for their records
        :raises KafkaError: a partition cannot be read
        """
        # With the garbage collector running, a poll took 50% longer.
        return without_collector(partial(self._take, caller, records_max, only, hold=False, reader=reader))

    def take_evenly(self, caller: Caller, records_max: int, only: Only) -> Polled:
        """Returns raw records as `take` does, but gives each partition that has records the same share."""
        return without_collector(partial(self._take, caller, records_max, only, hold=False, evenly=True))

    def take_deserialized(
        self, deserializer: RecordDeserializer, caller: Caller, records_max: int, only: Only = ()
    ) -> Polled:
        """Returns records as `take` does, with deserialized keys and values.

        It ends before the first record that cannot be read.

        :raises BadRecordError: that record is the very first
        """
        held = self._hold(caller, records_max, only)
        deserialized: Polled = {partition: [] for partition in held}
        try:
            for partition, records in held.items():
                for record in records:
                    deserialized[partition].append(deserializer.deserialize(record))
        except KafkaError as error:
            self._defer(error, partition, deserialized)
        return self._hand_out(caller, held, deserialized)

    async def take_deserialized_async(
        self, deserializer: RecordDeserializer, caller: Caller, records_max: int, only: Only
    ) -> Polled:
        """Returns records as `take_deserialized` does, for a deserializer that must be awaited."""
        held = self._hold(caller, records_max, only)
        deserialized: Polled = {partition: [] for partition in held}
        try:
            for partition, records in held.items():
                for record in records:
                    deserialized[partition].append(await deserializer.deserialize_async(record))
        except KafkaError as error:
            self._defer(error, partition, deserialized)
        return self._hand_out(caller, held, deserialized)

    def peek(self, caller: Caller, only: Only = ()) -> ConsumerRecord | None:
        """Returns the next raw record, if there is one, and directs the loop of the caller to its partition.

        :raises KafkaError: a partition cannot be read
        """
        record = self._peek_at_held(caller, only)
        if record is None and self._hold(caller, self._config.max_poll_records, only):
            record = self._peek_at_held(caller, only)
        return record

    def take_back(self, caller: Caller) -> None:
        """Puts back the records that a poll took but did not return. They are read again and not committed.

        Ctrl-C, or an exception from any signal handler, can interrupt a poll between any two steps.
        """
        if not caller.taken:
            return
        with self._assignment.lock:
            for place in caller.taken.values():
                if place.position.moves == place.moves:
                    place.position.take_back(place.offset, place.epoch)
        moved = [place.position for place in caller.taken.values()]
        caller.taken = {}
        self._fetch(moved)

    def close(self) -> None:
        """Frees the last records."""
        self._last_polled = {}

    def _is_readable(self, position: PartitionPosition, only: Only) -> bool:
        partition = position.topic_partition
        if not position.has_data or (only and partition not in only):
            return False
        # A member keeps the partitions of a topic that it no longer wants until the group has rebalanced.
        return self._assignment.subscription.includes(partition.topic)

    def _peek_at_held(self, caller: Caller, only: Only) -> ConsumerRecord | None:
        with self._assignment.lock:
            for position in self._assignment.order.values():
                if position.held and self._is_readable(position, only):
                    caller.loop.position = position
                    return position.held[-1]
        return None

    def _hold(self, caller: Caller, records_max: int, only: Only) -> Polled:
        """Returns records as `take` does, but the partitions keep them, and the positions stay before them."""
        return without_collector(partial(self._take, caller, records_max, only, hold=True))

    def _take(
        self,
        caller: Caller,
        records_max: int,
        only: Only,
        *,
        hold: bool,
        reader: BatchReader | None = None,
        evenly: bool = False,
    ) -> Polled:
        polled: Polled = {}
        remaining = records_max
        if reader is None:
            reader = CodecReader()
        with self._assignment.lock:
            if self._assignment.successors:
                self._fetch(self._assignment.follow_successors(may_reset=self._config.auto_offset_reset != "none"))
            to_fetch = self._ask_for(only)
            order = self._assignment.order
            # An ordinary poll makes no list, because it often needs only the first of many positions.
            chosen = self._choose(records_max, only, evenly=evenly) if only or evenly else None
            turns = len(order if chosen is None else chosen)
            for turn in range(turns):
                position = next(iter(order.values())) if chosen is None else chosen[turn]
                if not self._is_readable(position, only):
                    self._end_turn(position)
                    continue
                partition = position.topic_partition
                before = caller.taken[partition] = Place.of(position)
                wanted = math.ceil(remaining / (turns - turn)) if evenly else remaining
                try:
                    records = position.take(wanted, reader, check_crc=self._config.check_crcs)
                except KafkaError as error:
                    if position.awaits_committed:
                        self._look_up()  # again, because this is the error of the last attempt
                    if not polled:
                        self._end_turn(position)  # a lasting error must not starve the other partitions
                        raise
                    position.error = error  # for the next poll, after the records before it
                    del caller.taken[partition]
                    break
                caller.taken[partition] = before._replace(moves=position.moves)
                if records:
                    polled[partition] = records
                    remaining -= len(records)
                if records and hold:
                    position.hold(records, before.epoch if records[0].offset == before.offset else None)
                if hold or not records:
                    del caller.taken[partition]  # at most, the position has passed markers and aborted records
                if position.wants_data:
                    to_fetch.append(position)
                self._end_turn(position)
                if remaining <= 0 or reader.is_full:
                    break
        if to_fetch:
            self._fetch(to_fetch)
        # Freeing the previous records only now makes up for the new ones in the garbage collector's count. Otherwise it
        # would run after every poll.
        self._last_polled = polled
        return polled

    def _choose(self, records_max: int, only: Only, *, evenly: bool) -> list[PartitionPosition]:
        """Returns the positions to read, in the order of their turns."""
        readable = [position for position in self._assignment.order.values() if self._is_readable(position, only)]
        if not evenly:
            return readable
        # The fullest come last, and get what the others leave of their shares.
        return sorted(readable[:records_max], key=lambda position: position.buffered_bytes)

    def _end_turn(self, position: PartitionPosition) -> None:
        if position.has_data:
            self._assignment.order.move_to_end(position.topic_partition)
        else:
            del self._assignment.order[position.topic_partition]

    def _ask_for(self, only: Only) -> list[PartitionPosition]:
        """Marks the partitions that a read names and that have no data, and returns them."""
        named = (self._assignment.positions.get(partition) for partition in only)
        empty = [position for position in named if position is not None and position.is_drained]
        for position in empty:
            position.is_awaited = True
        return empty

    def _defer(self, error: KafkaError, partition: TopicPartition, deserialized: Polled) -> None:
        """Lets the next poll begin with the record that has failed. Raises its error if no records come before it."""
        with self._assignment.lock:
            if partition in self._assignment.order:
                self._assignment.order.move_to_end(partition, last=False)
        if not any(deserialized.values()):
            raise error

    def _hand_out(self, caller: Caller, held: Polled, deserialized: Polled) -> Polled:
        """Moves the positions past the deserialized records, and returns them.

        Other tasks run while a deserializer is awaited. A partition that they have read, moved or paused is left out.
        """
        polled: Polled = {}
        with self._assignment.lock:
            for partition, records in deserialized.items():
                position = self._assignment.positions.get(partition)
                if not records or position is None or not self._is_readable(position, ()):
                    continue
                if position.held and position.held[-1] is held[partition][0]:
                    caller.taken[partition] = Place.of(position)
                    position.take_held(len(records))
                    polled[partition] = records
        return polled
