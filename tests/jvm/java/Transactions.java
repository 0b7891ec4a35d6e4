import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;

/** The transactional producer, and the admin calls about it. A topic's name is also its transactional id and group. */
final class Transactions {
    private final Driver driver;

    Transactions(Driver driver) {
        this.driver = driver;
    }

    void all() throws Exception {
        for (String protocol : List.of("classic", "consumer")) {
            driver.check(protocol, facts -> outcomes(protocol, facts));
        }
        driver.check("fenced", this::fenced);
        driver.check("timeout", this::timeout);
    }

    private void outcomes(String protocol, Map<String, Object> facts) throws Exception {
        String name = driver.topic(protocol, 1);
        TopicPartition partition = new TopicPartition(name, 0);
        try (var producer = started(name, 60_000); var member = driver.consumer("group.id", name, "group.protocol", protocol)) {
            member.subscribe(List.of(name));
            Driver.until("an assignment", () -> member.poll(java.time.Duration.ofMillis(50)).isEmpty() && !member.assignment().isEmpty());
            member.position(partition); // or committed() would return the answer to the request that poll() left open
            for (int number = 1; number <= 4; number++) {
                begin(producer, name, "" + number);
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(number)), member.groupMetadata());
                if (number % 2 == 1) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
            facts.put("offset", member.committed(Set.of(partition)).get(partition).offset());
        }
        facts.put("values", committed(name, 2));
        facts.put("epoch", describe(name).producerEpoch());
    }

    private void fenced(Map<String, Object> facts) throws Exception {
        String name = driver.topic("fenced", 1);
        try (var old = started(name, 60_000)) {
            begin(old, name, "old");
            try (var successor = started(name, 60_000)) {
                begin(successor, name, "new");
                facts.put("by successor", commit(old));
                successor.commitTransaction();
                begin(successor, name, "unfinished");
                driver.admin.fenceProducers(List.of(name)).all().get();
                facts.put("by admin", commit(successor));
            }
        }
        facts.put("values", committed(name, 1));
    }

    private void timeout(Map<String, Object> facts) throws Exception {
        String name = driver.topic("timeout", 1);
        try (var producer = started(name, 1_000)) {
            begin(producer, name, "slow");
            Driver.until("the abort", () -> {
                Thread.sleep(100);
                return describe(name).state() == TransactionState.COMPLETE_ABORT;
            });
            facts.put("commit", commit(producer));
        }
    }

    private KafkaProducer<byte[], byte[]> started(String name, int timeoutMs) {
        var producer = driver.producer("transactional.id", name, "transaction.timeout.ms", timeoutMs, "max.block.ms", 30_000);
        producer.initTransactions();
        return producer;
    }

    private static void begin(KafkaProducer<byte[], byte[]> producer, String topic, String value) throws Exception {
        producer.beginTransaction();
        Driver.send(producer, topic, List.of(Driver.bytes(value)));
    }

    private static String commit(KafkaProducer<byte[], byte[]> producer) {
        return Driver.thrown(() -> {
            producer.commitTransaction();
            return null;
        });
    }

    private List<String> committed(String topic, int count) {
        return driver.read(topic, count, "isolation.level", "read_committed").stream().map(one -> Driver.text(one.value())).toList();
    }

    private TransactionDescription describe(String name) throws Exception {
        return driver.admin.describeTransactions(List.of(name)).description(name).get();
    }
}
