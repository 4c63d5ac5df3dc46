package klamm;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.Socket;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.MetadataRequest;
import org.apache.kafka.common.requests.MetadataResponse;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.Utils;
import scala.jdk.javaapi.CollectionConverters;

/** A Klamm broker with the settings and the listeners that a test has asked for, and one listener for the harness. */
public final class KlammBroker {
    private static final String HARNESS_LISTENER = "HARNESS";

    private final KlammCluster cluster;
    private final KafkaConfig config;
    private final Map<String, String> settings;
    private final Map<String, Integer> clientPorts = new HashMap<>();
    private final List<LoginProxy> proxies = new ArrayList<>();
    private final BrokerServer server;
    private volatile boolean running;

    KlammBroker(KlammCluster cluster, KafkaConfig config) {
        this.cluster = cluster;
        this.config = config;
        settings = KlammCluster.settings(config);
        // Some tests give relative paths, and the node has another working directory than they have.
        config.logDirs().forEach(folder -> addToList("log.dirs", new File(folder).getAbsolutePath()));
        addListener(HARNESS_LISTENER, null);
        for (Endpoint listener : CollectionConverters.asJava(config.listeners())) {
            if (listener.securityProtocol() != SecurityProtocol.PLAINTEXT) {
                throw new UnsupportedOperationException("The harness sets up no listener with " + listener.securityProtocol());
            }
            addListener(listener.listener(), userOf(listener));
        }
        server = BrokerInsides.of(cluster, this);
    }

    /** Returns the user that the test's plugin assigns to a listener, or null if it has no such plugin. */
    private String userOf(Endpoint listener) {
        if (!config.originals().containsKey(KlammCluster.PRINCIPAL_BUILDER)) {
            return null;
        }
        var builder = (KafkaPrincipalBuilder) Utils.newInstance(config.getClass(KlammCluster.PRINCIPAL_BUILDER));
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener.listener());
        return builder.build(context).getName();
    }

    private void addListener(String name, String user) {
        int port = Driver.call("port", Map.of("broker_id", id(), "listener", name)).asInt();
        clientPorts.put(name, port);
        if (user != null) {
            var proxy = new LoginProxy(user, port);
            proxies.add(proxy);
            clientPorts.put(name, proxy.port());
            settings.put("sasl.enabled.mechanisms", "PLAIN");
            settings.put("listener.name." + name.toLowerCase(Locale.ROOT) + ".plain.sasl.jaas.config", proxy.jaasConfig());
        }
        addToList("listeners", name + "://127.0.0.1:" + port);
        addToList("advertised.listeners", name + "://localhost:" + clientPorts.get(name));
        addToList("listener.security.protocol.map", name + (user == null ? ":PLAINTEXT" : ":SASL_PLAINTEXT"));
    }

    private void addToList(String setting, String element) {
        settings.merge(setting, element, (list, added) -> list + "," + added);
    }

    /** Returns what Kafka's tests take for this broker. */
    public BrokerServer server() {
        return server;
    }

    public KafkaConfig config() {
        return config;
    }

    public int port(ListenerName listener) {
        return clientPorts.get(listener.value());
    }

    public void start() {
        cluster.start(List.of(this));
    }

    public void stop() {
        if (running) {
            running = false;
            Driver.call("stop", Map.of("broker_id", id()));
        }
    }

    int id() {
        return config.brokerId();
    }

    Map<String, String> settings() {
        return settings;
    }

    boolean isRunning() {
        return running;
    }

    void markRunning() {
        running = true;
    }

    void closeProxies() {
        proxies.forEach(LoginProxy::close);
    }

    MetadataResponse metadata(String... topics) {
        return ask(new MetadataRequest.Builder(List.of(topics), false).build());
    }

    <T extends AbstractResponse> T ask(AbstractRequest request) {
        try (var socket = new Socket(InetAddress.getLoopbackAddress(), clientPorts.get(HARNESS_LISTENER))) {
            return Wire.exchange(socket, request);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
