package rafka.internal;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import rafka.Partition;
import rafka.internal.Cluster.Target;

/** One search, in as many SEARCH commands as it takes. {@code key} is null for any key. */
public record Finder(Partition partition, byte[] key, long since, long before, long from, int limit) {
    private static final int PAGE_OFFSETS = 1000;

    public CompletableFuture<List<Long>> run(Pool pool) {
        CompletableFuture<List<Long>> result = new CompletableFuture<>();
        searchPage(pool, from, pool.cluster().deadline(), new ArrayList<>(), result);
        return result;
    }

    private void searchPage(
            Pool pool, long start, long deadline, List<Long> found, CompletableFuture<List<Long>> result) {
        Command search = new Command("SEARCH").partition(partition).words("SINCE", since);
        if (key != null) {
            search.words("KEY").string(key);
        }
        if (before < Long.MAX_VALUE) {
            search.words("BEFORE", before);
        }
        search.words("FROM", start, "LIMIT", Math.min(limit - found.size(), PAGE_OFFSETS));
        pool.call(Target.leader(partition), search, deadline)
                .thenAccept(reply -> {
                    for (Response data : reply.data) {
                        while (data.isData("FOUND") && data.items().hasMore() && found.size() < limit) {
                            found.add(data.items().offset());
                        }
                    }
                    long next = reply.code().after("NEXT").offset();
                    long end = reply.code().after("END").offset();
                    if (found.size() == limit || next >= end || next <= start) {
                        result.complete(List.copyOf(found));
                    } else {
                        searchPage(pool, next, deadline, found, result);
                    }
                })
                .exceptionally(error -> {
                    result.completeExceptionally(Loop.errorOf(error));
                    return null;
                });
    }
}
