"""Decides whether a controller without data may start as a new one.

A controller that lost its data must not: it could vote for a leader that lacks entries which it once acked, or vote
twice. Its own folder cannot tell the two apart, but the other controllers can. Each of them remembers from which others
it has ever received a message (`QuorumFolder.note_heard`). So before a folder is formatted as new, all of them are
asked:

    one of them has heard from this controller        it lost its data; it can only be readmitted
    none has, but one that took part does not answer  nobody can tell, since that one may have heard from it
    one has data, and does not count it as a voter    it can only join, and be given a vote then
    none has                                          it is new, also if the others have already started
    none answers                                      as at the first start of a quorum: it counts as new

Controllers that start together answer at different moments: one may not listen yet when it is asked, and be known to
another by the time that one answers. So the question is repeated a few times before nobody can tell.

That last case rests on the operator's word that the quorum is new. Without this word, a controller waits until every
other voter has answered, and until then tells them that it is empty (`wait_until_all_have_answered`).
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import grpc.aio

from ..node.settings.node_config import Address
from ..proto.controller_pb2 import DESCRIPTOR, DescribeQuorumRequest, DescribeQuorumResponse
from ..proto.controller_pb2_grpc import ControllerStub
from ..proto.identifiers import NONE_ID, NodeId
from ..transport.channels import address_of, controller_server, open_node_port, raft_channel
from ..transport.node_identity import NodeRole
from ..transport.node_network import TCP, NodeNetwork, SocketDirectoryError
from .config import ControllerConfig
from .raft.contract import JOIN_INSTEAD, WAY_OUT, DataFolderError

logger = logging.getLogger(__name__)

RESPONSE_SECONDS = 3.0
ROUNDS_MAX = 5
PAUSE_SECONDS = 0.4

type Responses = Mapping[NodeId, DescribeQuorumResponse | None]
"""The answer of each other controller, or None."""


async def check_is_new(
    node_id: NodeId, voters: Mapping[NodeId, Address], quorum_id: str, network: NodeNetwork = TCP
) -> bool:
    """Returns once the other controllers were asked. False if none answered, so that nothing is known.

    :raises DataFolderError: this controller may have taken part in the quorum before; the message says what to do
    """
    if node_id not in voters:
        raise DataFolderError(
            "a new quorum needs the list of its controllers in controller.quorum.voters. To join a running one, format "
            "the folder with `klamm node format join --config FILE`"
        )
    others = [voter for voter in voters if voter != node_id]
    if not others:  # Kafka's files have one address both for a controller that is alone and for one that joins another
        running = await ask(voters[node_id], network)
        if running is not None and running.cluster_id and running.controller_id != node_id:
            raise DataFolderError(f"controller {running.controller_id} runs at {voters[node_id]}. {JOIN_INSTEAD}")
    responses = await _ask_all(node_id, {other: voters[other] for other in others}, network)
    reason = why_not_new(node_id, responses, quorum_id)
    if reason is not None:
        raise DataFolderError(reason)
    return not others or any(response is not None for response in responses.values())


async def wait_until_all_have_answered(
    config: ControllerConfig, may_be_new: Callable[[], Awaitable[bool]] | None = None
) -> bool:
    """Returns True once all other voters say that this controller is new, and False once one says that it is not.

    The others say the same if all of them have lost their data. A caller that can tell the difference passes
    `may_be_new`, and the wait goes on while that returns False.

    :raises DataFolderError: it cannot listen, so the others could not ask it
    """
    others = {voter: address for voter, address in config.voters.items() if voter != config.node_id}
    server = await _answer_as_empty(config)
    awaited: list[NodeId] = []
    try:
        while True:
            answers = await asyncio.gather(*(ask(address, config.network) for address in others.values()))
            responses = dict(zip(others, answers, strict=True))
            if (reason := _why_never_new(config.node_id, responses, config.quorum_id)) is not None:
                logger.error("%s", reason)
                return False
            before, awaited = awaited, missing_answers(config.node_id, responses, config.quorum_id)
            if not awaited and (may_be_new is None or await may_be_new()):
                return True
            if awaited and awaited != before:
                logger.info("This controller has no data, and asks controllers %s whether the quorum is new", awaited)
            await asyncio.sleep(PAUSE_SECONDS)
    finally:
        await server.stop(PAUSE_SECONDS)


def missing_answers(node_id: NodeId, responses: Responses, quorum_id: str) -> list[NodeId]:
    """Returns the other voters that may have heard from this controller, although they do not say so.

    An answer counts if its controller has data, or if it is empty and waits, too. One that runs without data has not
    been able to call itself new, so it may have forgotten this one.
    """
    known = _known(node_id, responses)
    return sorted(
        {*_silent(known)}
        | {
            other
            for other, response in responses.items()
            if response is None
            or response.controller_id != other
            or not (known[other] or (not response.nodes and response.quorum_id == quorum_id))
        }
    )


async def _answer_as_empty(config: ControllerConfig) -> grpc.aio.Server:
    """Serves DescribeQuorum alone, on the controller's own port. The answer names no voter and no participant."""

    async def describe(request: DescribeQuorumRequest, context: Any) -> DescribeQuorumResponse:
        return DescribeQuorumResponse(
            controller_id=config.node_id, active_controller_id=NONE_ID, quorum_id=config.quorum_id
        )

    handler = grpc.unary_unary_rpc_method_handler(
        describe, DescribeQuorumRequest.FromString, DescribeQuorumResponse.SerializeToString
    )
    service = DESCRIPTOR.services_by_name["Controller"].full_name
    server = controller_server(config.network)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {"DescribeQuorum": handler}),))
    try:
        open_node_port(server, str(config.listen), config.network, NodeRole.CONTROLLER)
    except (RuntimeError, SocketDirectoryError) as error:
        raise DataFolderError(f"cannot listen on {config.listen} to ask whether the quorum is new: {error}") from error
    await server.start()
    return server


async def _ask_all(node_id: NodeId, others: Mapping[NodeId, Address], network: NodeNetwork) -> Responses:
    """Asks all other controllers, and repeats the question while a known participant has not answered."""
    responses: dict[NodeId, DescribeQuorumResponse | None] = dict.fromkeys(others)
    for number in range(ROUNDS_MAX):
        if number:
            await asyncio.sleep(PAUSE_SECONDS)
        known = _known(node_id, responses)
        asked = [other for other in others if not known.get(other)]
        responses.update(
            zip(asked, await asyncio.gather(*(ask(others[other], network) for other in asked)), strict=True)
        )
        known = _known(node_id, responses)
        if not _silent(known) or any(node_id in participants for participants in known.values()):
            break
    return responses


def why_not_new(node_id: NodeId, responses: Responses, quorum_id: str) -> str | None:
    """Returns why this controller must not start as new, and what to do; None if it may."""
    reason = _why_never_new(node_id, responses, quorum_id)
    if reason is not None:
        return reason
    silent = _silent(_known(node_id, responses))
    if silent:
        return (
            f"the quorum is running, but controller {silent[0]} does not answer, and may know whether controller "
            f"{node_id} has lost its data. Start controller {silent[0]} first, and try again. {WAY_OUT}"
        )
    return None


def _why_never_new(node_id: NodeId, responses: Responses, quorum_id: str) -> str | None:
    """Returns the reasons that no further answer can take away."""
    known = _known(node_id, responses)
    for other, response in responses.items():
        if response is not None and known[other] and response.quorum_id not in ("", quorum_id):
            return (
                f"controller {other} belongs to the quorum {response.quorum_id!r}, not to {quorum_id!r}; correct "
                "controller.quorum.voters or controller.quorum.id"
            )
        voters = [] if response is None else sorted(node.controller_id for node in response.nodes)
        if known.get(other) and voters and node_id not in voters:
            return (
                f"the quorum is running, and controller {node_id} is not one of its voters {voters}, says controller "
                f"{other}. {JOIN_INSTEAD}"
            )
    witnesses = [other for other, participants in known.items() if node_id in participants]
    if witnesses:
        return (
            f"controller {node_id} has taken part in this quorum before, says controller {witnesses[0]}. So its data "
            "is lost, or its disk is not mounted. If it started as a new controller, acknowledged data could be lost. "
            f"{WAY_OUT}"
        )
    return None


def _known(node_id: NodeId, responses: Responses) -> dict[NodeId, set[NodeId]]:
    """Returns who has taken part, according to each controller that has answered."""
    return {
        other: _participants(response, responses, node_id)
        for other, response in responses.items()
        if response is not None
    }


def _silent(known: Mapping[NodeId, set[NodeId]]) -> list[NodeId]:
    """Returns the controllers that have taken part, but have not reported their list of participants."""
    return sorted(set().union(*known.values()) - {other for other, participants in known.items() if participants})


def _participants(response: DescribeQuorumResponse, responses: Responses, node_id: NodeId) -> set[NodeId]:
    """Returns who has taken part, according to one answer. If it has data but names nobody, assume everybody."""
    if response.cluster_id and not response.participants:
        return {node_id, *responses}
    return {NodeId(participant) for participant in response.participants}


async def ask(address: Address, network: NodeNetwork) -> DescribeQuorumResponse | None:
    """Returns the answer of the controller there; None if there is none."""
    timeout_s = network.setup_timeout_ms / 1000 + RESPONSE_SECONDS
    async with raft_channel(address_of(address.host, address.port), network) as channel:
        try:
            response = await ControllerStub(channel).DescribeQuorum(DescribeQuorumRequest(), timeout=timeout_s)
        except grpc.aio.AioRpcError:
            return None
    return response if isinstance(response, DescribeQuorumResponse) else None
