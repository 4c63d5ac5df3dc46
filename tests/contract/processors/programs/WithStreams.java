import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Collects the orders of each customer in RocksDB, exactly once, and writes the whole list after each order.
 *
 * <p>The arguments are the brokers' addresses, the name of its group and its output topic, and the folder for its state.
 */
public final class WithStreams {
    public static void main(String[] arguments) {
        String name = arguments[1];
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", name);
        settings.put("state.dir", arguments[2]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", "0"); // a cache would merge the results of several orders
        settings.put("consumer.session.timeout.ms", "6000");
        settings.put("consumer.heartbeat.interval.ms", "500");

        StreamsBuilder topology = new StreamsBuilder();
        topology.<String, String>stream("orders")
                .repartition()
                .groupByKey()
                .reduce((orders, order) -> orders + " " + order)
                .toStream()
                .to(name);
        KafkaStreams streams = new KafkaStreams(topology.build(), settings);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                System.exit(1);
            }
        });
        streams.start();
    }
}
