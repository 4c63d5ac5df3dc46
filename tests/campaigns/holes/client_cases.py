"""For each special case in `broker/kafka/client_library.py`, a small change to the code that switches it off."""

from typing import Final

from klamm.broker.kafka.client_library import CLIENT_CASES

from campaigns.holes.catalog import Hole

SWITCHES: Final = {
    "offset-fetch-reconnect": ("result.error in _MOVED and context.library is ClientLibrary.LIBRDKAFKA", "False"),
    "member-id-before-high-epoch": ("member_epoch >= _FIRST_FOUR_BYTE_EPOCH", "False"),
    "overtaking-batch": ("if overtaken is None:\n            return None", "if True:\n            return None"),
    "unknown-producer": ("is_first_leader or header.producer_id <= self.forgotten_up_to", "True"),
    "early-batch": ("if code is not None:", "if False:"),
    "any-sequence-after-a-minute": ("is_unknown and refused.gave_up(topic_id, number, header, now_ms)", "False"),
    "produce-version-0": (", advertised_min_version=0", ""),
    "max-timestamp": ("set_create_time(changed, newest)", "pass"),
    "repeated-commit": ("bumps or (request.commits and state.is_commit)", "bumps"),
    "record-attributes": ("if data[position] > 0x7F:", "if False:"),
    "empty-batches": ("if are_all_for_readers(stored):", "if True:"),
    "no-closing-marker": ("context.api_version == _KAFKA_GO_VERSION", "False"),
    "join-of-replaced-group": (
        "ErrorCode.NONE, member.member_id, self.generation_id, self.protocol_type, protocol_name=name",
        "ErrorCode.REBALANCE_IN_PROGRESS, member.member_id",
    ),
    "leader-epoch-0": ("return offset._replace(leader_epoch=None)", "return offset"),
    "commit-after-restore": ("named_generation_id < 0 and group_id == self._group_id", "False"),
    "aliases-before-partitions": ("context.library is ClientLibrary.LIBRDKAFKA", "False"),
    "topic-of-alias": ("context.library is ClientLibrary.LIBRDKAFKA", "False"),
    "wait-for-new-leader": ("(leader := _lost_leader(asked, context)) is not None", "False"),
    "wait-for-new-coordinator": ("await context.broker.lost_leaders.wait_for_successor(node_id)", "False"),
    "lost-heartbeat-response": ("context.library is ClientLibrary.LIBRDKAFKA", "False"),
    "wake-stalled-producer": ("not error and context.library is ClientLibrary.LIBRDKAFKA", "False"),
    "crashed-broker-listed": ("**_just_crashed(context, image), ", ""),
    "all-brokers-fenced": ("alive if alive or endpoint is None else {broker_id: endpoint}", "alive"),
    "telemetry-subscription-id": ("SUBSCRIPTION_ID: Final = 0", "SUBSCRIPTION_ID: Final = 1"),
    "tls-alert": ("_TLS_OF_JAVA if beginning[2] == 3 else _TLS", "_TLS"),
    "no-tls-alert": ('_TLS: Final = WrongProtocol(b"", _TLS_REASON)', "_TLS: Final = _TLS_OF_JAVA"),
    "scram-nonce": ('not match["nonce"].endswith(nonce)', 'match["nonce"] != nonce'),
    "refused-token": ("if response.refusal is not None:\n            # kafkajs", "if False:\n            # kafkajs"),
    "close-delay": ("0 if slot.parts is None else _CLOSE_DELAY_SECONDS", "0"),
}
"""By the name of the case: a text in its file, and what replaces it."""

CLIENT_HOLES: Final = tuple(Hole(case.name, case.file, *SWITCHES[case.name]) for case in CLIENT_CASES)
