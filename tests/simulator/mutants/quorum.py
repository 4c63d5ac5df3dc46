"""Bugs in the controllers' quorum: votes, journals, commits, snapshots, and answers that an active controller gives too
early.
"""

from typing import Final

from klamm.broker.membership.metadata_follower import MetadataFollower
from klamm.controller.active_controller import ActiveController
from klamm.controller.raft import messages as raft_messages
from klamm.controller.raft.core import RaftCore
from klamm.controller.raft.hardening import HardenedRaft
from klamm.controller.raft.journal import Journal
from klamm.controller.raft.messages import RaftMessages
from klamm.controller.raft.snapshot_store import SnapshotStore
from klamm.controller.raft.vote_store import VoteStore
from klamm.controller.raft.voters import VoterHistory, VoterSet
from pysyncobj.syncobj import SyncObj
from simulator.mutants.mutant import Mutant, rewrite

_MESSAGE: Final = "_SyncObj__onMessageReceived"

MUTANTS: Final = (
    Mutant(
        "vote_not_synced",
        "Term and vote are written without a sync.",
        "Raft: after a power failure, a controller can vote twice, or have a lower term than its journal.",
        (25, 0),
        (
            rewrite(
                VoteStore,
                "store",
                (
                    "self._file_system.replace(self._path, encode_properties(properties))",
                    # All versions have one length, so that a power failure leaves the old text or the new one, and no
                    # mixture.
                    "properties['filler'] = '-' * (150 - sum(len(key) + len(properties[key]) for key in properties))\n"
                    "    if voted_for is None and not term:\n"
                    "        self._file_system.replace(self._path, encode_properties(properties))\n"
                    "    else:\n"
                    "        self._file_system.open(self._path).write_at(encode_properties(properties), 0)",
                ),
            ),
        ),
        prefer=("power",),
    ),
    Mutant(
        "journal_not_synced",
        "Entries are acknowledged when they are only in the page cache.",
        "Raft: if all controllers lose power, committed entries are lost.",
        (25, 0),
        (rewrite(Journal, "sync", ("self._file.sync()", "pass")),),
        prefer=("power",),
    ),
    Mutant(
        "votes_twice_in_a_term",
        "A controller votes for everybody who asks, even if it has already voted in this term.",
        "Raft, 5.2: there can be two leaders in one term.",
        (25, 0),
        (rewrite(SyncObj, _MESSAGE, ("if self.__votedForNodeId is not None:", "if False:")),),
        prefer=("kills", "network"),
    ),
    Mutant(
        "votes_for_a_shorter_log",
        "A controller votes for a candidate whose log lacks entries of its own.",
        "Raft, 5.4.1: committed entries are lost.",
        (25, 0),
        (
            rewrite(
                raft_messages, "log_is_current", ("(last_term, last_index) >= (own_last_term, own_last_index)", "True")
            ),
            rewrite(
                SyncObj,
                _MESSAGE,
                ("if lastLogTerm < self.__getCurrentLogTerm():", "if False:"),
                ("lastLogIdx < self.__getCurrentLogIndex():", "False:"),
            ),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "commits_without_majority",
        "The leader treats an entry as committed when it is in its own journal.",
        "Raft, 5.3",
        (25, 0),
        (
            rewrite(
                SyncObj,
                "_onTick",
                (
                    "if count <= (len(self.__otherNodes) + 1) / 2:\n                break",
                    "if count < 1:\n                break",
                ),
            ),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "applies_before_commit",
        "A controller applies entries before they are committed.",
        "Raft, 5.3: they can still be truncated.",
        (25, 0),
        (
            rewrite(
                HardenedRaft,
                "_apply_entries",
                (
                    "self.last_applied < self.commit_index",
                    "self.last_applied < self._journal.last_index",
                ),
            ),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "answers_before_commit",
        "The active controller responds to a command before it is committed.",
        "Rule 9: a leader that is isolated responds with outdated information.",
        (9, 11, 17, 3, 0),
        (
            rewrite(
                ActiveController,
                "propose",
                (
                    "response = await self._commit(command, timeout_ms)",
                    "from klamm.controller.decisions.state import apply\n"
                    "        under_way = asyncio.ensure_future(self._commit(command, timeout_ms))\n"
                    "        under_way.add_done_callback(lambda done: done.cancelled() or done.exception())\n"
                    "        response = apply(self._machine.state, command.SerializeToString()).response",
                ),
            ),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "compaction_loses_the_tail",
        "When a snapshot shortens the journal, the last entry is lost, too.",
        "Raft: an acknowledged entry is missing.",
        (25, 0),
        (
            rewrite(
                Journal,
                "deleteEntriesTo",
                ("self.replace_all(self._entries[entryTo:])", "self.replace_all(self._entries[entryTo:-1])"),
            ),
        ),
        prefer=("kills",),
    ),
    Mutant(
        "follower_truncates_what_matches",
        "A follower truncates its journal at every append, even if the entries match.",
        "Raft: this is the default behaviour of the library.",
        (25, 0),
        (
            rewrite(
                raft_messages,
                "filter_append",
                (
                    "safe_commit_index = min(append.commit_index, append.end_index)",
                    "return Deliver(append)",
                ),
            ),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "old_leaders_answers_counted",
        "A response from an earlier term counts for entries of the current one.",
        "Raft: it confirms entries that its sender does not know.",
        (25, 0),
        (rewrite(RaftMessages, "_on_response", ("or response.term < self.current_term", "")),),
        prefer=("quorum",),
    ),
    Mutant(
        "learner_counted_as_voter",
        "The leader counts a controller that lost its data for a commit, before it is admitted again.",
        "Raft thesis, 4.2.1: it gets no vote back, and an entry may depend on it.",
        (25, 0),
        (
            rewrite(
                RaftMessages,
                "_on_response",
                ("bool(response.learner_id) and node in self._other_nodes", "False"),
            ),
        ),
        world="quorum",
    ),
    Mutant(
        "two_voter_changes_at_once",
        "The leader begins to add or remove a controller before the change before is committed.",
        "Raft thesis, 4.1: there can be two majorities without a common member.",
        (25, 0),
        (rewrite(RaftCore, "_advance_change", ("newest[0] > self.commit_index", "False")),),
        world="quorum",
    ),
    Mutant(
        "voters_forgotten_by_snapshot",
        "A snapshot does not contain the voters.",
        "KIP-853: after a restart, a controller counts majorities of the voters in its configuration.",
        (25, 0),
        (rewrite(SnapshotStore, "serialize", ("self._voters_at(last[1])", 'b""')),),
        world="quorum",
    ),
    Mutant(
        "voter_change_not_taken_back",
        "A change of the voters still counts after its entry was truncated.",
        "Raft thesis, 4.1: it was never committed, and others count majorities of other voters.",
        (25, 0),
        (rewrite(VoterHistory, "truncate_from", ("self._sets and self._sets[-1][0] >= index", "False")),),
        world="quorum",
    ),
    Mutant(
        "new_disk_votes_for_the_lost_one",
        "A controller with a new disk counts as a voter, although the vote belongs to its lost disk.",
        "KIP-853: it has forgotten which entries it acknowledged, and for whom it voted.",
        (25, 0),
        (
            rewrite(
                RaftMessages, "_on_request_vote", (" or request.voter_directory_id != self._folder.directory_id", "")
            ),
            rewrite(
                VoterSet,
                "has",
                ("voter is not None and voter.directory_id == directory_id", "voter is not None"),
            ),
        ),
        world="quorum",
    ),
    Mutant(
        "appends_during_hand_over",
        "A leader goes on appending proposals while it hands over.",
        "Raft thesis, 3.10: the transferee's log falls behind, and it loses the election.",
        (31,),
        (rewrite(RaftCore, "propose", ("if self._transfer is None:", "if True:")),),
        world="quorum",
    ),
    Mutant(
        "held_proposals_forgotten",
        "A leader that has handed over does not respond to the proposals that it has held.",
        "Rule 31: their clients wait for a time-out.",
        (31,),
        (rewrite(RaftCore, "_fail_pending", ("proposal.completion(NotRaftLeaderError(None))", "pass")),),
        world="quorum",
    ),
    Mutant(
        "metadata_taken_up_half",
        "A broker applies all records of a command except the last one.",
        "Rule 20: it then acts on a state that never existed.",
        (20, 7, 1, 0),
        (
            rewrite(
                MetadataFollower,
                "_take_records",
                (
                    "batch.records[end_offset - batch.base_offset :]",
                    "batch.records[end_offset - batch.base_offset :][: max(1, batch.end_offset - end_offset - 1)]",
                ),
            ),
        ),
    ),
)
