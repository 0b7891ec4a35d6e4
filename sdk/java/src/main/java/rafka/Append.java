package rafka;

import java.util.List;
import java.util.Objects;
import java.util.Optional;

/**
 * Records that are stored together or not at all.
 *
 * @param records 1 to 1,000 records
 * @param condition the position at which the log must end
 * @param needsReceipt whether a receipt is asked for
 */
public record Append(List<NewRecord> records, Optional<Position> condition, boolean needsReceipt) {
    /** Copies the list of records. */
    public Append {
        records = List.copyOf(records);
        Objects.requireNonNull(condition, "condition");
        if (records.isEmpty()) {
            throw new IllegalArgumentException("an append needs a record");
        }
    }

    /** {@return an append of these records} */
    public static Append of(NewRecord... records) {
        return of(List.of(records));
    }

    /** {@return an append of these records} */
    public static Append of(List<NewRecord> records) {
        return new Append(records, Optional.empty(), false);
    }

    /** {@return an append that fails with {@link RafkaException.Conflict} unless the log ends at the position} */
    public Append at(Position position) {
        return new Append(records, Optional.of(position), needsReceipt);
    }

    /** {@return an append whose receipt is verified and matched with the records; the topic needs receipts=on} */
    public Append withReceipt() {
        return new Append(records, condition, true);
    }
}
