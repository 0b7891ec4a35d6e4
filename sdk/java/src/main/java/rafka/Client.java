package rafka;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import rafka.RafkaException.Code;
import rafka.internal.Appender;
import rafka.internal.Cluster;
import rafka.internal.Cluster.Settings;
import rafka.internal.Cluster.Target;
import rafka.internal.Command;
import rafka.internal.Cursor;
import rafka.internal.Loop;
import rafka.internal.Membership;
import rafka.internal.Pool;
import rafka.internal.Proofs;
import rafka.proof.Consistency;
import rafka.proof.Head;
import rafka.proof.Receipt;
import rafka.proof.TrustedKeys;

/**
 * A client of one cluster, for any number of threads.
 *
 * <p>Every call follows referrals, reconnects, and ends within the {@linkplain ClientBuilder#timeout timeout}.
 * Appends return a future; all other calls block, and throw {@link RafkaException}.
 */
public final class Client implements AutoCloseable {
    private final Cluster cluster;
    private final Loop loop;
    private final Pool pool;
    private final Proofs proofs;
    private final Map<Partition, Appender> appenders = new ConcurrentHashMap<>();
    private final Map<String, Topic> topics = new ConcurrentHashMap<>();
    private final AtomicBoolean isClosing = new AtomicBoolean();

    Client(Settings settings) {
        cluster = new Cluster(settings);
        loop = cluster.loop();
        pool = new Pool(cluster, 0);
        proofs = new Proofs(pool);
        try {
            loop.await(() -> pool.attempts(Target.ANY).run(CompletableFuture::completedFuture));
        } catch (RuntimeException error) {
            cluster.close();
            throw error;
        }
        loop.execute(this::refresh);
    }

    /** Connects to {@code host:port} without TLS or a login. */
    public static Client connect(String server) {
        return builder(server).connect();
    }

    /** Names native listeners as {@code host:port}. One that answers is enough: the client learns of the others. */
    public static ClientBuilder builder(String... servers) {
        return new ClientBuilder(List.of(servers));
    }

    /** Learns of new brokers while one still answers, and of new partitions. */
    private void refresh() {
        pool.call(Target.ANY, new Command("LIST").string(".")).thenAccept(reply -> cluster.learn(".", reply));
        topics.forEach((name, topic) -> partitionsOf(name).thenAccept(topic::resize));
        loop.later(TimeUnit.MINUTES.toNanos(1), this::refresh);
    }

    private CompletableFuture<Integer> partitionsOf(String topic) {
        Command list = new Command("LIST").string(topic);
        return pool.attempts(Target.ANY).run(connection -> connection.send(list).thenApply(reply -> {
            int partitions = cluster.learn(topic, reply);
            if (partitions == 0) {
                throw new RafkaException(Code.NONEXISTENT, "there is no topic " + topic + " that this user may see");
            }
            return partitions;
        }));
    }

    /** Creates a topic, or fails with {@code ALREADYEXISTS}, also if an attempt that was cut off has created it. */
    public void createTopic(String name, int partitions) {
        loop.await(
                () -> pool.call(Target.ANY, new Command("CREATE").string(name).words("PARTITIONS", partitions)));
    }

    /** Looks up a topic, to append to it by key. */
    public Topic topic(String name) {
        int partitions = loop.await(() -> partitionsOf(name));
        Topic topic = topics.computeIfAbsent(name, absent -> new Topic(this, name, partitions));
        topic.resize(partitions);
        return topic;
    }

    /** {@return the position at which a partition ends, without a hash} */
    public Position end(Partition partition) {
        Command select = new Command("SELECT").partition(partition);
        return loop.await(() -> pool.call(Target.leader(partition), select).thenApply(reply -> {
            reply.code().after("START").offset();
            return Position.of(reply.code().after("END").offset());
        }));
    }

    /** Stores one record, as {@link #append(Partition, Append)} does. */
    public CompletableFuture<Appended> append(Partition partition, NewRecord record) {
        return append(partition, Append.of(record));
    }

    /**
     * Stores records exactly once, across cuts and changes of the leader.
     *
     * <p>Appends to a partition are stored in the order of the calls, which need not wait for each other. Five are on
     * the wire at a time, and the others wait in memory. The records' bytes are copied. A failure tells whether
     * the records {@linkplain RafkaException#mayBeStored may be stored} all the same, and cancelling the future does
     * not stop them. All futures complete on one thread, so their callbacks may call the client, but must not wait for
     * another append.
     */
    public CompletableFuture<Appended> append(Partition partition, Append append) {
        return appenders
                .computeIfAbsent(partition, absent -> new Appender(pool, proofs, partition))
                .append(append);
    }

    /** Reads {@code limit} records, or all up to the partition's end, without waiting for new ones. */
    public Fetched fetch(Partition partition, Position from, int limit) {
        if (limit < 1) {
            throw new IllegalArgumentException("the limit of a fetch is at least 1, not " + limit);
        }
        return loop.await(() -> new Cursor(partition, from).fetch(pool, limit));
    }

    /** {@return the offsets of the records that meet a search's conditions, in order} */
    public List<Long> search(Partition partition, Search search) {
        return loop.await(() -> search.in(partition).run(pool));
    }

    /** Follows a partition. This returns once its leader has begun; {@code DIVERGED} may come from the first poll. */
    public Subscription subscribe(Partition partition, Position from) {
        return new Subscription(cluster, partition, Objects.requireNonNull(from, "from"));
    }

    /** Follows a partition, beginning with the next record that is appended. */
    public Subscription subscribeToNew(Partition partition) {
        return new Subscription(cluster, partition, null);
    }

    /** Joins a consumer group in the background. A refusal comes from {@link Member#poll}. */
    public Member join(String group, String... topicNames) {
        return new Member(Membership.join(cluster, group, List.of(topicNames), false));
    }

    /** Joins a share group in the background. A refusal comes from {@link ShareMember#poll}. */
    public ShareMember joinShare(String group, String... topicNames) {
        return new ShareMember(Membership.join(cluster, group, List.of(topicNames), true));
    }

    /** {@return the keys with which the cluster says that it signs} */
    public TrustedKeys keys() {
        return loop.await(() -> proofs.keys(cluster.deadline()));
    }

    /** {@return the verified head of a partition's tree} */
    public Head head(Partition partition) {
        return loop.await(() -> proofs.head(partition));
    }

    /** {@return the verified receipt of a record, with the record inside it} */
    public Receipt prove(Partition partition, long offset) {
        return loop.await(() -> proofs.prove(partition, offset));
    }

    /** {@return the verified proof that a partition's present tree extends an earlier head} */
    public Consistency consist(Head earlier) {
        return loop.await(() -> proofs.consist(earlier));
    }

    /** Waits for the appends under way, then ends every connection and thread, also those of readers. */
    @Override
    public void close() {
        if (isClosing.getAndSet(true)) {
            return;
        }
        try {
            loop.finish(() -> Loop.settled(
                            appenders.values().stream().map(Appender::drain).toList())
                    .thenCompose(drained -> pool.close()));
        } finally {
            cluster.close();
        }
    }
}
