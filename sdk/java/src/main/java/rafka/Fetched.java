package rafka;

import java.util.List;

/**
 * The result of {@link Client#fetch}.
 *
 * @param records the records, in order; the offsets between them were deleted, compacted, or used by transactions
 * @param next the position from which to go on
 * @param end the offset at which the partition ends
 */
public record Fetched(List<StoredRecord> records, Position next, long end) {}
