import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** worker.py with Kafka's own client: GROUP TOPIC SETTING=VALUE... It prints its journal until its input ends. */
public final class QueueWorker {
  public static void main(String[] arguments) {
    Thread inputReader = new Thread(QueueWorker::readInput);
    inputReader.setDaemon(true);
    inputReader.start();
    Map<String, Object> settings =
        new HashMap<>(Map.of("group.id", arguments[0], "share.acknowledgement.mode", "explicit"));
    for (int index = 2; index < arguments.length; index++) {
      String[] setting = arguments[index].split("=", 2);
      settings.put(setting[0], setting[1]);
    }
    try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(arguments[1]));
      while (inputReader.isAlive()) {
        workOnce(consumer);
      }
    }
  }

  private static void workOnce(KafkaShareConsumer<String, String> consumer) {
    List<ConsumerRecord<String, String>> accepted = new ArrayList<>();
    for (var record : consumer.poll(Duration.ofMillis(300))) {
      note("delivered", record);
      AcknowledgeType outcome = outcomeOf(record.value(), record.deliveryCount().orElseThrow());
      if (outcome == AcknowledgeType.ACCEPT) {
        note("done", record);
        accepted.add(record);
      }
      consumer.acknowledge(record, outcome);
    }
    Set<Integer> stored = new HashSet<>();
    consumer.commitSync(Duration.ofSeconds(20)).forEach((partition, error) -> {
      if (error.isEmpty()) {
        stored.add(partition.partition());
      }
    });
    accepted.stream().filter(record -> stored.contains(record.partition())).forEach(record -> note("accepted", record));
  }

  private static AcknowledgeType outcomeOf(String job, int deliveryCount) {
    if (job.startsWith("poison")) {
      return AcknowledgeType.REJECT;
    }
    boolean fails = job.startsWith("hopeless") || (job.startsWith("flaky") && deliveryCount == 1);
    return fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
  }

  private static void note(String what, ConsumerRecord<String, String> record) {
    String job = record.value() + "@" + record.partition() + "-" + record.offset();
    System.out.print(System.nanoTime() + " " + what + " " + job + " " + record.deliveryCount().get() + "\n");
    System.out.flush();
  }

  private static void readInput() {
    try {
      System.in.transferTo(OutputStream.nullOutputStream());
    } catch (IOException error) {
      error.printStackTrace();
    }
  }
}
