import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Does what share_client.py does, with Java's share consumer: java ShareClient SERVERS TOPIC GROUP COUNT. */
public class ShareClient {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[2]);
        long count = Long.parseLong(arguments[3]);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<byte[], byte[]>(settings, bytes, bytes)) {
            long subscribed = System.nanoTime();
            consumer.subscribe(List.of(arguments[1]));
            long first = 0;
            while (first == 0) {
                first = consumer.poll(Duration.ofSeconds(1)).count();
            }
            long began = System.nanoTime();
            long got = first;
            while (got < count) {
                got += consumer.poll(Duration.ofSeconds(1)).count();
            }
            consumer.commitSync().values().forEach(error -> error.ifPresent(failure -> { throw failure; }));
            long ended = System.nanoTime();
            System.out.println((began - subscribed) / 1e9 + " " + (got - first) / ((ended - began) / 1e9) + " " + got);
        }
    }
}
