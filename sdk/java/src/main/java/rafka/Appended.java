package rafka;

import java.util.Optional;
import rafka.proof.Receipt;

/**
 * Where records were stored. The broker's hash has been checked against the last of them.
 *
 * @param partition the partition
 * @param first the offset of the first record
 * @param last the offset of the last record
 * @param timestamp the time of the last record
 * @param hash the hash of the last record
 * @param receipt the verified receipt of the last record, if one was asked for
 */
public record Appended(
        Partition partition, long first, long last, long timestamp, Hash hash, Optional<Receipt> receipt) {
    /** {@return the position after the records, for the next {@linkplain Append#at conditional append}} */
    public Position nextPosition() {
        return new Position(last + 1, Optional.of(hash));
    }
}
