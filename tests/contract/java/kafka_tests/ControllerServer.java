package kafka.server;

import java.util.Collection;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import kafka.raft.KafkaRaftManager;
import klamm.KlammCluster;
import klamm.RemoteAuthorizer;
import klamm.StandIn;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** Takes the place of Kafka's controller on the class path, so that no test can start one. */
public class ControllerServer {
    private final KlammCluster cluster;
    private final KafkaConfig config;

    /** The older of Kafka's two harnesses, QuorumTestHarness, begins each test with this call. */
    public ControllerServer(SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        this(new KlammCluster(1, false, shared.controllerConfig()), shared.controllerConfig());
    }

    public ControllerServer(KlammCluster cluster, KafkaConfig config) {
        this.cluster = cluster;
        this.config = config;
    }

    KlammCluster cluster() {
        return cluster;
    }

    public void startup() {
        // Klamm's controller starts together with the first broker, which saves time.
    }

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return new CompletableFuture<>();
    }

    public KafkaConfig config() {
        return config;
    }

    public Option<Plugin<Authorizer>> authorizerPlugin() {
        return RemoteAuthorizer.plugin(cluster, config, cluster::runningBroker);
    }

    /** Tests ask for the end of the controller's log in order to wait for the brokers. This call does the waiting. */
    public KafkaRaftManager<?> raftManager() {
        cluster.awaitMetadata();
        RaftLog log = new StandIn<>(RaftLog.class).answer("endOffset", call -> new LogOffsetMetadata(0)).build();
        return new StandIn<>(KafkaRaftManager.class).answer("raftLog", call -> log).build();
    }

    public Controller controller() {
        return new StandIn<>(Controller.class)
            .answer("isActive", call -> true)
            .answer("findAllTopicIds", call -> CompletableFuture.completedFuture(cluster.topicIds()))
            .answer("findTopicIds", call -> CompletableFuture.completedFuture(topicIds(call.getArgument(1))))
            .build();
    }

    private Map<String, ResultOrError<Uuid>> topicIds(Collection<String> topics) {
        Map<String, Uuid> ids = cluster.topicIds();
        return topics.stream().collect(Collectors.toMap(topic -> topic, topic -> ResultOrError.of(ids.get(topic))));
    }
}
