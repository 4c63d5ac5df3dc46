"""What a restore commits for a group whose offset lies outside of the restored log."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from klamm.client import OffsetAndMetadata, TopicPartition
from klamm.client.sent_back import Progress
from klamm.operations.archive.group_offsets import restore_consumer_groups
from klamm.operations.archive.manifest import Manifest
from klamm.operations.archive.restored import Restored
from klamm.proto.dead_letter_headers import PROGRESS_PREFIX

DEAD = TopicPartition("mails.dead", 0)


def restored_commit(group_id: str, saved: OffsetAndMetadata, log: range) -> OffsetAndMetadata:
    manifest = Manifest(
        "id",
        "2030-01-31T12:00:00+00:00",
        groups={group_id: [(*DEAD, saved.offset)]},
        offset_metadata={group_id: [(*DEAD, saved.metadata)]},
    )
    admin = AsyncMock()
    asyncio.run(restore_consumer_groups(admin, manifest, {DEAD: log}, {DEAD.topic}, Restored()))
    commit: OffsetAndMetadata = admin.alter_consumer_group_offsets.call_args.args[1][DEAD]
    return commit


def test_a_moved_offset_loses_the_metadata_of_a_program() -> None:
    assert restored_commit("billing", OffsetAndMetadata(0, "a note"), range(5, 9)) == OffsetAndMetadata(5)


@pytest.mark.parametrize(
    ("saved", "log", "expected"),
    [
        (Progress(0, ahead={2, 6}, discarded={3, 7}), range(5, 9), Progress(5, ahead={6}, discarded={7})),
        (Progress(0, ahead={2, 6}, discarded={3, 7}), range(5), Progress(0, ahead={2}, discarded={3})),
        (Progress(8, skipped={1, 6}, discarded={2}), range(5), Progress(5, skipped={1}, discarded={2})),
    ],
    ids=["the oldest were deleted", "later ones are missing", "the offset is moved back"],
)
def test_marks_stay_for_exactly_the_dead_letters_that_are_restored(
    saved: Progress, log: range, expected: Progress
) -> None:
    assert Progress.of(restored_commit(f"{PROGRESS_PREFIX}mails", saved.to_commit(), log)) == expected
