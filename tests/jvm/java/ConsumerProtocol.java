import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;

/** The Java consumer with group.protocol=consumer: rolling migrations, static members and patterns. */
final class ConsumerProtocol {
    private final Driver driver;
    private final List<Member> members = new ArrayList<>();
    private final Map<TopicPartition, Member> owners = new HashMap<>();
    private final List<String> read = new ArrayList<>();
    private int overlaps;

    ConsumerProtocol(Driver driver) {
        this.driver = driver;
    }

    /** A member of the group that is named after its topic. It commits before it gives up partitions. */
    final class Member implements ConsumerRebalanceListener, AutoCloseable {
        final KafkaConsumer<byte[], byte[]> consumer;

        Member(String topic, Object... pairs) {
            List<Object> all = new ArrayList<>(List.of(pairs));
            all.addAll(List.of("group.id", topic));
            consumer = driver.consumer(all.toArray());
            consumer.subscribe(List.of(topic), this);
            members.add(this);
        }

        @Override public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            partitions.forEach(one -> overlaps += owners.put(one, this) == null ? 0 : 1);
        }

        @Override public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            partitions.forEach(owners::remove);
            consumer.commitSync();
        }

        /** A member that is closed while it joins has lost its partitions, and may not commit. */
        @Override public void onPartitionsLost(Collection<TopicPartition> partitions) {
            partitions.forEach(owners::remove);
        }

        /** Commits, unless the member is joining. */
        boolean commit() {
            try {
                consumer.commitSync();
                return true;
            } catch (RebalanceInProgressException joining) {
                return false;
            }
        }

        @Override public void close() {
            members.remove(this);
            consumer.close();
        }
    }

    void all() throws Exception {
        for (String assignor : List.of("RangeAssignor", "CooperativeStickyAssignor")) {
            driver.check(assignor, facts -> migration(facts, assignor));
        }
        driver.check("static", this::staticMember);
        driver.check("pattern", this::pattern);
    }

    private void settle(int records) throws Exception {
        Driver.until("the members have equal shares and have read " + records, () -> {
            for (Member member : members) {
                member.consumer.poll(Duration.ofMillis(50)).forEach(one -> read.add(one.partition() + "@" + one.offset()));
            }
            return read.size() >= records && owners.size() == 4
                && members.stream().allMatch(one -> one.consumer.assignment().size() == 4 / members.size())
                && members.stream().allMatch(Member::commit);
        });
    }

    /** Restarts two consumers in turn, first with the new protocol and then with the old. */
    private void migration(Map<String, Object> facts, String assignor) throws Exception {
        String topic = driver.topic(assignor, 4);
        Object[] classic = {"partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor, "heartbeat.interval.ms", 100};
        Object[] modern = {"group.protocol", "consumer"};
        List<String> types = new ArrayList<>();
        read.clear();
        try (var producer = driver.producer()) {
            for (Object[] settings : List.of(classic, classic, modern, modern, classic, classic)) {
                if (members.size() == 2) {
                    members.get(0).close();
                }
                new Member(topic, settings);
                for (int partition = 0; partition < 4; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, Driver.bytes("x")));
                }
                settle(4 * (types.size() + 1));
                types.add(driver.admin.describeConsumerGroups(List.of(topic)).all().get().get(topic).type().toString());
            }
        } finally {
            List.copyOf(members).forEach(Member::close);
        }
        facts.putAll(Map.of("types", types, "read", read.size(), "distinct", new HashSet<>(read).size(), "overlaps", overlaps));
    }

    private void staticMember(Map<String, Object> facts) throws Exception {
        String topic = driver.topic("static", 4);
        List<Integer> epochs = new ArrayList<>();
        for (int life = 0; life < 2; life++) {
            try (Member member = new Member(topic, "group.protocol", "consumer", "group.instance.id", "one")) {
                settle(0);
                epochs.add(member.consumer.groupMetadata().generationId());
                try (Member twin = new Member(topic, "group.protocol", "consumer", "group.instance.id", "one")) {
                    facts.put("twin", Driver.thrown(() -> twin.consumer.poll(Duration.ofMillis(Driver.PATIENCE_MS))));
                }
            }
        }
        facts.put("epochs", epochs);
    }

    private void pattern(Map<String, Object> facts) throws Exception {
        try (var consumer = driver.consumer("group.id", driver.prefix + "pattern", "group.protocol", "consumer")) {
            consumer.subscribe(new SubscriptionPattern(driver.prefix + "match-\\d"));
            driver.topic("match-not", 1);
            for (String name : List.of("match-1", "match-2")) {
                TopicPartition partition = new TopicPartition(driver.topic(name, 1), 0);
                Driver.until("the topic is assigned", () -> consumer.poll(Duration.ofMillis(50)).isEmpty() && consumer.assignment().contains(partition));
            }
            facts.put("assigned", consumer.assignment().size());
        }
        try (var consumer = driver.consumer("group.id", driver.prefix + "pattern", "group.protocol", "consumer")) {
            consumer.subscribe(new SubscriptionPattern("(a"));
            facts.put("invalid", Driver.thrown(() -> consumer.poll(Duration.ofMillis(Driver.PATIENCE_MS))));
        }
    }
}
