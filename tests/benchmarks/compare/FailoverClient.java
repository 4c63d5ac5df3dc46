import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer with default settings. For each partition number on stdin it sends one record, and prints "acked".
 *
 * <p>Usage: java -cp JARS FailoverClient.java SERVERS TOPIC
 */
public final class FailoverClient {
  public static void main(String[] arguments) throws Exception {
    Properties settings = new Properties();
    settings.put("bootstrap.servers", arguments[0]);
    settings.put("key.serializer", ByteArraySerializer.class.getName());
    settings.put("value.serializer", ByteArraySerializer.class.getName());
    byte[] value = "record".getBytes(StandardCharsets.US_ASCII);
    BufferedReader orders = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
    try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(settings)) {
      for (String line = orders.readLine(); line != null; line = orders.readLine()) {
        producer.send(new ProducerRecord<>(arguments[1], Integer.parseInt(line), null, value)).get();
        System.out.println("acked");
      }
    }
  }
}
