"""Every error that the SDK raises, named as in `kafka.errors` of kafka-python. Each is a `KafkaError`.

Example:

    from klamm.client import Admin, NewTopic
    from klamm.client.errors import TopicAlreadyExistsError

    with Admin() as admin:
        try:
            admin.create_topics([NewTopic("orders")])
        except TopicAlreadyExistsError as error:
            print(error)
"""

# Brokers use the same classes, so they are defined in `proto`. The star import also picks up new ones.
from ..proto.errors import *  # noqa: F403
