package rafka.internal;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Stream;
import rafka.Hash;
import rafka.Partition;
import rafka.Position;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Cluster.Target;
import rafka.internal.Connection.Reply;

/** Stays in a group of either kind, and follows the partitions that it assigns. */
public final class Membership {
    /** Small, because the locks of records that wait here are running, and other members may be idle. */
    private static final int SHARE_WINDOW = 64;
    /** Half the IDLEs that a connection may have, because those of lost partitions may still be ending. */
    private static final int IDLES = 500;

    private static final int SHARE_IDLES = 8;
    /** So many hashes fit a line. */
    private static final int HASHES_MAX = 500;

    private final Cluster cluster;
    private final String group;
    private final boolean isShare;
    private final Command join;
    private final Feed feed;
    /** The first pool has the JOIN; further ones are for members with many partitions. */
    private final List<Pool> pools = new ArrayList<>();

    private final Attempts attempts;
    private final Map<Partition, Follower> followers = new ConcurrentHashMap<>();
    /** The JOIN, by whose connection the coordinator knows the member. */
    private Connection.Request standing;

    private boolean isClosed;

    private Membership(Cluster cluster, String group, List<String> topics, boolean isShare) {
        this.cluster = cluster;
        this.group = group;
        this.isShare = isShare;
        join = new Command("JOIN").string(group);
        join.list(() -> topics.forEach(join::string));
        if (isShare) {
            join.words("SHARE");
        }
        join.words("MEMBER", UUID.randomUUID());
        feed = new Feed(cluster);
        attempts = newPool().attempts(Target.coordinator(group)).repeating(Code.FENCED);
    }

    public static Membership join(Cluster cluster, String group, List<String> topics, boolean isShare) {
        Membership membership = new Membership(cluster, group, topics, isShare);
        cluster.loop().execute(membership::rejoin);
        return membership;
    }

    public Feed feed() {
        return feed;
    }

    public Set<Partition> partitions() {
        return Set.copyOf(followers.keySet());
    }

    private Pool newPool() {
        pools.add(new Pool(cluster, isShare ? SHARE_WINDOW : Feed.WINDOW));
        return pools.get(pools.size() - 1);
    }

    private void rejoin() {
        attempts.renew().run(this::attempt).exceptionally(error -> {
            if (standing != null) {
                standing.stop(Loop.closed());
            }
            feed.report(Loop.errorOf(error), () -> false, this::rejoin);
            return null;
        });
    }

    /** Sends JOIN. The result completes with the first assignment. */
    private CompletableFuture<Void> attempt(Connection connection) {
        CompletableFuture<Void> joined = new CompletableFuture<>();
        standing = connection.stand(join, data -> {
            if (data.isData("ASSIGNED")) {
                long generation = data.items().offset();
                assign(new LinkedHashSet<>(data.items().list().all(Partition::parse)));
                if (!isShare) { // If this is refused, a newer assignment or the end of the JOIN follows.
                    connection.send(new Command("CONFIRM").words(standing.tag, generation));
                }
                joined.complete(null);
            }
            connection.release(data);
        });
        standing.end.whenComplete((none, thrown) -> {
            RafkaException error = Loop.errorOf(thrown);
            assign(Set.of());
            if (joined.completeExceptionally(error) || isClosed) {
                return;
            }
            if (attempts.mayPass(error)) {
                attempts.pause(connection.address(), error, this::rejoin);
            } else {
                feed.report(error, () -> false, this::rejoin);
            }
        });
        return joined;
    }

    private void assign(Set<Partition> assigned) {
        Map<Pool, Integer> loads = new HashMap<>();
        for (Follower follower : followers.values()) {
            if (assigned.contains(follower.partition)) {
                loads.merge(follower.pool, 1, Integer::sum);
            } else {
                followers.remove(follower.partition).stop();
            }
        }
        for (Partition partition : assigned) {
            if (!followers.containsKey(partition) && !isClosed) {
                Predicate<Pool> hasRoom = pool -> loads.getOrDefault(pool, 0) < (isShare ? SHARE_IDLES : IDLES);
                Follower follower = new Follower(
                        pools.stream().filter(hasRoom).findFirst().orElseGet(this::newPool), feed, partition);
                loads.merge(follower.pool, 1, Integer::sum);
                followers.put(partition, follower);
                if (isShare) {
                    follower.followShare(group);
                } else {
                    follower.followGroup(group);
                }
            }
        }
    }

    /** Stores the positions after the records taken in some partitions, and waits for that. */
    public void store(Predicate<Partition> isChosen) {
        cluster.loop().await(() -> {
            if (isClosed) {
                throw Loop.closed();
            }
            Attempts stores = pools.get(0).attempts(Target.coordinator(group));
            CompletableFuture<Void> result = stores.bounded(new CompletableFuture<>());
            Stream<Follower> moved = followers.values().stream()
                    .filter(one -> isChosen.test(one.partition) && !Objects.equals(one.taken(), one.stored));
            CompletableFuture.allOf(moved.map(one -> store(one, one.taken(), stores, result))
                            .toArray(CompletableFuture<?>[]::new))
                    .whenComplete((none, error) -> Loop.complete(result, none, error));
            return result;
        });
    }

    private CompletableFuture<Void> store(Follower follower, Position position, Attempts stores, Future<?> call) {
        Supplier<RafkaException> lost = () -> new RafkaException(
                Code.FENCED, "the member lost " + follower.partition + " while it stored the position");
        if (followers.get(follower.partition) != follower || call.isDone()) {
            throw lost.get();
        }
        Connection coordinator = standing.connection();
        Command store =
                new Command("STORE").partition(follower.partition).string(group).words(position);
        return coordinator.send(store).thenRun(() -> follower.stored = position).exceptionallyCompose(thrown -> {
            RafkaException error = Loop.errorOf(thrown);
            if (error.code() != Code.UNAVAILABLE) {
                throw error.code() == Code.REFERRAL || error.code() == Code.DISCONNECTED ? lost.get() : error;
            }
            CompletableFuture<Void> paused = new CompletableFuture<>();
            stores.pause(coordinator.address(), error, () -> paused.complete(null));
            return paused.thenCompose(none -> store(follower, position, stores, call));
        });
    }

    /** Sends a command with the records' hashes to each IDLE that holds some, and waits for all. */
    public void settle(List<Feed.Pushed> records, Function<String, Command> commandForTag) {
        Map<Connection.Request, List<Hash>> hashes = new LinkedHashMap<>();
        records.forEach(one -> hashes.computeIfAbsent(one.idle, absent -> new ArrayList<>())
                .add(one.record().hash()));
        cluster.loop().await(() -> {
            List<CompletableFuture<Reply>> answers = new ArrayList<>();
            hashes.forEach((idle, all) -> {
                for (int from = 0; from < all.size(); from += HASHES_MAX) {
                    Object[] some = all.subList(from, Math.min(from + HASHES_MAX, all.size()))
                            .toArray();
                    answers.add(settle(idle, commandForTag.apply(idle.tag).words(some)));
                }
            });
            return pools.get(0)
                    .attempts(Target.ANY)
                    .bounded(CompletableFuture.allOf(answers.toArray(CompletableFuture<?>[]::new)));
        });
    }

    private static CompletableFuture<Reply> settle(Connection.Request idle, Command command) {
        Supplier<RafkaException> lost =
                () -> new RafkaException(Code.NOTHELD, "the member has lost the record, which is delivered again");
        if (!idle.isRunning()) {
            return CompletableFuture.failedFuture(lost.get());
        }
        return idle.connection().send(command).exceptionally(thrown -> {
            RafkaException error = Loop.errorOf(thrown);
            throw error.code() == Code.NONEXISTENT || error.code() == Code.REFERRAL ? lost.get() : error;
        });
    }

    public void close() {
        feed.close();
        cluster.loop().finish(() -> {
            isClosed = true;
            assign(Set.of());
            return Loop.settled(pools.stream().map(Pool::close).toList());
        });
    }
}
