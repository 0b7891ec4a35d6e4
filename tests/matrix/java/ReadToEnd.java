import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads partition 0 of each BOOTSTRAP/TOPIC, and prints the values and the remaining lag. */
public final class ReadToEnd {
    private static final long PATIENCE_MS = 30_000;

    public static void main(String[] targets) throws Exception {
        for (String target : targets) {
            String[] parts = target.split("/");
            Map<String, Object> settings = Map.of("bootstrap.servers", parts[0], "auto.offset.reset", "earliest",
                "isolation.level", "read_committed", "fetch.max.wait.ms", "20");
            try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                TopicPartition partition = new TopicPartition(parts[1], 0);
                consumer.assign(List.of(partition));
                long end = consumer.endOffsets(List.of(partition)).get(partition);
                long deadline = System.currentTimeMillis() + PATIENCE_MS;
                List<String> values = new ArrayList<>();
                while (consumer.position(partition) < end && System.currentTimeMillis() < deadline) {
                    consumer.poll(Duration.ofMillis(50)).forEach(record -> values.add(record.value()));
                }
                Map<String, Object> seen = Map.of("values", values, "lag", end - consumer.position(partition));
                System.out.println(new ObjectMapper().writeValueAsString(Map.of("fact", target, "seen", seen)));
            }
        }
    }
}
