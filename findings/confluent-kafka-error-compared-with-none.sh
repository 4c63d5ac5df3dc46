#!/usr/bin/env bash
# confluent-kafka 2.16.2: a KafkaError converts whatever it is compared with to an integer, and does not check whether that
# worked. So comparing it with None raises SystemError. Versions 2.6.1 and 2.12.2 do the same.
#
# The `error` of a topic, a partition or a message is either None or a KafkaError. Code such as `errors.count(None)`
# therefore works until the broker reports its first error. Test each one with `is None`. No broker is needed here.
#
# Seen: without an error: 2
#       with an error: SystemError
# Exit code 1 if the second list can be counted.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2
"$folder/venv/bin/python" - <<'PROGRAM'
import sys

from confluent_kafka import KafkaError


def successes(errors):
    try:
        return errors.count(None)
    except SystemError as error:
        return type(error).__name__


with_error = successes([None, KafkaError(KafkaError.UNKNOWN_TOPIC_OR_PART)])
print(f"without an error: {successes([None, None])}")
print(f"with an error: {with_error}")
sys.exit(with_error != "SystemError")
PROGRAM
