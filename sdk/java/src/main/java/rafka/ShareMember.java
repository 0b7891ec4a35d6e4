package rafka;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import rafka.internal.Command;
import rafka.internal.Membership;

/** A member of a share group, whose members read the same partitions and settle each record. */
public final class ShareMember implements AutoCloseable {
    /** What a member does with a record that it holds. */
    public enum Settlement {
        /** The record is done. */
        ACCEPT,
        /** The record is delivered again, to any member. */
        RELEASE,
        /** The record is given up. */
        REJECT,
        /** The record needs more time: its lock is renewed. */
        EXTEND
    }

    private final Membership membership;

    ShareMember(Membership membership) {
        this.membership = membership;
    }

    /** Returns the next record, or nothing if none came in time. Errors are as for {@link Subscription#poll}. */
    public Optional<Delivery> poll(Duration wait) {
        return membership.feed().poll(wait).map(Delivery::new);
    }

    /** Settles one record, from any thread. */
    public void settle(Settlement how, Delivery delivery) {
        settle(how, List.of(delivery));
    }

    /**
     * Settles records in one round trip, from any thread. All are tried.
     *
     * @throws RafkaException with {@code NOTHELD} if a lock has expired or was lost with its connection, so the record
     *     is delivered again. The records of its partition in this call may then be unsettled, too.
     */
    public void settle(Settlement how, Collection<Delivery> deliveries) {
        membership.settle(deliveries.stream().map(delivery -> delivery.pushed).toList(), tag -> switch (how) {
            case ACCEPT -> new Command("ACK").words(tag);
            case RELEASE -> new Command("NACK").words(tag);
            case REJECT -> new Command("NACK").words(tag, "REJECT");
            case EXTEND -> new Command("EXTEND").words(tag);
        });
    }

    /** Leaves the group, and releases the records that are not settled. */
    @Override
    public void close() {
        membership.close();
    }
}
