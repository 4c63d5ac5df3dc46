"""The tools of Kafka's images that health checks and first-run scripts call, with Kafka's options and output.

They speak Kafka's protocol, and not gRPC as `klamm` does. A script names a listener for Kafka clients and has the login
for that one. The listener GRPC may be closed to the script's container, or know it as another user.

They do not use kafka-python's admin client. It has no quotas, cannot address the default settings of all brokers,
reports the settings of a missing topic as empty, and drops the broker's explanation when an ACL is refused.
"""

from typing import Final

TOOLS: Final = {
    "cub": "waiting:main",
    "kafka-acls": "acls:main",
    "kafka-broker-api-versions": "cluster:api_versions",
    "kafka-cluster": "cluster:main",
    "kafka-configs": "configs:main",
    "kafka-console-consumer": "console_consumer:main",
    "kafka-console-producer": "console_producer:main",
    "kafka-consumer-groups": "cluster:consumer_groups",
    "kafka-metadata-quorum": "cluster:metadata_quorum",
    "kafka-storage": "storage:main",
    "kafka-topics": "topics:main",
    "ub": "waiting:main",
    "wait-for-port": "waiting:wait_for_port",
}
"""The module and the function of each. Each has a script in ../root/usr/bin."""
