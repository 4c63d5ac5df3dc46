package kafka.server;

import java.io.File;
import java.util.concurrent.CompletableFuture;
import kafka.utils.Logging;
import klamm.KlammBroker;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.fault.FaultHandler;
import scala.Option;

/** Takes the place of the class that creates the brokers for tests that extend QuorumTestHarness. */
public class KRaftQuorumImplementation implements QuorumImplementation {
    private final ControllerServer controller;

    public KRaftQuorumImplementation(
        ControllerServer controller, FaultHandlerFactory faultHandlers, File metadataFolder, CompletableFuture<?> voters,
        String clusterId, Logging log, FaultHandler faultHandler
    ) {
        this.controller = controller;
    }

    public ControllerServer controllerServer() {
        return controller;
    }

    @Override
    public KafkaBroker createBroker(KafkaConfig config, Time time, boolean startNow, Option<String> threadPrefix) {
        KlammBroker broker = controller.cluster().addBroker(config);
        if (startNow) {
            broker.start();
        }
        return broker.server();
    }

    @Override
    public void shutdown() {
        controller.cluster().close();
    }
}
