"""A `ConsumerRecord` can be used like kafka-python's named tuple, in both builds."""

import copy
import pickle

import pytest
from kafka.consumer.fetcher import ConsumerRecord as TheirRecord
from klamm.client import ConsumerRecord

RECORD = ConsumerRecord("t", 1, 0, 7, 1_000, 0, b"k", b"v", None, None, 1, 1, -1)
THEIRS = TheirRecord("t", 1, 0, 7, 1_000, 0, b"k", b"v", [], None, 1, 1, -1)


def test_it_has_the_fields_of_kafka_python() -> None:
    assert RECORD._fields == THEIRS._fields and RECORD._asdict() == THEIRS._asdict() and repr(RECORD) == repr(THEIRS)
    assert [getattr(RECORD, name) for name in RECORD._fields] == list(RECORD) == list(THEIRS)
    assert (len(RECORD), RECORD[3], RECORD[-1], RECORD[:2]) == (13, 7, -1, ("t", 1))


def test_records_are_compared_by_their_fields() -> None:
    later = RECORD._replace(offset=8)
    assert RECORD == RECORD._replace() == THEIRS and later != RECORD and RECORD != "t"
    assert sorted([later, RECORD]) == [RECORD, later] and later > RECORD >= THEIRS and later >= RECORD
    with pytest.raises(TypeError):
        RECORD._replace(ofset=8)


def test_it_can_be_pickled_and_copied() -> None:
    record = RECORD._replace(value={"a": [1]}, headers=[("h", None)])
    assert pickle.loads(pickle.dumps(record)) == copy.deepcopy(record) == record  # noqa: S301


def test_a_pickle_of_an_earlier_build_loads() -> None:
    pickled = (  # by commit 1900a7012
        b"\x80\x04\x95`\x00\x00\x00\x00\x00\x00\x00\x8c\x1cklamm.client.consumer_record\x94\x8c\x0eConsumerRecord\x94"
        b"\x93\x94(\x8c\x01t\x94K\x01K\x00K\x07M\xe8\x03K\x00C\x01k\x94C\x01v\x94]\x94\x8c\x01h\x94N\x86\x94aNK\x01"
        b"K\x01K\x01t\x94R\x94."
    )
    assert pickle.loads(pickled) == RECORD._replace(headers=[("h", None)], serialized_header_size=1)  # noqa: S301
