package rafka;

/** Why an operation failed. Referrals, cuts and absent leaders are retried before this is thrown. */
public class RafkaException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The reason, for programs. Those up to {@link #CANNOT} are the broker's. */
    public enum Code {
        /** Another broker serves the command. The client follows it by itself. */
        REFERRAL,
        /** No leader, too few replicas, or a time-out in the broker. */
        UNAVAILABLE,
        /** No such topic or partition. */
        NONEXISTENT,
        /** The topic exists already. */
        ALREADYEXISTS,
        /** The listener needs a login. */
        LOGIN,
        /** The broker refused the login, or could not prove that it knows the password. */
        AUTHENTICATIONFAILED,
        /** An ACL or the tenant forbids it. */
        NOPERM,
        /** The log does not end at the position of a conditional append: see {@link Conflict}. */
        CONFLICT,
        /** The log is not the one that the position belongs to. */
        DIVERGED,
        /** The broker does not know the producer, or expected another number. */
        SEQUENCE,
        /** The member has lost the partition. */
        FENCED,
        /** The member does not hold the record, or its lock has expired. */
        NOTHELD,
        /** The records are larger than the topic allows. */
        TOOBIG,
        /** A limit of the protocol or of the tenant. */
        LIMIT,
        /** The topic or the group does not accept this. */
        INVALID,
        /** Any other refusal, such as of a proof of what was erased. */
        CANNOT,
        /** The broker did not understand the command. */
        BAD,
        /** The broker broke the protocol. */
        PROTOCOL,
        /** A hash, a signature or a proof is wrong or malformed, or its key is not trusted. */
        INTEGRITY,
        /** The records are stored, but their receipt is missing: see {@link Unproven}. */
        UNPROVEN,
        /** Records were deleted before a reader took them: see {@link Deleted}. */
        DELETED,
        /** The broker's certificate is not trusted, or is for another host. */
        TLS,
        /** The connection failed during a command that is not safe to repeat. It may or may not have taken effect. */
        DISCONNECTED,
        /** No attempt succeeded within the client's timeout. A write may or may not have taken effect. */
        TIMEOUT,
        /** The waiting thread was interrupted. Its flag is set again. */
        INTERRUPTED,
        /** The client or the reader has been closed. */
        CLOSED
    }

    private final Code code;
    private final boolean mayBeStored;

    /** Makes an exception with a sentence for people. */
    public RafkaException(Code code, String message) {
        this(code, message, null);
    }

    /** Makes an exception with a cause. */
    public RafkaException(Code code, String message, Throwable cause) {
        super(message, cause);
        this.code = code;
        mayBeStored = false;
    }

    private RafkaException(RafkaException cause) {
        super("the records may or may not be stored: " + cause.getMessage(), cause);
        code = cause.code;
        mayBeStored = true;
    }

    /** {@return the reason} */
    public Code code() {
        return code;
    }

    /**
     * {@return whether an append has failed after an attempt whose outcome is unknown} Its records are then stored
     * once, or not at all.
     */
    public boolean mayBeStored() {
        return mayBeStored;
    }

    /** {@return the same failure, for an append that {@linkplain #mayBeStored may be stored}} */
    public RafkaException asMaybeStored() {
        if (mayBeStored) {
            return this;
        }
        return this instanceof Conflict conflict ? new Conflict(conflict) : new RafkaException(this);
    }

    @Override
    public String toString() {
        return super.toString() + " (" + code + ")";
    }

    /** The log does not end at the position of a conditional append. */
    public static final class Conflict extends RafkaException {
        private static final long serialVersionUID = 1;
        private final long end;

        /** Makes the exception for a log that ends at {@code end}. */
        public Conflict(String message, long end) {
            super(Code.CONFLICT, message);
            this.end = end;
        }

        private Conflict(Conflict cause) {
            super(cause);
            end = cause.end;
        }

        /** {@return the offset at which the log does end} */
        public long end() {
            return end;
        }
    }

    /** Records were deleted before a reader took them. The next poll goes on after them. */
    public static final class Deleted extends RafkaException {
        private static final long serialVersionUID = 1;
        private final transient Partition partition;
        private final long first;
        private final long last;

        /** Makes the exception for the offsets from {@code first} to {@code last}. */
        public Deleted(Partition partition, long first, long last) {
            super(
                    Code.DELETED,
                    "the offsets " + first + " to " + last + " of " + partition + " were deleted before they were read."
                            + " To avoid this, raise the topic's retention or read sooner");
            this.partition = partition;
            this.first = first;
            this.last = last;
        }

        /** {@return where the records were} */
        public Partition partition() {
            return partition;
        }

        /** {@return the first deleted offset} */
        public long first() {
            return first;
        }

        /** {@return the last deleted offset} */
        public long last() {
            return last;
        }
    }

    /** The records are stored, but the receipt that was asked for is missing. */
    public static final class Unproven extends RafkaException {
        private static final long serialVersionUID = 1;
        private final transient Appended appended;

        /** Makes the exception for records that are stored. */
        public Unproven(String reason, Appended appended) {
            super(Code.UNPROVEN, "the records are stored, but have no receipt: " + reason);
            this.appended = appended;
        }

        /** {@return where the records are} */
        public Appended appended() {
            return appended;
        }
    }
}
