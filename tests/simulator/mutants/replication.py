"""Bugs in replication: high watermark, ISR, epochs, and how a follower treats its leader's answers."""

from typing import Final

from klamm.broker.log.writing.batch_writer import BatchWriter
from klamm.broker.replication import follower_replica
from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.produce import Appender
from klamm.broker.replication.rules.isr import IsrState
from klamm.broker.replication.rules.leader import LeaderState
from klamm.broker.replication.streams import leader_session, position
from klamm.broker.replication.streams.command_sender import CommandSender
from klamm.broker.replication.streams.fetcher import ReplicaFetcher
from klamm.broker.replication.streams.leader_session import LeaderSession
from klamm.broker.replication.streams.send_queue import SendQueue
from simulator.mutants.mutant import LIVENESS, Mutant, Replace, rewrite

_REVERT: Final = """try:
        response = await asyncio.wait_for(self._submit(command), 0.05)
    except TimeoutError:
        from klamm.broker.replication.rules.isr import IsrState

        for item in asked:
            if hasattr(item, "proposal"):
                before = item.leader.state.isr
                item.leader.state.isr = IsrState.settled(before.committed, before.partition_epoch)
        return []"""
"""The real time-out is 10 s, with retries in between: longer than most faults last."""

MUTANTS: Final = (
    Mutant(
        "ack_before_high_watermark",
        "The leader acknowledges acks=all as soon as the batch is in its own log.",
        "Rule 3: all in-sync replicas must have it first.",
        (3,),
        (
            rewrite(
                Appender,
                "_append",
                ("must_wait = state.high_watermark < required", "must_wait = False"),
            ),
        ),
    ),
    Mutant(
        "truncate_to_high_watermark",
        "A follower in a new leader epoch truncates its log to its own high watermark, and not to the point where the "
        "logs diverge.",
        "KIP-101: a follower's high watermark lags behind, so this removes committed records.",
        (12, 3),
        (
            rewrite(
                Partition,
                "_begin_following",
                (
                    "self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)",
                    "self._resign(ErrorCode.NOT_LEADER_OR_FOLLOWER); self.state.truncate_to(self.high_watermark)",
                ),
            ),
        ),
    ),
    Mutant(
        "high_watermark_over_committed_isr",
        "The high watermark does not wait for a replica that has been proposed for the ISR but is not committed yet.",
        "KIP-497: the controller may have committed it already.",
        (5, 3),
        (
            rewrite(
                LeaderState,
                "_high_watermark_effects",
                (
                    "follower.broker_id in maximal or self._waits_for(follower, now_ms)",
                    "follower.broker_id in self.isr.committed",
                ),
            ),
        ),
    ),
    Mutant(
        "expand_without_epoch_start",
        "A replica joins the ISR when it has reached the high watermark, but not the start of the leader epoch.",
        "KAFKA-7128: the high watermark of a new leader lags behind the committed records.",
        (8, 3),
        (
            rewrite(
                LeaderState,
                "_may_join",
                ("or follower.log_end_offset < self.leader_epoch_start_offset", ""),
            ),
        ),
    ),
    Mutant(
        "shrink_counts_when_proposed",
        "The leader stops waiting for a follower when it proposes to remove it from the ISR.",
        "Rule 9, KIP-497: the follower can be elected until the controller has committed this.",
        (5, 9, 3),
        (
            rewrite(
                IsrState,
                "propose",
                ("proposal.isr if grows else self.committed)", "proposal.isr)"),
            ),
            rewrite(LeaderState, "_high_watermark_effects", (" or self._waits_for(follower, now_ms)", "")),
        ),
    ),
    Mutant(
        "revert_on_time_out",
        "The leader reverts an ISR change if its result is unknown.",
        "Rule 9, KIP-497: the controller may have committed it.",
        (5, 9, 3),
        (
            rewrite(
                CommandSender,
                "_send",
                ("response = await self._submit_until_answered(command, broker_epoch)", _REVERT),
            ),
            rewrite(LeaderState, "_high_watermark_effects", (" or self._waits_for(follower, now_ms)", "")),
        ),
        prefer=("kills", "network"),
    ),
    Mutant(
        "min_isr_ignored",
        "The high watermark advances and acks=all succeeds no matter how few replicas are in sync.",
        "Rule 6, KIP-966",
        (6, 3),
        (rewrite(LeaderState, "under_min_isr", (" < self.min_isr", " < 0")),),
    ),
    Mutant(
        "serve_past_high_watermark",
        "Consumers can read everything in the leader's log.",
        "Rule 4",
        (4,),
        (
            rewrite(
                Reader,
                "_read_one",
                (
                    "last_stable_offset if fetch.read_committed else high_watermark",
                    "partition.log.log_end_offset",
                ),
            ),
        ),
    ),
    Mutant(
        "deposed_leader_sends_readers_back",
        "A leader returns OFFSET_OUT_OF_RANGE for an offset after the end of its log, without checking that it is "
        "still the leader.",
        "Rule 15: its successor has the offset, and the consumer starts again from the beginning.",
        (15,),
        (
            rewrite(
                Reader,
                "_read_one",
                ("and (request.topic, request.partition, leader.leader_epoch) not in fetch.confirmed", "and False"),
            ),
        ),
        prefer=("network", "pauses"),
    ),
    Mutant(
        "new_leader_trusts_its_log",
        "A new leader treats everything in its log as committed.",
        "Rule 13: the log may have records that no other replica has.",
        (5, 13, 4),
        (
            rewrite(
                Partition,
                "_begin_leadership",
                (
                    "self._begin_epoch(image, leads=True)",
                    "self._begin_epoch(image, leads=True); self.state.high_watermark = self.log.log_end_offset",
                ),
            ),
        ),
    ),
    Mutant(
        "epoch_not_written_down",
        "A new leader does not store where its epoch starts.",
        "Rule 13, KIP-101: a follower with another history is told that the logs match.",
        (13, 14, 2),
        (
            rewrite(
                Partition,
                "_begin_leadership",
                ("self.log.assign_epoch(image.leader_epoch, self.log.log_end_offset)", "pass"),
            ),
            rewrite(
                BatchWriter,
                "write_batch",
                ("self._derived.epochs.assign(leader_epoch, base_offset)", "pass"),
            ),
        ),
    ),
    Mutant(
        "divergence_not_looked_for",
        "The leader does not compare the last epoch of a follower with its own history.",
        "KIP-320: the follower continues after batches that the leader never had.",
        (2, 5, 3),
        (
            rewrite(
                leader_session, "error_or_divergence", ("if position.last_fetched_epoch is not None:", "if False:")
            ),
            Replace(position, "error_or_divergence", lambda *arguments: leader_session.error_or_divergence(*arguments)),
        ),
    ),
    Mutant(
        "fetch_epoch_not_fenced",
        "A leader accepts and answers the position of a follower in another leader epoch.",
        "Rule 11, KIP-320",
        (11, 5, 3),
        (
            rewrite(leader_session, "leader_for", (" or partition.leader_epoch != position.leader_epoch", "")),
            rewrite(
                position,
                "_refusal",
                ("epoch is None or epoch < position.leader_epoch", "False"),
                ("epoch > position.leader_epoch", "False"),
            ),
            rewrite(follower_replica, "decide", ("response.leader_epoch != leader_epoch", "False")),
        ),
    ),
    Mutant(
        "throttle_outlives_its_end",
        "A follower that waits because of a throttle goes on waiting when the throttle is removed.",
        "KIP-73: at a low rate, it stays out of the ISR for hours.",
        (LIVENESS,),
        (rewrite(ReplicaFetcher, "quota_changed", ("self._ask_again(key)", "pass")),),
    ),
    Mutant(
        "copy_goes_before_writes",
        "A leader serves partitions that are catching up in turn with those whose writes wait for the follower.",
        "On a full link, every write waits for a piece of each partition that is behind.",
        (LIVENESS,),
        (rewrite(LeaderSession, "_lane_for", ("return BEHIND", "return SMALL")),),
    ),
    Mutant(
        "copy_gets_no_share",
        "Partitions that are catching up get only what the in-sync ones leave of the link.",
        "Beside a busy topic, they never join the ISR.",
        (LIVENESS,),
        (rewrite(SendQueue, "sent", ("+= size_bytes // bytes_per_byte", "+= 0")),),
    ),
    Mutant(
        "link_filled_without_limit",
        "A leader sends as much as the follower's credit allows, however narrow the link is.",
        "Writes and pings wait behind all of it.",
        (LIVENESS,),
        (rewrite(LeaderSession, "_can_send", (" and not self._in_flight.is_full", "")),),
    ),
    Mutant(
        "joined_replica_removed_at_once",
        "A follower that joins the ISR at the high watermark gets no time to reach the log end.",
        "Beside a busy producer, it leaves the ISR again at once.",
        (LIVENESS,),
        (rewrite(LeaderState, "_maybe_expand", ("follower.last_caught_up_ms = now_ms", "pass")),),
    ),
)
