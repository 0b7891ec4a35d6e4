import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Share groups with the Java share consumer. Each group has the name of its topic. */
final class Sharing {
    private static final Duration POLL = Duration.ofMillis(50);
    private final Driver driver;

    Sharing(Driver driver) {
        this.driver = driver;
    }

    void all() throws Exception {
        driver.check("split", this::split);
        driver.check("explicit", this::explicit);
        driver.check("committed", this::committed);
        driver.check("delayed", this::delayed);
    }

    private String queue(String name, int records) throws Exception {
        String topic = driver.topic(name, 1);
        set(topic, "share.auto.offset.reset", "earliest");
        try (var producer = driver.producer("compression.type", "gzip")) {
            Driver.send(producer, topic, Driver.values().subList(0, records));
        }
        return topic;
    }

    private void set(String group, String name, String value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        driver.admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(change))).all().get();
    }

    private KafkaShareConsumer<byte[], byte[]> consumer(String topic, Object... pairs) {
        Map<String, Object> settings = driver.settings(pairs);
        settings.put("group.id", topic);
        var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    private static boolean take(KafkaShareConsumer<byte[], byte[]> consumer, List<Long> offsets) {
        var records = consumer.poll(POLL);
        records.forEach(record -> offsets.add(record.offset()));
        return !records.isEmpty();
    }

    private void split(Map<String, Object> facts) throws Exception {
        String topic = queue("-split", 120);
        Object[] limited = {"share.acquire.mode", "record_limit", "max.poll.records", 7};
        List<Long> offsets = new ArrayList<>();
        try (var a = consumer(topic, limited); var b = consumer(topic, limited); var c = consumer(topic, limited)) {
            for (var one : List.of(a, b, c)) {
                Driver.until("each consumer has records", () -> take(one, offsets));
            }
            facts.put("first polls", offsets.size());
            Driver.until("all records", () -> {
                List.of(a, b, c).forEach(one -> take(one, offsets));
                return offsets.size() >= 120;
            });
            List.of(a, b, c).forEach(KafkaShareConsumer::commitSync);
        }
        facts.put("offsets", offsets.stream().sorted().toList());
    }

    private void explicit(Map<String, Object> facts) throws Exception {
        String topic = queue("-explicit", 4);
        var types = List.of(AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.RENEW);
        List<String> seen = new ArrayList<>();
        var errors = new TreeSet<String>();
        try (var consumer = consumer(topic, "share.acknowledgement.mode", "explicit")) {
            Driver.until("nine deliveries", () -> {
                for (var record : consumer.poll(POLL)) {
                    String delivery = record.offset() + ":" + record.deliveryCount().get();
                    consumer.acknowledge(record, seen.contains(delivery) ? AcknowledgeType.ACCEPT : types.get((int) record.offset()));
                    seen.add(delivery);
                }
                consumer.commitSync().values().forEach(error -> error.ifPresent(one -> errors.add(one.toString())));
                return seen.size() >= 9;
            });
        }
        facts.put("deliveries", String.join(" ", seen.stream().sorted().toList()));
        facts.put("errors", errors);
    }

    /** The first record waits while the others are delivered, and returns once its pause is shortened. */
    private void delayed(Map<String, Object> facts) throws Exception {
        String topic = queue("-delayed", 3);
        set(topic, "share.retry.backoff.ms", "3600000");
        List<String> seen = new ArrayList<>();
        try (var consumer = consumer(topic, "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 1)) {
            for (int count : List.of(3, 5)) {
                Driver.until(count + " deliveries", () -> {
                    for (var record : consumer.poll(POLL)) {
                        consumer.acknowledge(record, record.offset() == 0 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                        seen.add(record.offset() + ":" + record.deliveryCount().get());
                    }
                    consumer.commitSync();
                    return seen.size() >= count;
                });
                set(topic, "share.retry.backoff.ms", "100");
            }
        }
        facts.put("deliveries", String.join(" ", seen));
    }

    private void committed(Map<String, Object> facts) throws Exception {
        String topic = queue("-committed", 1);
        set(topic, "share.isolation.level", "read_committed");
        List<Long> offsets = new ArrayList<>();
        try (var producer = driver.producer("transactional.id", topic); var consumer = consumer(topic)) {
            producer.initTransactions();
            producer.beginTransaction();
            Driver.send(producer, topic, Driver.values().subList(0, 2));
            Driver.until("the record before the transaction", () -> take(consumer, offsets));
            producer.abortTransaction();
            producer.beginTransaction();
            Driver.send(producer, topic, Driver.values().subList(0, 1));
            producer.commitTransaction();
            Driver.until("the committed record", () -> take(consumer, offsets));
        }
        facts.put("offsets", offsets);
    }
}
