package rafka;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;

/** A topic whose partitions are chosen for the caller. It notices new partitions within a minute. */
public final class Topic {
    private final Client client;
    private final String name;
    private final AtomicInteger turn = new AtomicInteger();
    private volatile int partitions;

    Topic(Client client, String name, int partitions) {
        this.client = client;
        this.name = name;
        this.partitions = partitions;
    }

    void resize(int count) {
        partitions = count;
    }

    /** {@return the number of partitions} */
    public int partitions() {
        return partitions;
    }

    /** {@return the partition to which Kafka's Java client sends a key; for null, partitions take turns} */
    public Partition partitionFor(byte[] key) {
        int index =
                key == null ? Math.floorMod(turn.getAndIncrement(), partitions) : Partition.indexOf(key, partitions);
        return new Partition(name, index);
    }

    /** Appends a record to the partition of its key, as {@link Client#append(Partition, Append)} does. */
    public CompletableFuture<Appended> append(NewRecord record) {
        return client.append(partitionFor(record.key()), record);
    }
}
