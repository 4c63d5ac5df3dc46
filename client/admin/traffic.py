"""The method of Admin and AsyncAdmin that reads the brokers' traffic counters. Apache Kafka has them only in JMX."""

from ...proto import broker_pb2 as pb
from ...proto.errors import KafkaError
from ..config import CommonConfig
from ..network.cluster_client import ClusterClient
from ..network.every_broker import ask_each_broker_once
from ..structs import BrokerTraffic, TopicTraffic


class AsyncTrafficAdmin:
    """A part of `AsyncAdmin`."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def describe_traffic(self) -> dict[int, BrokerTraffic]:
        """Returns, by broker id, the records and bytes that each broker has counted for the topics that the user may
        describe, and its recent pauses. A broker that does not respond is left out.
        """
        request = pb.DescribeTrafficRequest()
        timeout_ms = self._config.request_timeout_ms
        responses = await ask_each_broker_once(self._client(), "DescribeTraffic", request, timeout_ms)
        return {
            broker_id: _traffic(response)
            for broker_id, response in responses.items()
            if not isinstance(response, KafkaError)
        }


def _traffic(response: pb.DescribeTrafficResponse) -> BrokerTraffic:
    topics = {topic.name: TopicTraffic(topic.records_in, topic.bytes_in, topic.bytes_out) for topic in response.topics}
    loop_lag_ms = response.loop_lag_ms if response.HasField("loop_lag_ms") else None
    collection_ms = response.garbage_collection_ms if response.HasField("garbage_collection_ms") else None
    return BrokerTraffic(response.broker_epoch, response.time_ms, topics, loop_lag_ms, collection_ms)
