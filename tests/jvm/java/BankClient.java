import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's Java clients behind the calls of tests/nemesis/clients.py. That file also lists the arguments. */
public final class BankClient {
    private final String name;
    private final int timeoutMs;
    private final Map<String, Object> common;
    private final KafkaConsumer<String, String> consumer;
    private KafkaProducer<String, String> producer;

    BankClient(String bootstrap, String name, int timeoutMs, List<String> login) {
        this.name = name;
        this.timeoutMs = timeoutMs;
        // The retry backoff must stay below the reconnect backoff. The client opens no connection for metadata while it
        // dials a dead leader, and each failed attempt restarts the retry backoff, so it would never find the new leader.
        common = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "request.timeout.ms", 3000, "reconnect.backoff.max.ms", 500,
            "retry.backoff.max.ms", 200, "socket.connection.setup.timeout.ms", 1000, "socket.connection.setup.timeout.max.ms", 1000));
        if (!login.isEmpty()) {
            String jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
            common.putAll(Map.of("security.protocol", "SASL_SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", login.get(0),
                "sasl.mechanism", "SCRAM-SHA-512", "sasl.jaas.config", jaas.formatted(login.get(1), login.get(2)),
                "socket.connection.setup.timeout.ms", 5000, "socket.connection.setup.timeout.max.ms", 5000));
        }
        Map<String, Object> reading = new HashMap<>(common);
        reading.putAll(Map.of("group.id", name, "enable.auto.commit", false, "isolation.level", "read_committed",
            "auto.offset.reset", "none", "fetch.max.wait.ms", 100, "default.api.timeout.ms", timeoutMs));
        consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] args) throws Exception {
        BankClient client = new BankClient(args[0], args[1], Integer.parseInt(args[2]), List.of(args).subList(3, args.length));
        ObjectMapper json = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        System.out.println("ready");
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Map<String, Object> answer;
            try {
                answer = Collections.singletonMap("result", client.call(json.readTree(line)));
            } catch (KafkaException | ExecutionException | TimeoutException | IllegalStateException error) {
                answer = Map.of("error", error.toString());
            }
            System.out.println(json.writeValueAsString(answer));
        }
    }

    private Object call(JsonNode call) throws Exception {
        switch (call.get(0).asText()) {
            case "open" -> open();
            case "send" -> { return send(call.get(1)); }
            case "offsets" -> offsets(call.get(1).asText(), call.get(2));
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "committed" -> { return committed(call.get(1).asText(), call.get(2)); }
            case "assign" -> assign(call.get(1));
            case "poll" -> { return poll(); }
            default -> throw new IllegalArgumentException(call.toString());
        }
        return null;
    }

    private void open() {
        if (producer != null) {
            producer.close(Duration.ZERO);
        }
        Map<String, Object> writing = new HashMap<>(common);
        writing.putAll(Map.of("transactional.id", name, "max.block.ms", timeoutMs, "linger.ms", 1));
        producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
    }

    private List<Long> send(JsonNode records) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMs);
        producer.beginTransaction();
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (JsonNode one : records) {
            Future<RecordMetadata> future =
                producer.send(new ProducerRecord<>(one.get(0).asText(), one.get(1).asInt(), null, one.get(2).asText()));
            if (future.isDone()) {
                future.get(); // or each further record would wait for metadata just as long
            }
            sent.add(future);
        }
        List<Long> offsets = new ArrayList<>();
        for (Future<RecordMetadata> one : sent) {
            offsets.add(one.get(deadline - System.nanoTime(), TimeUnit.NANOSECONDS).offset());
        }
        return offsets;
    }

    private void offsets(String topic, JsonNode pairs) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (JsonNode one : pairs) {
            offsets.put(new TopicPartition(topic, one.get(0).asInt()), new OffsetAndMetadata(one.get(1).asLong()));
        }
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
    }

    private List<Long> committed(String topic, JsonNode partitions) {
        Set<TopicPartition> places = new LinkedHashSet<>();
        partitions.forEach(one -> places.add(new TopicPartition(topic, one.asInt())));
        Map<TopicPartition, OffsetAndMetadata> found = consumer.committed(places);
        return places.stream().map(found::get).map(one -> one == null ? -1 : one.offset()).toList();
    }

    private void assign(JsonNode places) {
        Map<TopicPartition, Long> starts = new LinkedHashMap<>();
        places.forEach(one -> starts.put(new TopicPartition(one.get(0).asText(), one.get(1).asInt()), one.get(2).asLong()));
        consumer.assign(starts.keySet());
        starts.forEach(consumer::seek);
    }

    private List<List<Object>> poll() {
        List<List<Object>> records = new ArrayList<>();
        consumer.poll(Duration.ofMillis(100))
            .forEach(one -> records.add(List.of(one.topic(), one.partition(), one.offset(), one.value())));
        return records;
    }
}
