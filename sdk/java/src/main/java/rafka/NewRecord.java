package rafka;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.OptionalLong;
import rafka.internal.Merkle;

/**
 * A record to append.
 *
 * @param key the key, which chooses the partition of a {@link Topic}; or null
 * @param value the value; null deletes the key from a compacted topic
 * @param headers the headers
 * @param timestamp milliseconds since 1970; if empty, the moment of the append
 */
public record NewRecord(byte[] key, byte[] value, List<Header> headers, OptionalLong timestamp) {
    /** Copies the list of headers. */
    public NewRecord {
        headers = List.copyOf(headers);
        Objects.requireNonNull(timestamp, "timestamp");
    }

    /** {@return a record with this value} */
    public static NewRecord of(byte[] value) {
        return new NewRecord(null, value, List.of(), OptionalLong.empty());
    }

    /** {@return a record with this value, in UTF-8} */
    public static NewRecord of(String value) {
        return of(value.getBytes(UTF_8));
    }

    /** {@return this record with a key} */
    public NewRecord withKey(byte[] key) {
        return new NewRecord(key, value, headers, timestamp);
    }

    /** {@return this record with a key, in UTF-8} */
    public NewRecord withKey(String key) {
        return withKey(key.getBytes(UTF_8));
    }

    /** {@return this record with one more header} */
    public NewRecord withHeader(String name, byte[] content) {
        List<Header> more = new ArrayList<>(headers);
        more.add(new Header(name, content));
        return new NewRecord(key, value, more, timestamp);
    }

    /** {@return this record with a time, in milliseconds since 1970} */
    public NewRecord withTimestamp(long milliseconds) {
        return new NewRecord(key, value, headers, OptionalLong.of(milliseconds));
    }

    /** {@return the hash that this record has when it is stored at an offset with a time} */
    public Hash hash(long offset, long time) {
        List<byte[]> pairs = new ArrayList<>();
        for (Header header : headers) {
            pairs.add(header.name().getBytes(UTF_8));
            pairs.add(header.value());
        }
        return Merkle.recordHash(offset, time, key, value, pairs);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof NewRecord that
                && Arrays.equals(key, that.key)
                && Arrays.equals(value, that.value)
                && headers.equals(that.headers)
                && timestamp.equals(that.timestamp);
    }

    @Override
    public int hashCode() {
        return Objects.hash(Arrays.hashCode(key), Arrays.hashCode(value), headers, timestamp);
    }
}
