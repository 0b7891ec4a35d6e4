package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import rafka.Fetched;
import rafka.Hash;
import rafka.Header;
import rafka.Partition;
import rafka.Position;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.StoredRecord;
import rafka.internal.Cluster.Target;

/** A position that moves over what the broker sends. Every offset must come once, in order, and with its true hash. */
public final class Cursor {
    private static final int PAGE_RECORDS = 10_000;

    private final Partition partition;
    private Position position;

    public Cursor(Partition partition, Position position) {
        this.partition = partition;
        this.position = position;
    }

    /** Takes the items of a RECORD, and checks its hash. */
    static StoredRecord recordIn(Items items, Partition partition) {
        long offset = items.offset();
        long time = items.parse(Long::valueOf);
        String claimed = items.text();
        byte[] key = items.bytes();
        byte[] value = items.bytes();
        List<byte[]> pairs = new ArrayList<>();
        List<Header> headers = new ArrayList<>();
        for (Items listed = items.list(); listed.hasMore(); ) {
            byte[] name = listed.bytes();
            byte[] content = listed.bytes();
            if (name == null) {
                throw Items.broken("a header has no name");
            }
            Collections.addAll(pairs, name, content);
            headers.add(new Header(new String(name, UTF_8), content));
        }
        Hash hash = Merkle.recordHash(offset, time, key, value, pairs);
        if (!hash.hex().equals(claimed)) {
            throw new RafkaException(Code.INTEGRITY, "the broker's hash at offset " + offset + " is not the record's");
        }
        return new StoredRecord(partition, offset, time, hash, key, value, List.copyOf(headers));
    }

    Position position() {
        return position;
    }

    /** Moves over a data line, and returns its record, or null if it has none. */
    StoredRecord advance(Response data) {
        StoredRecord record = data.isData("RECORD") ? recordIn(data.items(), partition) : null;
        if (record != null || data.isData("VANISHED")) {
            long first = record == null ? data.items().offset() : record.offset();
            long last = record == null ? data.items().offset() : first;
            if (first != position.offset() || last < first || last == Long.MAX_VALUE) {
                throw Items.broken(
                        "it sent offset %d of %s where %d is due".formatted(first, partition, position.offset()));
            }
            position = record == null ? Position.of(last + 1) : record.nextPosition();
        }
        return record;
    }

    public CompletableFuture<Fetched> fetch(Pool pool, int limit) {
        CompletableFuture<Fetched> result = new CompletableFuture<>();
        fetchPage(pool, limit, pool.cluster().deadline(), new ArrayList<>(), result);
        return result;
    }

    private void fetchPage(
            Pool pool, int limit, long deadline, List<StoredRecord> records, CompletableFuture<Fetched> result) {
        long before = position.offset();
        int wanted = Math.min(limit - records.size(), PAGE_RECORDS);
        Command fetch = new Command("FETCH").partition(partition).words(position + ":*", "LIMIT", wanted);
        pool.call(Target.leader(partition), fetch, deadline)
                .thenAccept(reply -> {
                    reply.data.stream()
                            .map(this::advance)
                            .filter(Objects::nonNull)
                            .forEachOrdered(records::add);
                    long next = reply.code().after("NEXT").offset();
                    long end = reply.code().after("END").offset();
                    if (next != position.offset() || records.size() > limit) {
                        throw Items.broken("a FETCH does not end where its records do, or exceeds its limit");
                    }
                    if (records.size() == limit || next >= end || next == before) {
                        result.complete(new Fetched(List.copyOf(records), position, end));
                    } else {
                        fetchPage(pool, limit, deadline, records, result);
                    }
                })
                .exceptionally(error -> {
                    result.completeExceptionally(Loop.errorOf(error));
                    return null;
                });
    }
}
