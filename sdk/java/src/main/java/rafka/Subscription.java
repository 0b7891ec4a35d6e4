package rafka;

import java.time.Duration;
import java.util.Optional;
import rafka.internal.Cluster;
import rafka.internal.Feed;
import rafka.internal.Follower;
import rafka.internal.Pool;

/**
 * The records of a partition, each once and in order, across cuts and changes of the leader. It has a connection of
 * its own, on which the broker runs at most about 2 MiB ahead of the caller. One thread polls it; any may close it.
 */
public final class Subscription implements AutoCloseable {
    private final Pool pool;
    private final Feed feed;
    private final Follower follower;

    /** {@code from} is null for the end. */
    Subscription(Cluster cluster, Partition partition, Position from) {
        pool = new Pool(cluster, Feed.WINDOW);
        feed = new Feed(cluster);
        follower = new Follower(pool, feed, partition);
        try {
            cluster.loop().await(() -> follower.subscribe(from));
        } catch (RuntimeException error) {
            close();
            throw error;
        }
    }

    /**
     * Returns the next record, or nothing if none came within the time.
     *
     * @throws RafkaException with {@code TIMEOUT} if no broker has served the partition for the client's timeout,
     *     or {@code DELETED} if records were deleted unread; the next poll goes on. Any other code but
     *     {@code INTERRUPTED} ends the subscription.
     */
    public Optional<StoredRecord> poll(Duration wait) {
        return feed.poll(wait).map(Feed.Pushed::record);
    }

    /** {@return the position after the last record taken, from which a later subscription resumes} */
    public Position position() {
        return follower.taken();
    }

    /** Logs out, and ends a poll that waits. */
    @Override
    public void close() {
        feed.close();
        pool.cluster().loop().finish(() -> {
            follower.stop();
            return pool.close();
        });
    }
}
