"""Bugs in the checks of what a client may do."""

from typing import Final

from klamm.broker.access.partitions import ClientPartitions
from klamm.broker.rpc.service import BrokerService
from klamm.broker.security.authorizer import Authorizer
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "decisions_outlive_their_rules",
        "A broker remembers its decisions about clients when the ACLs change.",
        "Rule 29: a client that has lost a permission goes on for ever.",
        (29,),
        (rewrite(Authorizer, "generation", ("self._forget()", "pass")),),
    ),
    Mutant(
        "allowed_topics_outlive_their_rules",
        "A connection remembers the topics that its client may use when the ACLs change.",
        "Rule 29: only a new connection goes by the new ACLs.",
        (29,),
        (rewrite(ClientPartitions, "_are_checked", ("generation != self._generation", "not self._generation")),),
    ),
    Mutant(
        "grpc_writes_not_checked",
        "The check of permissions was forgotten where Klamm's own clients produce.",
        "Rule 29: a client may do the same over Kafka's protocol and over gRPC.",
        (29,),
        (
            rewrite(
                BrokerService,
                "_start_produce",
                (
                    "outcomes, admitted = partitions.append(",
                    "admitted, outcomes = batches, partitions._replicas.appender.append(",
                ),
            ),
        ),
    ),
    Mutant(
        "waiting_fetch_not_checked_again",
        "A fetch that has waited for records is answered without another look at the ACLs.",
        "Rule 29: a client gets records that were written after it has lost the permission to read.",
        (29,),
        (
            rewrite(
                BrokerService,
                "_read",
                ("        outcomes = partitions.read(", "        outcomes = partitions._replicas.reader.read("),
            ),
        ),
    ),
)
