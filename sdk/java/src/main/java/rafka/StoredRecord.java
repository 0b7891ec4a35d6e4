package rafka;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Optional;

/**
 * A record that was read. Its hash has been checked against its content.
 *
 * @param partition the partition that stores it
 * @param offset its offset there
 * @param timestamp milliseconds since 1970
 * @param hash the hash of its offset, time, key, value and headers
 * @param key the key, or null
 * @param value the value, or null
 * @param headers the headers
 */
public record StoredRecord(
        Partition partition, long offset, long timestamp, Hash hash, byte[] key, byte[] value, List<Header> headers) {
    /** {@return the position after this record, from which a reader resumes} */
    public Position nextPosition() {
        return new Position(offset + 1, Optional.of(hash));
    }

    /** {@return the value as UTF-8, or null} */
    public String text() {
        return value == null ? null : new String(value, UTF_8);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof StoredRecord that && partition.equals(that.partition) && hash.equals(that.hash);
    }

    @Override
    public int hashCode() {
        return hash.hashCode();
    }
}
