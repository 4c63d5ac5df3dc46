"""A replica drops the transactions that its high watermark has passed, even if no consumer asks it."""

from harness.fake_file_system import FakeFileSystem
from harness.follower import follower_of, response
from harness.keyed_logs import CleanedDisk
from harness.log_builder import content, end, new_log, write


def test_a_follower_keeps_an_ended_transaction_only_until_its_marker_is_committed() -> None:
    source = new_log(FakeFileSystem())
    write(source, 7)
    end(source, 7)
    partition = follower_of(CleanedDisk(), 1)
    partition.apply_leader_response(response(partition, records=content(source), high_watermark=1))
    transactions = partition.log.derived.producers.transactions
    assert transactions.any
    partition.apply_leader_response(response(partition, high_watermark=2))
    assert not transactions.any
