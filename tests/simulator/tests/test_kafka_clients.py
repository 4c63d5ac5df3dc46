"""A whole simulated cluster whose clients all speak Kafka's protocol: aiokafka over the simulated TCP."""

import pytest
from simulator.kafka_run import play, run_kafka_clients

CALM = ("calm",) * 4


def test_nothing_fails_where_nothing_happens() -> None:
    ledger = run_kafka_clients(1, CALM).ledger
    assert ledger.sends and all(send.acked_s is not None for send in ledger.sends)
    read = [poll for poll in ledger.polls if poll.consumer == "reader"]
    assert read and [poll.offset for poll in read] == list(range(len(read)))
    assert ledger.commits and any(poll.consumer != "reader" for poll in ledger.polls)
    assert {owned.consumer for owned in ledger.owned if owned.generation > 0} == {"member-0", "member-1"}


@pytest.mark.job("long", keep=1)
@pytest.mark.parametrize("seed", range(3))
def test_rules_hold_while_everything_fails(seed: int) -> None:
    play(seed)
