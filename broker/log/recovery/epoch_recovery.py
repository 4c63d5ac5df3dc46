"""Decides the leader epochs of a log at the start, when its checkpoint and its batches disagree (rule 40). Pure.

Neither has a checksum: the CRC of a batch leaves out its epoch. The summaries of segments have one, and so has the
folder's checkpoint, which knows the latest epoch as of a few seconds ago.

    what disagrees                                   who is wrong      what happens
    the checkpoint and a summary, or several batches the checkpoint    it is rebuilt
    one batch, out of order or off by one bit        the batch         it gets the epoch of the checkpoint
    the first batch, unless its epoch ends with it   the batch         it gets the epoch of the checkpoint
    one batch otherwise                              the checkpoint    it is rebuilt
    the checkpoint lacks a committed epoch           the checkpoint    it is rebuilt
    unsynced batches after a power failure           unknown           the log is truncated there (rule 18)

The last kind may be the rest of a truncation, whose old batches have come back between or after new ones. If only the
last batch is in doubt, the lower epoch is taken: a leader then has the batch truncated and copied again.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ....proto.identifiers import LeaderEpoch, Offset
from ..formats.epoch_cache import EpochCache, EpochEntry


@dataclass(slots=True)
class EpochRun:
    """Consecutive batches of one segment and one epoch, for all of which the checkpoint says the same."""

    epoch: int
    after: int  # where the batch before ends; below `base_offset` after a gap or damage
    base_offset: int
    end_offset: int
    segment: int = -1
    position: int = -1
    batches: int = 0  # 0: they were not read, because a summary tells of them

    def add_batches(self, count: int, end_offset: int) -> None:
        """Adds batches that recovery has read."""
        self.batches += count
        self.end_offset = end_offset

    def extend_to(self, end_offset: int) -> None:
        """Adds a batch that recovery takes on trust, and does not count."""
        self.end_offset = end_offset


class EpochVerdict(NamedTuple):
    """What to do with the log."""

    cache: EpochCache
    is_rebuilt: bool = False  # the checkpoint was wrong, or there was none
    restamped: Sequence[EpochRun] = ()  # single batches, with the epoch that they must get
    truncate_at: EpochRun | None = None  # the log ends before this run
    doubt_from: int | None = None  # the base offset of the last batch, if its epoch is a guess


@dataclass(slots=True)
class _Judge:
    runs: list[EpochRun]
    checkpoint: EpochCache | None  # None once it is known to be wrong
    latest: EpochEntry | None
    committed: int
    restamped: list[EpochRun] = field(default_factory=list)

    def agrees(self, run: EpochRun) -> bool:
        if self.checkpoint is None:
            return False
        first, last = map(self.checkpoint.epoch_for_offset, (run.base_offset, run.end_offset - 1))
        if first is None:  # below a log start that the checkpoint knew; only older epochs can be there
            return run.epoch <= (self.checkpoint.earliest_epoch or 0) and last in (None, run.epoch)
        return first == last == run.epoch

    def is_checkpoint_old(self) -> bool:
        """Returns True if it lacks an epoch that has committed records. No ordinary truncation removes one."""
        if self.checkpoint is None or self.latest is None or self.latest.start_offset >= self.committed:
            return False
        return (self.checkpoint.latest_epoch or 0) < self.latest.epoch

    def is_confirmed_from(self, index: int) -> bool:
        """Returns True if the runs from this one on have the epoch that the folder's checkpoint knows as the latest."""
        if self.latest is None or any(run.epoch != self.latest.epoch for run in self.runs[index:]):
            return False
        first = next(run for run in self.runs if run.epoch >= self.latest.epoch)
        begins_there = first is self.runs[0] or first.after <= self.latest.start_offset <= first.base_offset
        return first.epoch == self.latest.epoch and begins_there

    def right_epoch(self, index: int) -> int:
        """Returns the epoch that a run of one batch should have."""
        run = self.runs[index]
        neighbours = self.runs[max(index - 1, 0) : index], self.runs[index + 1 : index + 2]
        low = neighbours[0][0].epoch if neighbours[0] else 0
        high = neighbours[1][0].epoch if neighbours[1] else None
        said = None if self.checkpoint is None else self.checkpoint.epoch_for_offset(run.base_offset)
        if said is not None and not all(self.agrees(neighbour) for side in neighbours for neighbour in side):
            said = None
        if run.epoch < low or (high is not None and low <= high < run.epoch):
            return said if said is not None else low if neighbours[0] or high is None else high
        if index == 0 and said is not None and said == high:  # no earlier batch can show that its epoch is too low
            return said
        if said is None or self.checkpoint is None or (said ^ run.epoch).bit_count() != 1:
            return run.epoch
        if any(entry.epoch == run.epoch for entry in self.checkpoint.entries) or self.is_confirmed_from(index):
            return run.epoch
        if high is None:
            return min(said, run.epoch)
        return said if any(neighbour.epoch == said for side in neighbours for neighbour in side) else run.epoch


def decide_epochs(
    runs: list[EpochRun],
    checkpoint: EpochCache | None,
    latest: EpochEntry | None,
    unsynced_from: int | None,
    committed: int = 0,
    damaged: Sequence[EpochRun] = (),
) -> EpochVerdict:
    """Decides which leader epochs are right, by comparing the batches with the checkpoint.

    `checkpoint` is None if it is missing, empty or torn. `latest` and `committed`, the end of the committed records,
    are from the folder's checkpoint. A power failure may have hit the batches from `unsynced_from` on. The epochs of
    `runs` are corrected in place. `damaged` is what the headers of damaged batches say.
    """
    judge = _Judge(runs, checkpoint, latest, committed)
    if checkpoint is not None and all(map(judge.agrees, runs)):
        return EpochVerdict(checkpoint)
    truncate_at = doubt_from = None
    for index, run in enumerate(runs):
        if judge.agrees(run):
            continue
        if unsynced_from is not None and run.batches and run.end_offset > unsynced_from:
            if _may_have_come_back(judge, index):
                truncate_at = run
                break
        elif run.batches == 1:
            if run is runs[-1] and judge.checkpoint is not None and not judge.is_confirmed_from(index):
                doubt_from = run.base_offset
            if (epoch := judge.right_epoch(index)) != run.epoch:
                run.epoch = epoch
                judge.restamped.append(run)
        if not judge.agrees(run):
            judge.checkpoint = None
    if judge.checkpoint is not None:
        return EpochVerdict(judge.checkpoint, False, judge.restamped, truncate_at, doubt_from)
    kept = runs if truncate_at is None else runs[: runs.index(truncate_at)]
    return EpochVerdict(epochs_of(kept, checkpoint, damaged), True, judge.restamped, truncate_at, doubt_from)


def _may_have_come_back(judge: _Judge, index: int) -> bool:
    run = judge.runs[index]
    if index and run.epoch < judge.runs[index - 1].epoch:
        return True
    # A checkpoint that begins after the batch is older than the log, which was emptied since and begins earlier now.
    if judge.checkpoint is None or judge.checkpoint.epoch_for_offset(run.base_offset) is None:
        return False
    return not (judge.is_confirmed_from(index) or judge.is_checkpoint_old())


def epochs_of(
    runs: Sequence[EpochRun], checkpoint: EpochCache | None = None, damaged: Sequence[EpochRun] = ()
) -> EpochCache:
    """Returns the epochs of these batches. Between them, the headers of damaged batches and the checkpoint fill in, if
    they fit.

    Otherwise an epoch begins where the batch before its first one ends: see `PartitionLog.append_as_follower`. After
    damage that is a guess, and the only safe one. Whole epochs may be hidden there, so a batch of the epoch before may
    never have been committed, and a repair must not take it. But it may be the only intact copy too, so a leader
    truncates no follower to a damaged offset.
    """
    cache = EpochCache()
    headers = {run.after: run for run in damaged}
    for index, run in enumerate(runs):
        after = min(run.after, runs[index - 1].end_offset) if index else run.after  # a segment may be missing
        while (header := headers.get(after)) is not None and header.end_offset <= run.base_offset:
            if not (cache.latest_epoch or 0) <= header.epoch <= run.epoch:
                break
            cache.assign(LeaderEpoch(header.epoch), Offset(after))
            after = header.end_offset
        before = cache.latest_epoch
        start = after
        if checkpoint is not None and after < run.base_offset:
            for entry in checkpoint.between(after, run.base_offset + 1):
                if (before is None or before <= entry.epoch) and entry.epoch <= run.epoch:
                    cache.assign(*entry)
                    start = run.base_offset if checkpoint.epoch_for_offset(run.base_offset) == run.epoch else start
        cache.assign(LeaderEpoch(run.epoch), Offset(start))
    return cache


def runs_of(entries: Sequence[EpochEntry], end_offset: int) -> list[EpochRun]:
    """Returns the runs of a segment with these epochs, which is not read."""
    ends = [*(entry.start_offset for entry in entries[1:]), end_offset]
    return [EpochRun(epoch, start, start, end) for (epoch, start), end in zip(entries, ends, strict=False)]
