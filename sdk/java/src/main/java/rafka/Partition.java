package rafka;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Objects;

/**
 * One log of a topic, written as {@code orders/0}.
 *
 * @param topic the topic's name
 * @param index the partition's number, from 0
 */
public record Partition(String topic, int index) {
    /** Checks the fields. */
    public Partition {
        Objects.requireNonNull(topic, "topic");
        if (index < 0) {
            throw new IllegalArgumentException("partitions are numbered from 0, not " + index);
        }
    }

    /** {@return the partition that {@link #toString} has written} */
    public static Partition parse(String text) {
        int slash = text.lastIndexOf('/');
        if (slash < 0) {
            throw new IllegalArgumentException(text + " is not a partition such as orders/0");
        }
        return new Partition(text.substring(0, slash), Integer.parseInt(text.substring(slash + 1)));
    }

    /** {@return the number, below {@code partitions}, to which Kafka's Java client sends a key} */
    public static int indexOf(byte[] key, int partitions) {
        return (murmur2(key) & 0x7fffffff) % partitions;
    }

    static int murmur2(byte[] key) {
        final int m = 0x5bd1e995;
        ByteBuffer words = ByteBuffer.wrap(key).order(ByteOrder.LITTLE_ENDIAN);
        int state = 0x9747b28c ^ key.length;
        while (words.remaining() >= 4) {
            int mixed = words.getInt() * m;
            state = state * m ^ (mixed ^ mixed >>> 24) * m;
        }
        if (words.hasRemaining()) {
            for (int shift = 0; words.hasRemaining(); shift += 8) {
                state ^= (words.get() & 0xff) << shift;
            }
            state *= m;
        }
        state = (state ^ state >>> 13) * m;
        return state ^ state >>> 15;
    }

    @Override
    public String toString() {
        return topic + "/" + index;
    }
}
