package klamm;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.requests.MetadataRequest;
import org.apache.kafka.common.requests.MetadataResponse;

/** The Klamm nodes of one test. Python runs their processes. */
public final class KlammCluster {
    static final String PRINCIPAL_BUILDER = "principal.builder.class";

    /** These say where Kafka's nodes are and how they reach each other. Klamm's nodes have values of their own. */
    private static final Set<String> OF_THE_LAYOUT = Set.of(
        "advertised.listeners", "broker.id", "controller.listener.names", "controller.quorum.voters",
        "inter.broker.listener.name", "listener.security.protocol.map", "listeners", "log.dir", "log.dirs",
        "metadata.log.dir", "node.id", "process.roles");

    private final Map<Integer, KlammBroker> brokers = new TreeMap<>();

    /** Prepares a cluster, and starts nothing. If it is combined, the first brokers share a process with a controller. */
    public KlammCluster(int controllers, boolean combined, KafkaConfig controllerConfig) {
        Driver.call("create", Map.of("controllers", controllers, "combined", combined, "settings", settings(controllerConfig)));
    }

    /** Returns the settings that a test has given to a node. */
    static Map<String, String> settings(KafkaConfig config) {
        var settings = new HashMap<String, String>();
        config.originals().forEach((name, value) -> settings.put(name, value.toString()));
        settings.keySet().removeAll(OF_THE_LAYOUT);
        if (settings.remove(PRINCIPAL_BUILDER) != null) {
            // The test's clients come through a LoginProxy, so only the harness is anonymous.
            settings.merge("super.users", "User:ANONYMOUS", (users, harness) -> users + ";" + harness);
        }
        return settings;
    }

    /** Adds a broker that is not running yet. It replaces an earlier one with the same id. */
    public KlammBroker addBroker(KafkaConfig config) {
        var broker = new KlammBroker(this, config);
        KlammBroker earlier = brokers.put(config.brokerId(), broker);
        if (earlier != null) {
            earlier.closeProxies();
        }
        return broker;
    }

    public Map<Integer, KlammBroker> brokers() {
        return brokers;
    }

    /** Starts these brokers, and the controllers if they are down. Returns when all running brokers know each other. */
    public void start(Collection<KlammBroker> starting) {
        var settings = new HashMap<Integer, Map<String, String>>();
        starting.forEach(broker -> settings.put(broker.id(), broker.settings()));
        Driver.call("start", Map.of("brokers", settings));
        starting.forEach(KlammBroker::markRunning);
    }

    /** Waits until all running brokers have the same metadata. */
    public void awaitMetadata() {
        Driver.call("await_metadata", Map.of());
    }

    public KlammBroker runningBroker() {
        return brokers.values().stream().filter(KlammBroker::isRunning).findFirst().orElseThrow();
    }

    public String clusterId() {
        return runningBroker().metadata().clusterId();
    }

    public Map<String, Uuid> topicIds() {
        awaitMetadata();
        MetadataResponse response = runningBroker().ask(MetadataRequest.Builder.allTopics().build());
        var ids = new HashMap<String, Uuid>();
        response.topicMetadata().forEach(topic -> ids.put(topic.topic(), topic.topicId()));
        return ids;
    }

    public void close() {
        brokers.values().forEach(KlammBroker::closeProxies);
        Driver.call("close", Map.of());
    }
}
