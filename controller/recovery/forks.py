"""Finds partitions whose logs have different records under the same leader epoch. Pure.

That happens if controllers came back from an old copy together with some of the brokers, and these took new records.
The comparison of logs (rule 37) knows only epochs and offsets, so it would take one log for the beginning of the other.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import combinations

from ...proto.recovery_pb2 import BrokerSurvey, EpochStart, LogSurvey


def find_forks(brokers: Sequence[BrokerSurvey]) -> Iterator[str]:
    """Yields one phrase for each such partition, such as "orders-0 from offset 300 (broker 1 against 2 and 3)"."""
    logs = defaultdict[tuple[str, int, bytes], dict[int, LogSurvey]](dict)
    for broker in brokers:
        for log in broker.logs:
            logs[log.topic, log.partition, log.topic_id][broker.broker_id] = log
    for (topic, number, _), replicas in sorted(logs.items()):
        forks = {
            (broker_id, other): offset
            for broker_id, other in combinations(sorted(replicas), 2)
            if (offset := _fork_offset(replicas[broker_id], replicas[other])) is not None
        }
        if forks:
            sides = defaultdict[int, list[str]](list)
            for broker_id, other in forks:
                sides[broker_id].append(str(other))
            against = "; ".join(
                f"broker {broker_id} against {' and '.join(others)}" for broker_id, others in sides.items()
            )
            yield f"{topic}-{number} from offset {min(forks.values())} ({against})"


def _fork_offset(log: LogSurvey, other: LogSurvey) -> int | None:
    starts = {start.epoch: start for start in other.epoch_starts}
    pairs = ((start, starts[start.epoch]) for start in log.epoch_starts if start.epoch in starts)
    return min((min(start.base_offset, two.base_offset) for start, two in pairs if _differ(start, two)), default=None)


def _differ(start: EpochStart, other: EpochStart) -> bool:
    return start.crc != other.crc if start.base_offset == other.base_offset else start.is_first and other.is_first
