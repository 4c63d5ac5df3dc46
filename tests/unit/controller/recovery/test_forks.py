"""Logs that have other records under the same leader epoch are not merged by a recovery."""

import pytest
from harness.damaged_folder import Folder
from klamm.broker.log.folder.survey import survey_logs
from klamm.controller.recovery.forks import find_forks
from klamm.controller.recovery.plan import RecoveryError, plan_recovery
from klamm.proto.identifiers import Offset
from klamm.proto.recovery_pb2 import BrokerSurvey, Survey


def written(*epochs: str, index_interval_bytes: int = 1) -> Folder:
    """Each argument has the keys of one leader epoch."""
    folder = Folder(index_interval_bytes)
    for epoch, keys in enumerate(epochs, 1):
        folder.write(keys, epoch=epoch)
    return folder


def surveys(*folders: Folder) -> list[BrokerSurvey]:
    return [
        BrokerSurvey(broker_id=number, cluster_id="cluster", logs=survey_logs(folder.disk, "/data"))
        for number, folder in enumerate(folders, 1)
    ]


@pytest.mark.parametrize("interval", [1, 4096])
@pytest.mark.parametrize(("other", "offset"), [(("abc", "xyz", "uv"), 3), (("ab", "xyz"), 2)])
def test_a_recovery_refuses_logs_that_went_apart_in_one_epoch(
    other: tuple[str, ...], offset: int, interval: int
) -> None:
    folders = [written(*keys, index_interval_bytes=interval) for keys in (("abc", "de"), other, other)]
    folders[1].roll()
    with pytest.raises(RecoveryError, match=rf"t-0 from offset {offset} \(broker 1 against 2 and 3\)\. Choose a side"):
        plan_recovery(Survey(brokers=surveys(*folders)))


def test_an_epoch_that_seems_to_begin_after_a_missing_segment_is_no_fork() -> None:
    intact, damaged = written("abc", "def"), written("ab")
    for keys, epoch in (("c", 1), ("d", 2)):
        damaged.roll()
        damaged.write(keys, epoch=epoch)
    damaged.roll()
    damaged.write("ef", epoch=2)
    damaged.disk.remove(f"/data/t-0/{3:020}.log")
    damaged.disk.overwrite("/data/t-0/leader-epoch-checkpoint", b"0\n2\n1 0\n2 4\n")  # as a start rebuilds it
    found = surveys(intact, damaged)
    assert found[1].logs[0].epoch_starts[-1].base_offset == 4
    assert not list(find_forks(found))


def test_lag_a_failover_deletion_and_compaction_are_no_fork() -> None:
    intact, deleted, compacted = (written("abc", "ded", "f") for _ in range(3))
    deleted.log().advance_log_start_to(Offset(4))
    compacted.compact()
    lagging, deposed = written("abc", "d"), written("abcz")
    assert not list(find_forks(surveys(intact, deleted, compacted, lagging, deposed)))
