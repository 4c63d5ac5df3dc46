"""Rewords the refusals that the controllers write in Kafka's words, for users of the SDK and of the command. Pure.

The obvious place for a better text is the controller. But Kafka's tools and tests compare these texts, and they are
part of the controllers' decisions, which must not differ between versions. A text that is not listed stays as it is.
"""

import re
from typing import Final

_WORDINGS: Final = {
    r"Unable to replicate the partition (\d+) time\(s\): The target .* only (\d+) broker\(s\) are registered\.": (
        r"the replication factor cannot be \1, because the number of brokers is \2"
    ),
    r"Unable to replicate the partition .*: All brokers are currently fenced or in controlled shutdown\.": (
        "no broker can take a new partition, because all of them are fenced or shutting down"
    ),
    r"Topic already has (\d+) partition\(s\)\.": r"the number of partitions is already \1",
    r"The topic \S+ currently has (\d+) partition\(s\); (-?\d+) would not be an increase\.": (
        r"the number of partitions cannot go down from \1 to \2"
    ),
    r"Attempted to add (\d+) additional partition\(s\), but only (\d+) assignment\(s\) were specified\.": (
        r"each new partition needs one list of brokers, so there must be \1, not \2"
    ),
    r"The manual partition assignment includes a partition with (\d+) replica\(s\), .* have (\d+) replica\(s\)\.": (
        r"all partitions need the same number of replicas, which is \2, not \1"
    ),
    r"The manual partition assignment includes broker (-?\d+), but no such broker is registered\.": (
        r"there is no broker \1"
    ),
    r"The manual partition assignment includes a broker more than once\.": "a partition names a broker twice",
    r"The manual partition assignment includes an empty replica list\.": "a partition names no brokers",
    r"Unknown (.+?) configuration (.+): did you mean (\S+)\?": r"there is no \1 setting \2 (did you mean '\3'?)",
    r"Unknown (.+?) configuration (.+): known keys are .*": (
        r"there is no \1 setting \2; see docs/reference/configuration.md"
    ),
}


def reworded(message: str) -> str:
    """Returns the error message of a response as Klamm's own programs show it."""
    for kafka_wording, own_wording in _WORDINGS.items():
        if match := re.fullmatch(kafka_wording, message):
            return match.expand(own_wording)
    return message
