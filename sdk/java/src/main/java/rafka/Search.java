package rafka;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Objects;
import rafka.internal.Finder;

/** The conditions that a record must all meet to be found by {@link Client#search}. A search is immutable. */
public final class Search {
    /** Finds the first 1,000 records. */
    public static final Search ANY = new Search(null, 0, Long.MAX_VALUE, 0, 1000);

    private final byte[] key;
    private final long since;
    private final long before;
    private final long from;
    private final int limit;

    private Search(byte[] key, long since, long before, long from, int limit) {
        if (since < 0 || before < 0 || from < 0 || limit < 1) {
            throw new IllegalArgumentException("a search has no negative time or offset, and a limit of at least 1");
        }
        this.key = key;
        this.since = since;
        this.before = before;
        this.from = from;
        this.limit = limit;
    }

    /** {@return a search for this key, in UTF-8} */
    public Search withKey(String text) {
        return withKey(text.getBytes(UTF_8));
    }

    /** {@return a search for this key} */
    public Search withKey(byte[] bytes) {
        return new Search(Objects.requireNonNull(bytes, "bytes").clone(), since, before, from, limit);
    }

    /** {@return a search for records of this time or later, in milliseconds since 1970} */
    public Search since(long timestamp) {
        return new Search(key, timestamp, before, from, limit);
    }

    /** {@return a search for records before this time} */
    public Search before(long timestamp) {
        return new Search(key, since, timestamp, from, limit);
    }

    /** {@return a search that begins at this offset} */
    public Search from(long offset) {
        return new Search(key, since, before, offset, limit);
    }

    /** {@return a search that ends once it has found so many records} */
    public Search limit(int count) {
        return new Search(key, since, before, from, count);
    }

    Finder in(Partition partition) {
        return new Finder(partition, key, since, before, from, limit);
    }
}
