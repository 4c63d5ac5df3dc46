package klamm;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.TestKitDefaults;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.server.fault.FaultHandlerException;
import org.apache.kafka.test.TestUtils;

/** What a test with `@ClusterTest` gets as its cluster. The levels of features that it asks for are ignored. */
public final class KlammClusterInstance implements ClusterInstance {
    private final ClusterConfig config;
    private final boolean combined;
    private final Map<Integer, ControllerServer> controllers = new TreeMap<>();
    private KlammCluster cluster;
    private boolean started;
    private boolean stopped;

    public KlammClusterInstance(ClusterConfig config, boolean combined) {
        this.config = config;
        this.combined = combined;
    }

    public void setUp() {
        int firstControllerId = combined ? 0 : TestKitDefaults.CONTROLLER_ID_OFFSET;
        KafkaConfig controllerConfig = nodeConfig(firstControllerId);
        cluster = new KlammCluster(config.numControllers(), combined, controllerConfig);
        for (int index = 0; index < config.numControllers(); index++) {
            controllers.put(firstControllerId + index, new ControllerServer(cluster, controllerConfig));
        }
        for (int id = 0; id < config.numBrokers(); id++) {
            cluster.addBroker(nodeConfig(id));
        }
        if (config.isAutoStart()) {
            start();
        }
    }

    /** Kafka's class of settings checks its values, so each node is described as a complete broker. */
    private KafkaConfig nodeConfig(int id) {
        var settings = new HashMap<String, String>();
        settings.put("offsets.topic.num.partitions", "5"); // Kafka's 50 would take most of a short test's time
        for (String kind : List.of("consumer", "streams")) {
            // This is what Klamm does for small groups. Tests read the setting to know which epochs to expect.
            // Share groups keep Kafka's default, with which a new topic raises a member's epoch once, as in Klamm.
            settings.put("group." + kind + ".assignment.interval.ms", "0");
        }
        settings.putAll(config.serverProperties());
        settings.putAll(config.perServerOverrideProperties().getOrDefault(id, Map.of()));
        String listener = clientListener().value();
        Stream<String> disks = Stream.generate(() -> TestUtils.tempDirectory().getPath()).limit(config.numDisksPerBroker());
        settings.put("node.id", Integer.toString(id));
        settings.put("process.roles", "broker");
        settings.put("log.dirs", disks.collect(Collectors.joining(",")));
        settings.put("listeners", listener + "://localhost:0");
        settings.put("inter.broker.listener.name", listener);
        settings.put("listener.security.protocol.map", "CONTROLLER:PLAINTEXT," + listener + ":" + config.brokerSecurityProtocol());
        settings.put("controller.listener.names", "CONTROLLER");
        settings.put("controller.quorum.voters", Integer.MAX_VALUE + "@localhost:0");
        return new KafkaConfig(settings, false);
    }

    @Override
    public void start() {
        if (!started) {
            started = true;
            cluster.start(cluster.brokers().values());
        }
    }

    @Override
    public void stop() {
        if (!stopped && cluster != null) {
            stopped = true;
            cluster.close();
        }
    }

    @Override
    public boolean started() {
        return started;
    }

    @Override
    public boolean stopped() {
        return stopped;
    }

    @Override
    public void startBroker(int id) {
        cluster.brokers().get(id).start();
    }

    @Override
    public void shutdownBroker(int id) {
        cluster.brokers().get(id).stop();
    }

    @Override
    public void restartBroker(int id, Map<String, Object> changes) {
        shutdownBroker(id);
        var settings = new HashMap<>(cluster.brokers().get(id).config().originals());
        settings.putAll(changes);
        cluster.addBroker(new KafkaConfig(settings, false)).start();
    }

    @Override
    public void restartBrokersWithSwappedClientListenerPorts(int first, int second) {
        throw new UnsupportedOperationException("The harness does not swap ports");
    }

    @Override
    public void waitForReadyBrokers() {
        // A start returns only when the brokers are ready.
    }

    @Override
    public void ensureConsistentMetadata(Collection<KafkaBroker> brokers, Collection<ControllerServer> sources) {
        cluster.awaitMetadata();
    }

    @Override
    public void waitTopicDeletion(String topic) throws InterruptedException {
        TestUtils.waitForCondition(() -> !cluster.topicIds().containsKey(topic), topic + " still exists");
    }

    @Override
    public Type type() {
        return combined ? Type.CO_KRAFT : Type.KRAFT;
    }

    @Override
    public ClusterConfig config() {
        return config;
    }

    @Override
    public String clusterId() {
        return cluster.clusterId();
    }

    @Override
    public Map<Integer, KafkaBroker> brokers() {
        var servers = new TreeMap<Integer, KafkaBroker>();
        cluster.brokers().forEach((id, broker) -> servers.put(id, broker.server()));
        return servers;
    }

    @Override
    public Map<Integer, ControllerServer> controllers() {
        return controllers;
    }

    @Override
    public Set<Integer> controllerIds() {
        return controllers.keySet();
    }

    @Override
    public ListenerName clientListener() {
        return config.brokerListenerName();
    }

    @Override
    public String bootstrapServers() {
        return cluster.brokers().values().stream()
            .map(broker -> "localhost:" + broker.port(clientListener()))
            .collect(Collectors.joining(","));
    }

    @Override
    public ListenerName controllerListenerName() {
        throw StandIn.missing("controllers that serve its protocol");
    }

    @Override
    public String bootstrapControllers() {
        throw StandIn.missing("controllers that serve its protocol");
    }

    @Override
    public Map<String, Object> setClientSslConfig(Map<String, Object> settings) {
        return settings;
    }

    @Override
    public Optional<FaultHandlerException> firstFatalException() {
        throw StandIn.missing("fault handlers");
    }

    @Override
    public Optional<FaultHandlerException> firstNonFatalException() {
        throw StandIn.missing("fault handlers");
    }
}
