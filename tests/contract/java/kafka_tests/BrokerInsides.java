package klamm;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import kafka.cluster.Partition;
import kafka.network.SocketServer;
import kafka.server.BrokerServer;
import kafka.server.KafkaApis;
import kafka.server.ReplicaManager;
import kafka.server.SharedServer;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.MetadataResponse.PartitionMetadata;
import org.apache.kafka.common.requests.MetadataResponse.TopicMetadata;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;
import scala.jdk.javaapi.OptionConverters;

/** Kafka's tests look into their brokers. This class answers the simple questions by asking a Klamm broker over the protocol. */
final class BrokerInsides {
    private final KlammCluster cluster;
    private final KlammBroker broker;

    private BrokerInsides(KlammCluster cluster, KlammBroker broker) {
        this.cluster = cluster;
        this.broker = broker;
    }

    static BrokerServer of(KlammCluster cluster, KlammBroker broker) {
        return new BrokerInsides(cluster, broker).server();
    }

    private BrokerServer server() {
        return new StandIn<>(BrokerServer.class)
            .run("startup", broker::start)
            .run("shutdown", broker::stop)
            .run("awaitShutdown", () -> { })
            .answer("isShutdown", call -> !broker.isRunning())
            .answer("brokerState", call -> broker.isRunning() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING)
            .answer("config", call -> broker.config())
            .answer("clusterId", call -> cluster.clusterId())
            .answer("boundPort", call -> broker.port(call.getArgument(0)))
            .answer("socketServer", call -> socketServer())
            .answer("metadataCache", call -> metadataCache())
            .answer("replicaManager", call -> replicaManager())
            .answer("dataPlaneRequestProcessor", call -> requestProcessor())
            .answer("groupCoordinator", call -> groupCoordinator())
            .answer("authorizerPlugin", call -> RemoteAuthorizer.plugin(cluster, broker.config(), () -> broker))
            // Without a loader, the tests take this broker's metadata to be current. See ControllerServer.raftManager.
            .answer("sharedServer", call -> new StandIn<>(SharedServer.class).answer("loader", inner -> null).build())
            .build();
    }

    private SocketServer socketServer() {
        return new StandIn<>(SocketServer.class).answer("boundPort", call -> broker.port(call.getArgument(0))).build();
    }

    private KafkaApis requestProcessor() {
        return new StandIn<>(KafkaApis.class)
            .answer("isConsumerGroupProtocolEnabled", call -> true)
            .answer("metadataCache", call -> metadataCache())
            .build();
    }

    private GroupCoordinator groupCoordinator() {
        return new StandIn<>(GroupCoordinator.class)
            .answer("groupMetadataTopicConfigs", call -> Map.of("cleanup.policy", "compact"))
            .build();
    }

    private KRaftMetadataCache metadataCache() {
        return new StandIn<>(KRaftMetadataCache.class)
            .answer("contains", call -> call.getArgument(0) instanceof TopicPartition partition
                ? partition(partition.topic(), partition.partition()).isPresent()
                : topic(call.getArgument(0)).isPresent())
            .answer("numPartitions", call -> topic(call.getArgument(0)).map(topic -> topic.partitionMetadata().size()))
            .answer("getLeaderAndIsr", call -> partition(call.getArgument(0), call.getArgument(1)).map(BrokerInsides::leaderAndIsr))
            .answer("hasAliveBroker", call -> broker.metadata().brokersById().containsKey(call.<Integer>getArgument(0)))
            .answer("getPartitionLeaderEndpoint", call -> partition(call.getArgument(0), call.getArgument(1))
                .map(partition -> partition.leaderId.map(id -> node(id, call.getArgument(2))).orElse(Node.noNode())))
            .build();
    }

    private ReplicaManager replicaManager() {
        return new StandIn<>(ReplicaManager.class)
            .answer("onlinePartition", call -> OptionConverters.toScala(replica(call.getArgument(0))))
            .build();
    }

    private Optional<Partition> replica(TopicPartition name) {
        if (!broker.isRunning()) {
            return Optional.empty();
        }
        return partition(name.topic(), name.partition())
            .filter(partition -> partition.replicaIds.contains(broker.id()))
            .map(partition -> new StandIn<>(Partition.class)
                .answer("leaderReplicaIdOpt", call -> OptionConverters.toScala(partition.leaderId))
                .answer("getLeaderEpoch", call -> partition.leaderEpoch.orElseThrow())
                .answer("leaderLogIfLocal", call -> partition.leaderId.equals(Optional.of(broker.id()))
                    ? Option.apply(new StandIn<>(UnifiedLog.class).build())
                    : Option.empty())
                .build());
    }

    private Optional<TopicMetadata> topic(String name) {
        return broker.metadata(name).topicMetadata().stream().filter(topic -> topic.error() == Errors.NONE).findFirst();
    }

    private Optional<PartitionMetadata> partition(String topic, int number) {
        List<PartitionMetadata> partitions = topic(topic).map(TopicMetadata::partitionMetadata).orElse(List.of());
        return partitions.stream().filter(partition -> partition.partition() == number).findFirst();
    }

    private Node node(int id, ListenerName listener) {
        return new Node(id, "localhost", cluster.brokers().get(id).port(listener));
    }

    private static LeaderAndIsr leaderAndIsr(PartitionMetadata partition) {
        int leader = partition.leaderId.orElse(LeaderAndIsr.NO_LEADER);
        int unknown = -1;
        return new LeaderAndIsr(leader, partition.leaderEpoch.orElse(unknown), partition.inSyncReplicaIds, LeaderRecoveryState.RECOVERED, unknown);
    }
}
