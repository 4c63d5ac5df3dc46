"""Whether a controller without data is a new one, according to the others."""

import asyncio
import re
from collections.abc import Sequence
from contextlib import closing

import pytest
from klamm.controller import first_start
from klamm.controller.config import ControllerConfig
from klamm.controller.first_start import check_is_new, missing_answers, wait_until_all_have_answered, why_not_new
from klamm.controller.raft.contract import DataFolderError
from klamm.deploy.machine.ports import PortReservation
from klamm.node.settings.node_config import Address
from klamm.proto.controller_pb2 import DescribeQuorumResponse, QuorumNode
from klamm.proto.identifiers import NodeId
from klamm.transport.node_network import NodeNetwork

NAMES_NOBODY = DescribeQuorumResponse(cluster_id="c" * 22)
WITHOUT_DATA = DescribeQuorumResponse()


def says(*participants: int, quorum_id: str = "q", voters: Sequence[int] = ()) -> DescribeQuorumResponse:
    nodes = [QuorumNode(controller_id=voter) for voter in voters]
    return DescribeQuorumResponse(participants=participants, quorum_id=quorum_id, cluster_id="c" * 22, nodes=nodes)


@pytest.mark.parametrize(
    ("responses", "reason"),
    [
        # the first start, in any order
        ([None, None], None),
        ([WITHOUT_DATA, None], None),
        ([says(1), None], None),
        ([says(1, 2), says(1, 2)], None),
        ([says(1), None, None, None], None),
        ([says(1, 2, 4), says(1, 2, 4), says(1, 2, 4), None], None),
        # it was there before
        ([says(1, 2, 3), says(1, 2)], "has taken part in this quorum before, says controller 1.* readmit "),
        ([None, says(2, 3)], "has taken part in this quorum before, says controller 2.* readmit "),
        ([NAMES_NOBODY, None], "has taken part in this quorum before, says controller 1.* readmit "),
        # the one that may remember it is away, or has lost its data, too
        ([says(1, 2), None], "controller 2 does not answer, and may know.* readmit "),
        ([says(1, 2), WITHOUT_DATA], "controller 2 does not answer, and may know.* readmit "),
        # the quorum runs without it
        ([says(1, 2, voters=(1, 2)), says(1, 2, voters=(1, 2))], r"not one of its voters \[1, 2\].*join --set-aside "),
        ([says(1, 2, voters=(1, 2, 3)), says(1, 2, voters=(1, 2, 3))], None),
        ([says(1, quorum_id="other"), None], "belongs to the quorum 'other', not to 'q'; correct controller.quorum"),
    ],
)
def test_what_the_others_say(responses: Sequence[DescribeQuorumResponse | None], reason: str | None) -> None:
    others = [NodeId(number) for number in (1, 2, 4, 5)][: len(responses)]
    found = why_not_new(NodeId(3), dict(zip(others, responses, strict=True)), "q")
    assert found is None if reason is None else re.search(reason, found or "")


def test_nobody_can_be_asked() -> None:
    voters = {NodeId(number): Address("127.0.0.1", number) for number in (1, 2, 3)}  # nobody listens there
    assert asyncio.run(check_is_new(NodeId(3), voters, "q")) is False
    assert asyncio.run(check_is_new(NodeId(3), {NodeId(3): voters[NodeId(3)]}, "q")) is True


@pytest.mark.parametrize(
    ("of_first", "of_second", "reason"),
    [
        ([None, says(1, 2)], [says(2, 1)], None),  # the first was asked a moment before it listened
        ([WITHOUT_DATA, None, says(1, 2)], [says(2, 1), None], None),
        ([None, says(1, 2, 3)], [says(2, 1)], "has taken part in this quorum before, says controller 1"),
        ([None], [says(2, 1)], "controller 1 does not answer"),
        ([None], [says(2, 1), None], "controller 1 does not answer"),  # what the second has said still counts
        ([None], [says(2, 1), WITHOUT_DATA], "controller 1 does not answer"),
    ],
)
def test_it_asks_again_while_the_others_form_the_quorum(
    of_first: list[DescribeQuorumResponse | None],
    of_second: list[DescribeQuorumResponse | None],
    reason: str | None,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each of the two gives its answers in turn, and then repeats the last."""
    left = {1: list(of_first), 2: list(of_second)}

    async def ask(address: Address, _: object) -> DescribeQuorumResponse | None:
        responses = left[address.port]
        return responses.pop(0) if len(responses) > 1 else responses[0]

    monkeypatch.setattr(first_start, "ask", ask)
    monkeypatch.setattr(first_start, "PAUSE_SECONDS", 0)
    voters = {NodeId(number): Address("127.0.0.1", number) for number in (1, 2, 3)}
    if reason is None:
        assert asyncio.run(check_is_new(NodeId(3), voters, "q")) is True
    else:
        with pytest.raises(DataFolderError, match=reason):
            asyncio.run(check_is_new(NodeId(3), voters, "q"))


def test_a_controller_without_a_list_of_voters_begins_no_quorum_of_its_own() -> None:
    with pytest.raises(DataFolderError, match="format join"):
        asyncio.run(check_is_new(NodeId(4), {}, "q"))


def of(controller_id: int, *participants: int, runs: bool = True) -> DescribeQuorumResponse:
    """The answer of a controller that runs, with or without data, or of one that is empty and waits."""
    nodes = [QuorumNode(controller_id=voter) for voter in (1, 2, 3) if runs]
    return DescribeQuorumResponse(controller_id=controller_id, participants=participants, quorum_id="q", nodes=nodes)


@pytest.mark.parametrize(
    ("responses", "missing"),
    [
        ([of(1, runs=False), of(2, runs=False)], []),
        ([of(1, 1), of(2, runs=False)], []),
        ([of(1, 1, 2), of(2, 1, 2)], []),
        ([None, None], [1, 2]),
        ([of(1, runs=False), None], [2]),  # the one that is away may have all the data
        ([of(1, 1, 2), of(2, runs=False)], [2]),  # it has lost its data, and what it knew of this one
        ([of(1, runs=False), of(2)], [2]),  # so may one that does not take itself for new
        ([of(1, runs=False), of(1, runs=False)], [2]),  # two names lead to the same one
    ],
)
def test_without_the_operators_word_every_other_voter_must_answer(
    responses: Sequence[DescribeQuorumResponse | None], missing: list[int]
) -> None:
    assert missing_answers(NodeId(3), dict(zip((NodeId(1), NodeId(2)), responses, strict=True)), "q") == missing


@pytest.mark.parametrize(("last", "is_new"), [(of(2, runs=False), True), (of(2, 2, 3), False)])
def test_the_last_answer_decides(monkeypatch: pytest.MonkeyPatch, last: DescribeQuorumResponse, is_new: bool) -> None:
    """Meanwhile the waiting controller tells the others that it is empty."""
    answers = [last, None, None]
    own_answers = []
    really_ask = first_start.ask

    async def ask(address: Address, network: NodeNetwork) -> DescribeQuorumResponse | None:
        if address.host == "one":
            own_answers.append(await really_ask(config.listen, network))
            return of(1, runs=False)
        return answers.pop()

    monkeypatch.setattr(first_start, "ask", ask)
    monkeypatch.setattr(first_start, "PAUSE_SECONDS", 0)
    monkeypatch.setattr(first_start, "RESPONSE_SECONDS", 60)
    with closing(PortReservation()) as own:
        voters = f"1@one:1,2@two:1,3@127.0.0.1:{own.port}"
        config = ControllerConfig.parse(
            f"node.id=3\nmetadata.log.dir=/a\ncontroller.quorum.id=q\ncontroller.quorum.voters={voters}"
        )
        assert asyncio.run(wait_until_all_have_answered(config)) is is_new
    assert not answers
    assert missing_answers(NodeId(1), {NodeId(3): own_answers[0]}, "q") == []
