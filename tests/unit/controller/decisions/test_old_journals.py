"""Controllers decide the commands of recorded journals exactly as they did when these were recorded."""

from __future__ import annotations

from pathlib import Path

import pytest
from klamm.controller.decisions.state import ControllerState, apply
from klamm.proto.command_pb2 import Command
from simulator.old_journals import digest_of, read

pytestmark = pytest.mark.job("slow")

JOURNALS = Path(__file__).with_name("old_journals.bin")

ADVICE = """
A journal of an earlier version is decided in another way now. Controllers of two versions would go apart, and so would
one that replays its journal after an upgrade. Leave what old commands do as it is; a new decision takes a new command
or a new field, which the active controller sets."""


def test_old_commands_are_decided_as_they_were() -> None:
    journals = list(read(JOURNALS))
    for number, journal in enumerate(journals):
        state = ControllerState.empty()
        for place, (command, digest) in enumerate(journal):
            applied = apply(state, command)
            kind = Command.FromString(command).WhichOneof("command")
            assert digest_of(applied) == digest, f"journal {number}, command {place} ({kind}){ADVICE}"
            state = applied.state


def test_the_journals_hold_all_that_a_cluster_in_trouble_does() -> None:
    kinds = {Command.FromString(command).WhichOneof("command") for journal in read(JOURNALS) for command, _ in journal}
    assert kinds == {field.name for field in Command.DESCRIPTOR.oneofs_by_name["command"].fields} - {
        "unregister_broker",  # an operator's command; it affects a broker like its registration with a new data folder
        # The recorded runs do not send these.
        "create_acls",
        "delete_acls",
        "alter_scram_credentials",
        "replace_secret",
        "alter_client_quotas",
        "update_features",
        "set_broker_maintenance",
        "replica_conflict",
        "depose_leaders",
        "controller_file",
        # Changes of the quorum itself, which are never in the metadata log.
        "add_controller",
        "remove_controller",
    }
