"""Rule 37: a broker tells the controllers how much of its log start was deleted on purpose."""

from harness.damaged_folder import Folder
from klamm.broker.replication.log_description import describe_log
from klamm.proto.command_pb2 import ReplicaLog
from klamm.proto.identifiers import Offset


def test_only_a_log_start_that_is_explained_counts_as_a_deletion() -> None:
    folder = Folder()
    folder.write("abcd")
    log, explained, lost = folder.log(), ReplicaLog(), ReplicaLog()
    log.advance_log_start_to(Offset(3))
    describe_log(explained, log, Offset(4))
    log.start.explained_to = 1
    describe_log(lost, log, Offset(4))
    assert (explained.deleted_below, lost.deleted_below) == (3, 1)
