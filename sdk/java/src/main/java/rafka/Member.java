package rafka;

import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import rafka.internal.Feed;
import rafka.internal.Membership;

/**
 * A member of a consumer group, beside any Kafka consumers. Each partition is read by one member at a time.
 *
 * <p>It reads from the group's stored positions, or from the oldest record. Only {@link #store} moves them, so every
 * record is processed at least once: those taken since are read again when their partition moves. Heartbeats and new
 * assignments are handled in the background, however long the caller takes for a record.
 */
public final class Member implements AutoCloseable {
    private final Membership membership;

    Member(Membership membership) {
        this.membership = membership;
    }

    /**
     * Returns the next record, or nothing if none came in time. Errors are as for {@link Subscription#poll}. Before it
     * throws {@link RafkaException.Deleted}, it stores that partition's position, so a restart does not fail again.
     */
    public Optional<StoredRecord> poll(Duration wait) {
        try {
            return membership.feed().poll(wait).map(Feed.Pushed::record);
        } catch (RafkaException.Deleted loss) {
            try {
                membership.store(loss.partition()::equals);
            } catch (RafkaException error) {
                loss.addSuppressed(error);
            }
            throw loss;
        }
    }

    /** {@return the partitions that the member has now} */
    public Set<Partition> partitions() {
        return membership.partitions();
    }

    /**
     * Stores the positions after all records taken, in the partitions that the member still has.
     *
     * @throws RafkaException with {@code FENCED} if it lost some during the call. The member goes on, and their
     *     records are read again.
     */
    public void store() {
        membership.store(partition -> true);
    }

    /** Leaves the group, without storing. */
    @Override
    public void close() {
        membership.close();
    }
}
