package rafka;

import java.util.Objects;
import java.util.Optional;

/**
 * A place between two records, written as {@code 42} or {@code 42@hash}. With a hash, the broker refuses with
 * {@link RafkaException.Code#DIVERGED} if its log is not the one that was read.
 *
 * @param offset the offset of the next record
 * @param hash the hash of the record at the offset before
 */
public record Position(long offset, Optional<Hash> hash) {
    /** The position before the oldest record that is left. */
    public static final Position START = of(0);

    /** Checks the fields. */
    public Position {
        Objects.requireNonNull(hash, "hash");
        if (offset < 0) {
            throw new IllegalArgumentException("offsets begin at 0, not " + offset);
        }
    }

    /** {@return the position before an offset, without a hash} */
    public static Position of(long offset) {
        return new Position(offset, Optional.empty());
    }

    /** {@return the position that {@link #toString} has written} */
    public static Position parse(String text) {
        String[] parts = text.split("@", 2);
        Optional<Hash> hash = parts.length == 2 ? Optional.of(new Hash(parts[1])) : Optional.empty();
        return new Position(Long.parseLong(parts[0]), hash);
    }

    @Override
    public String toString() {
        return offset + hash.map(known -> "@" + known).orElse("");
    }
}
