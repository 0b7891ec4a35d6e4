package rafka.internal;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.ssl.SSLContext;
import rafka.Partition;
import rafka.internal.Connection.Reply;
import rafka.proof.TrustedKeys;

/** What a client and its readers share: the threads, and which broker serves what. */
public final class Cluster {
    /** What decides the broker of a command: a partition, a group, or neither. */
    public record Target(Partition partition, String group) {
        public static final Target ANY = new Target(null, null);

        public static Target leader(Partition partition) {
            return new Target(partition, null);
        }

        static Target coordinator(String group) {
            return new Target(null, group);
        }
    }

    /** What a builder has collected. {@code tls}, {@code sasl}, {@code clientId} and {@code keys} may be null. */
    public record Settings(
            List<String> servers,
            SSLContext tls,
            Login.Mechanism sasl,
            String clientId,
            TrustedKeys keys,
            Duration timeout,
            boolean compress) {}

    private static final int BROKERS_MAX = 1024;

    private final Settings settings;
    private final Loop loop = new Loop();
    /** The configured servers and all that brokers have named. The current one gets what has no known place. */
    private final List<String> brokers;

    private int current;
    private final Map<Target, String> places = new HashMap<>();
    /** The connections and feeds, and how each is ended. */
    private final Map<Object, Runnable> owned = new ConcurrentHashMap<>();

    private volatile boolean isClosed;

    public Cluster(Settings settings) {
        this.settings = settings;
        brokers = new ArrayList<>(settings.servers());
    }

    public Loop loop() {
        return loop;
    }

    Settings settings() {
        return settings;
    }

    long timeout() {
        return settings.timeout().toNanos();
    }

    public long deadline() {
        return System.nanoTime() + timeout();
    }

    String addressOf(Target target) {
        return places.getOrDefault(target, brokers.get(current));
    }

    /** Notes that the broker at an address serves a target. */
    void learn(Target target, String address) {
        if (brokers.size() < BROKERS_MAX && !brokers.contains(address)) {
            brokers.add(address);
        }
        if (!target.equals(Target.ANY)) {
            places.put(target, address);
        }
    }

    /** Notes the brokers and leaders in the reply to LIST, and returns the topic's number of partitions. */
    public int learn(String topic, Reply reply) {
        Map<String, String> addresses = new HashMap<>();
        List<String> leaders = List.of();
        for (Response line : reply.data) {
            if (line.isData("BROKER")) {
                addresses.put(line.items().text(), line.items().address());
            } else if (line.isData("TOPIC") && line.items().text().equals(topic)) {
                line.items().text();
                leaders = line.items().list().all(id -> id);
            }
        }
        addresses.values().forEach(address -> learn(Target.ANY, address));
        for (int index = 0; index < leaders.size(); index++) {
            if (addresses.containsKey(leaders.get(index))) {
                learn(Target.leader(new Partition(topic, index)), addresses.get(leaders.get(index)));
            }
        }
        return leaders.size();
    }

    void forget(Target target, String address) {
        places.remove(target);
        if (brokers.get(current).equals(address)) {
            current = (current + 1) % brokers.size();
        }
    }

    /** Ends something with the client, or at once if that is closed. */
    void adopt(Object thing, Runnable end) {
        owned.put(thing, end);
        if (isClosed) {
            end.run();
        }
    }

    void disown(Object thing) {
        owned.remove(thing);
    }

    public void close() {
        isClosed = true;
        owned.values().forEach(Runnable::run);
        loop.close();
    }
}
