"""A setting of the whole cluster in the file of a real broker reaches the controllers, and clients see its effect."""

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from klamm.deploy.local import LocalCluster


def test_a_brokers_file_forbids_deleting_topics() -> None:
    with LocalCluster(1, 1, broker_config={"delete.topic.enable": False}) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap_servers, "log_level": 0})
        admin.create_topics([NewTopic("kept", 1)])["kept"].result()
        with pytest.raises(KafkaException) as refused:
            admin.delete_topics(["kept"])["kept"].result()
        assert refused.value.args[0].code() == KafkaError.TOPIC_DELETION_DISABLED
