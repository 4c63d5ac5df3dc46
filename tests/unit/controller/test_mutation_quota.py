"""controller_mutation_rate counts partitions, refuses new clients, and slows down old ones."""

from klamm.cluster.image import MetadataImage
from klamm.cluster.records import client_quota_record
from klamm.cluster.security.quotas import CONTROLLER_MUTATION_RATE, USER
from klamm.controller.mutation_quota import MutationQuota
from klamm.proto.command_pb2 import Command, CommandResponse, CreatableTopic, CreateTopicsCommand
from klamm.proto.identifiers import MetadataOffset

RECORD = client_quota_record(((USER, "ann"),), CONTROLLER_MUTATION_RATE, 1.0)
IMAGE = MetadataImage.empty().replay([RECORD], MetadataOffset(1))


def create(partitions: int, *, principal: str = "User:ann", refuses: bool = True, validate: bool = False) -> Command:
    topic = CreatableTopic(name="t", num_partitions=partitions)
    command = CreateTopicsCommand(topics=[topic], validate_only=validate)
    return Command(principal=principal, refuses_excess=refuses, create_topics=command)


def pause_ms(quota: MutationQuota, command: Command, now_ms: int, partitions_default: int) -> int:
    """What the client is told, if all that it may do succeeds."""
    charge = quota.charge(command, IMAGE, now_ms, partitions_default)
    return charge.refused_ms if command.refuses_excess else charge.settle(CommandResponse(), now_ms)


def test_a_client_that_has_changed_too_much_is_refused_until_the_rate_allows_more() -> None:
    quota = MutationQuota()
    assert pause_ms(quota, create(13), 0, 1) == 0  # a burst of 11 is allowed, and the last may exceed it
    assert pause_ms(quota, create(1), 0, 1) == 2_000
    assert pause_ms(quota, create(1), 1_000, 1) == 1_000  # what was refused does not count
    assert pause_ms(quota, create(-1), 2_000, 5) == 0  # by default 5 partitions
    assert pause_ms(quota, create(1), 2_000, 1) == 5_000


def test_a_client_that_does_not_know_the_error_is_slowed_down() -> None:
    quota = MutationQuota()
    assert pause_ms(quota, create(13, refuses=False), 0, 1) == 2_000
    assert pause_ms(quota, create(1, refuses=False), 0, 1) == 3_000


def test_others_and_checks_and_the_brokers_themselves_do_not_count() -> None:
    quota = MutationQuota()
    for command in (create(100, validate=True), create(100, principal="User:bob"), create(100, principal="")):
        assert pause_ms(quota, command, 0, 1) == 0
    assert pause_ms(quota, create(1), 0, 1) == 0
