"""Which scheduled records of a backup before format 14 are retries."""

from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.delays.retry_copy import retry_body
from klamm.operations.archive.retries import runs_by_headers
from klamm.proto.records.codec import read_batch
from klamm.proto.records_pb2 import Record


def test_only_a_record_with_the_headers_of_one_of_the_topics_queues_is_a_retry():
    bodies = [body_of(0, None, None, []), retry_body(Record(), "other", 1, 0), retry_body(Record(), "mails", 1, 0)]
    runs = runs_by_headers(list(read_batch(batch_of(bodies, 0))), ["mails"])
    assert [(len(run.records), run.are_retries) for run in runs] == [(2, False), (1, True)]
