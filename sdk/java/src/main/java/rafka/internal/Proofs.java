package rafka.internal;

import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import rafka.Partition;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Cluster.Target;
import rafka.proof.Consistency;
import rafka.proof.Head;
import rafka.proof.Receipt;
import rafka.proof.TrustedKeys;

/** Asks for proofs, and verifies them against the user's keys, or else the cluster's. */
public final class Proofs {
    private final Pool pool;
    private TrustedKeys learnt = new TrustedKeys(Set.of());

    public Proofs(Pool pool) {
        this.pool = pool;
    }

    static void require(boolean holds, String otherwise) {
        if (!holds) {
            throw new RafkaException(Code.INTEGRITY, otherwise);
        }
    }

    public CompletableFuture<TrustedKeys> keys(long deadline) {
        return keysAt(Target.ANY, deadline);
    }

    private CompletableFuture<TrustedKeys> keysAt(Target target, long deadline) {
        return pool.call(target, new Command("KEYS"), deadline).thenApply(reply -> {
            learnt = TrustedKeys.parse(reply.text("KEYS"));
            return learnt;
        });
    }

    CompletableFuture<TrustedKeys> keysFor(long deadline, Head... heads) {
        TrustedKeys given = pool.cluster().settings().keys();
        if (given != null || Stream.of(heads).allMatch(head -> learnt.keys().contains(head.key()))) {
            return CompletableFuture.completedFuture(given == null ? learnt : given);
        }
        // Other brokers than the leader that signed may not know a new key yet.
        return keysAt(Target.leader(heads[0].partition()), deadline);
    }

    public CompletableFuture<Head> head(Partition partition) {
        long deadline = pool.cluster().deadline();
        return pool.call(Target.leader(partition), new Command("HEAD").partition(partition), deadline)
                .thenApply(reply -> Head.parse(reply.text("HEAD")))
                .thenCompose(head -> keysFor(deadline, head).thenApply(keys -> {
                    head.verify(keys);
                    require(head.partition().equals(partition), "the head is of another partition");
                    return head;
                }));
    }

    public CompletableFuture<Receipt> prove(Partition partition, long offset) {
        long deadline = pool.cluster().deadline();
        Command prove = new Command("PROVE").partition(partition).words(offset, "RECORD");
        return pool.call(Target.leader(partition), prove, deadline)
                .thenApply(reply -> Receipt.parse(reply.text("RECEIPT")))
                .thenCompose(receipt -> keysFor(deadline, receipt.head()).thenApply(keys -> {
                    receipt.verify(keys);
                    boolean isOurs = receipt.head().partition().equals(partition) && receipt.offset() == offset;
                    require(isOurs, "the receipt is of another record");
                    return receipt;
                }));
    }

    public CompletableFuture<Consistency> consist(Head earlier) {
        long deadline = pool.cluster().deadline();
        Command consist = new Command("CONSIST").partition(earlier.partition()).words(earlier.size());
        return pool.call(Target.leader(earlier.partition()), consist, deadline)
                .thenApply(reply -> Consistency.parse(reply.text("CONSISTENCY")))
                .thenCompose(proof -> keysFor(deadline, earlier, proof.head()).thenApply(keys -> {
                    proof.verify(earlier, keys);
                    return proof;
                }));
    }
}
