import java.io.BufferedWriter;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A copier (see program.py) with Kafka's own client, which speaks the newer protocol of transactions (KIP-890).
 *
 * <p>Its arguments are NAME=VALUE; programs.py gives them. It runs until its standard input ends. copy_journal.py explains
 * the journal, topics.py what a copy looks like.
 */
public final class Copier {
  private static final String SETTING = "setting."; // before what its clients need to connect
  private static final double ABORT_SHARE = 0.1;
  private static final int TRIES_MAX = 3;
  private static final int REST_MS_MAX = 400;
  private static final int FIRST_SLOW = 8;
  private static final int SLOW_EACH = 60;
  private static final int SLOWER_MS = 3_000;
  private static final Duration POLL = Duration.ofMillis(300);
  private static final Duration CLOSE = Duration.ofSeconds(10);

  private static volatile boolean stopping = false;

  private final Map<String, String> arguments;
  private final String start;
  private final int timeoutMs;
  private final int partitions;
  private final int copies;
  private final BufferedWriter journal;
  private final Random random;
  private int count = 0;

  private Copier(Map<String, String> arguments) throws IOException {
    this.arguments = arguments;
    start = arguments.get("group") + "." + arguments.get("start");
    timeoutMs = Integer.parseInt(arguments.get("timeout_ms"));
    partitions = Integer.parseInt(arguments.get("partitions"));
    copies = Integer.parseInt(arguments.get("copies"));
    Path path = Path.of(arguments.get("journal"));
    journal = Files.newBufferedWriter(path, StandardCharsets.UTF_8, StandardOpenOption.CREATE_NEW);
    random = new Random((arguments.get("seed") + " " + start).hashCode());
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    Thread end = new Thread(Copier::awaitEndOfInput);
    end.setDaemon(true);
    end.start();
    Map<String, String> named = new HashMap<>();
    for (String argument : arguments) {
      String[] parts = argument.split("=", 2);
      named.put(parts[0], parts[1]);
    }
    Copier copier = new Copier(named);
    while (!stopping) {
      try {
        copier.copy();
      } catch (RuntimeException error) { // its clients are of no more use: the next ones take over from them
        System.err.println(System.nanoTime() + " " + error);
        Thread.sleep(500);
      }
    }
    copier.journal.close();
  }

  private static void awaitEndOfInput() {
    try {
      while (System.in.read() >= 0) {}
    } catch (IOException broken) {
      // Whoever started it is gone.
    }
    stopping = true;
  }

  private void copy() throws IOException, InterruptedException {
    KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(producerSettings());
    try {
      producer.initTransactions();
      try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(consumerSettings())) {
        consumer.subscribe(List.of(arguments.get("input")));
        while (!stopping) {
          copySome(producer, consumer);
          Thread.sleep(random.nextInt(REST_MS_MAX));
        }
      }
    } finally {
      producer.close(CLOSE);
    }
  }

  private void copySome(KafkaProducer<byte[], byte[]> producer, KafkaConsumer<byte[], byte[]> consumer)
      throws IOException, InterruptedException {
    ConsumerRecords<byte[], byte[]> records = consumer.poll(POLL);
    if (records.isEmpty()) {
      return;
    }
    String name = start + "." + ++count;
    write("open", name, "");
    Map<TopicPartition, Long> begins = new HashMap<>();
    Map<TopicPartition, OffsetAndMetadata> ends = new HashMap<>();
    StringJoiner sources = new StringJoiner(",");
    for (TopicPartition partition : records.partitions()) {
      List<ConsumerRecord<byte[], byte[]>> some = records.records(partition);
      long begin = some.get(0).offset();
      long end = some.get(some.size() - 1).offset() + 1;
      begins.put(partition, begin);
      ends.put(partition, new OffsetAndMetadata(end));
      sources.add(partition.partition() + ":" + begin + ":" + end);
    }
    try {
      producer.beginTransaction();
      for (ConsumerRecord<byte[], byte[]> record : records) {
        byte[] value = (name + " " + record.partition() + " " + record.offset()).getBytes(StandardCharsets.UTF_8);
        for (int copy = 0; copy < copies; copy++) {
          int place = (record.partition() + copy) % partitions;
          producer.send(new ProducerRecord<>(arguments.get("output"), place, null, value));
        }
      }
      dawdle();
      if (random.nextDouble() < ABORT_SHARE) {
        write("abort", name, sources.toString());
        producer.abortTransaction();
        write("ended", name, "aborted");
        goBack(consumer, begins);
        return;
      }
      producer.sendOffsetsToTransaction(ends, consumer.groupMetadata());
      write("commit", name, sources.toString());
      commit(producer);
      write("ended", name, "committed");
    } catch (RuntimeException error) {
      String words = " " + error.toString().replaceAll("\\s+", " ");
      try {
        producer.abortTransaction(); // fails if another copier has taken over, or if the outcome is not known
      } catch (RuntimeException second) {
        write("ended", name, (isFenced(error) || isFenced(second) ? "fenced" : "unknown") + words);
        throw error;
      }
      write("ended", name, "failed" + words);
      goBack(consumer, begins);
    }
  }

  private static boolean isFenced(RuntimeException error) {
    return error instanceof ProducerFencedException
        || error instanceof InvalidProducerEpochException
        || error.getCause() instanceof ProducerFencedException;
  }

  /** Some transactions last for longer than their time-out, so that the coordinator must abort them. */
  private void dawdle() throws InterruptedException {
    long end = System.nanoTime() + (timeoutMs + SLOWER_MS) * 1_000_000L;
    while (count % SLOW_EACH == FIRST_SLOW && !stopping && System.nanoTime() < end) {
      Thread.sleep(100);
    }
  }

  /** After a time-out the call may be repeated, and does not commit anything twice. */
  private static void commit(KafkaProducer<byte[], byte[]> producer) {
    for (int tries = 1; ; tries++) {
      try {
        producer.commitTransaction();
        return;
      } catch (TimeoutException late) {
        if (tries == TRIES_MAX) {
          throw late;
        }
      }
    }
  }

  /** What was aborted is read again, unless it is another member's by now. */
  private static void goBack(KafkaConsumer<byte[], byte[]> consumer, Map<TopicPartition, Long> begins) {
    for (Map.Entry<TopicPartition, Long> begin : begins.entrySet()) {
      if (consumer.assignment().contains(begin.getKey())) {
        consumer.seek(begin.getKey(), begin.getValue());
      }
    }
  }

  private void write(String what, String name, String rest) throws IOException {
    journal.write(what + " " + name + " " + System.nanoTime() + " " + rest + "\n");
    journal.flush();
  }

  private Properties producerSettings() {
    Properties settings = commonSettings();
    settings.put("transactional.id", arguments.get("transactional_id"));
    settings.put("transaction.timeout.ms", String.valueOf(timeoutMs));
    settings.put("delivery.timeout.ms", "9000");
    settings.put("max.block.ms", "10000");
    settings.put("key.serializer", ByteArraySerializer.class.getName());
    settings.put("value.serializer", ByteArraySerializer.class.getName());
    return settings;
  }

  private Properties consumerSettings() {
    Properties settings = commonSettings();
    settings.put("group.id", arguments.get("group"));
    settings.put("max.poll.records", arguments.get("records_max"));
    settings.put("auto.offset.reset", "earliest");
    settings.put("enable.auto.commit", "false");
    settings.put("session.timeout.ms", "6000");
    settings.put("heartbeat.interval.ms", "500");
    settings.put("key.deserializer", ByteArrayDeserializer.class.getName());
    settings.put("value.deserializer", ByteArrayDeserializer.class.getName());
    return settings;
  }

  private Properties commonSettings() {
    Properties settings = new Properties();
    arguments.forEach(
        (name, value) -> {
          if (name.startsWith(SETTING)) {
            settings.put(name.substring(SETTING.length()), value);
          }
        });
    settings.put("client.id", start);
    settings.put("request.timeout.ms", "4000");
    settings.put("reconnect.backoff.max.ms", "1000");
    return settings;
  }
}
