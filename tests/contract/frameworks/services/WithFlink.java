import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies `orders` to `invoices` with Flink. It continues from its last checkpoint, as a Flink cluster would. */
public class WithFlink {
  public static void main(String[] arguments) throws Exception {
    String servers = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
    Path checkpoints = Files.createDirectories(Path.of("checkpoints").toAbsolutePath());
    Configuration settings = new Configuration();
    settings.setString("execution.checkpointing.interval", "500 ms");
    settings.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
    settings.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
    Files.walk(checkpoints)
        .filter(file -> file.endsWith("_metadata"))
        .max(Comparator.comparing(file -> file.toFile().lastModified()))
        .ifPresent(file -> settings.setString("execution.state-recovery.path", file.toUri().toString()));

    var orders = KafkaSource.<String>builder()
        .setBootstrapServers(servers)
        .setTopics("orders")
        .setGroupId("billing")
        .setValueOnlyDeserializer(new SimpleStringSchema());
    var invoices = KafkaRecordSerializationSchema.<String>builder()
        .setTopic("invoices")
        .setValueSerializationSchema(new SimpleStringSchema());
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(servers)
        .setRecordSerializer(invoices.build())
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix(checkpoints.getParent().getFileName().toString()) // ids outlive a test
        .setProperty("transaction.timeout.ms", "900000");
    var flink = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
    flink.fromSource(orders.build(), WatermarkStrategy.noWatermarks(), "orders").sinkTo(sink.build());
    flink.execute();
  }
}
