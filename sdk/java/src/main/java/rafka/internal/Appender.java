package rafka.internal;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;
import rafka.Append;
import rafka.Appended;
import rafka.Hash;
import rafka.Header;
import rafka.NewRecord;
import rafka.Partition;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Cluster.Target;
import rafka.internal.Connection.Reply;
import rafka.proof.Receipt;

/** Appends to one partition: once each, in order, five at a time. The oldest call decides for the others. */
public final class Appender {
    private record Sequence(long producer, long epoch, int number) {}

    private static final class Call {
        final CompletableFuture<Appended> result = new CompletableFuture<>();
        final Append append;
        final long deadline;
        /** Set when the call is first sent, and kept for repeats. */
        Sequence sequence;
        /** The answer to its present attempt. */
        CompletableFuture<Reply> answer;
        /** The number of its attempts that may have stored it. */
        int doubts;

        Call(Append append, long deadline) {
            this.append = append;
            this.deadline = deadline;
        }

        void send(Connection connection, Command command) {
            doubts++;
            answer = connection.send(command).whenComplete((reply, error) -> {
                doubts -= error != null && hasStoredNothing(Loop.errorOf(error).code()) ? 1 : 0;
            });
        }

        void fail(RafkaException error) {
            result.completeExceptionally(doubts > 0 ? error.asMaybeStored() : error);
        }
    }

    /** A broker recognises a repeat of the last five appends. */
    private static final int OPEN_MAX = 5;

    private static final int RECORDS_MAX = 1000;
    /** The 10,000 items of a command, less those before the records. */
    private static final int ITEMS_MAX = 9990;

    private final Pool pool;
    private final Proofs proofs;
    private final Partition partition;
    private final Deque<Call> calls = new ArrayDeque<>();
    /** The results that are not complete, which includes those that wait for the keys of their receipts. */
    private final Set<CompletableFuture<?>> results = new HashSet<>();
    /** Where the open calls are, and new ones may follow; null between attempts. */
    private Connection connection;
    /** The sequence of the next new call; null if a gap may have spoilt the producer. */
    private Sequence next;
    /** A broker takes any number from a producer that it does not know, so a call could overtake the first. */
    private boolean isKnown;
    /** Whether a refusal explains why the broker does not expect the next number. */
    private boolean hasGap;

    public Appender(Pool pool, Proofs proofs, Partition partition) {
        this.pool = pool;
        this.proofs = proofs;
        this.partition = partition;
    }

    /** Queues a call, from any thread. */
    public CompletableFuture<Appended> append(Append append) {
        List<NewRecord> records = append.records();
        if (records.size() > RECORDS_MAX
                || records.stream().mapToInt(Command::itemsOf).sum() > ITEMS_MAX) {
            String message = "too many records or headers for one append: split it";
            return CompletableFuture.failedFuture(new RafkaException(Code.LIMIT, message));
        }
        long now = System.currentTimeMillis();
        records = records.stream().map(record -> snapshot(record, now)).toList();
        Call call = new Call(
                new Append(records, append.condition(), append.needsReceipt()),
                pool.cluster().deadline());
        return pool.cluster().loop().submit(() -> {
            results.add(call.result);
            calls.add(call);
            if (calls.size() == 1) {
                decideOldest();
            } else if (calls.size() <= OPEN_MAX) {
                fill();
            }
            return call.result.whenComplete((appended, error) -> results.remove(call.result));
        });
    }

    /** Returns a future of the end of all calls so far. */
    public CompletableFuture<Void> drain() {
        return Loop.settled(results);
    }

    /** Returns whether an attempt's failure is the broker's refusal of it. A failed login ends every open command. */
    private static boolean hasStoredNothing(Code code) {
        return switch (code) {
            case REFERRAL, UNAVAILABLE, AUTHENTICATIONFAILED -> false;
            default -> code.compareTo(Code.BAD) <= 0;
        };
    }

    private static NewRecord snapshot(NewRecord record, long now) {
        UnaryOperator<byte[]> copy = bytes -> bytes == null ? null : bytes.clone();
        List<Header> headers = record.headers().stream()
                .map(one -> new Header(one.name(), copy.apply(one.value())))
                .toList();
        OptionalLong time = OptionalLong.of(record.timestamp().orElse(now));
        return new NewRecord(copy.apply(record.key()), copy.apply(record.value()), headers, time);
    }

    private void decideOldest() {
        Call oldest = calls.getFirst();
        Attempts attempts = new Attempts(pool, Target.leader(partition), oldest.deadline).repeating(Code.SEQUENCE);
        connection = oldest.answer == null ? null : connection;
        attempts.run(connection, chosen -> attempt(oldest, chosen, attempts))
                .whenCompleteAsync(
                        (reply, error) -> {
                            calls.removeFirst();
                            if (error == null) {
                                isKnown = true;
                                acknowledge(oldest, reply);
                            } else {
                                fail(oldest, Loop.errorOf(error));
                            }
                            if (!calls.isEmpty()) {
                                decideOldest();
                            }
                        },
                        pool.cluster().loop()::execute);
    }

    private CompletableFuture<Reply> attempt(Call oldest, Connection chosen, Attempts attempts) {
        if (next == null && oldest.sequence == null) {
            return chosen.send(new Command("PRODUCER")).thenCompose(reply -> {
                if (calls.peekFirst() != oldest) {
                    return CompletableFuture.completedFuture(reply); // Its time has run out meanwhile.
                }
                next = new Sequence(
                        reply.code().after("PRODUCER").offset(), reply.code().offset(), 0);
                isKnown = false;
                hasGap = false;
                return attempt(oldest, chosen, attempts);
            });
        }
        connection = chosen;
        fill();
        return oldest.answer.exceptionallyCompose(thrown -> {
            RafkaException error = Loop.errorOf(thrown);
            if (calls.peekFirst() != oldest || !attempts.mayPass(error)) {
                throw error;
            }
            if (error.code() == Code.SEQUENCE && oldest.doubts > 0 && !hasGap) {
                // A broker that has forgotten the producer cannot tell a repeat, and a new producer could double it.
                throw error.asMaybeStored();
            }
            connection = null;
            List<Call> open = calls.stream()
                    .limit(OPEN_MAX)
                    .filter(call -> call.answer != null)
                    .toList();
            return Loop.settled(open.stream().map(call -> call.answer).toList()).thenApply(all -> {
                if (calls.peekFirst() == oldest) {
                    prepareRepeat(open, error.code() == Code.SEQUENCE);
                }
                throw error;
            });
        });
    }

    /** Sends those of the five oldest calls that are not open yet. */
    private void fill() {
        Iterator<Call> oldestFirst = calls.iterator();
        int window = isKnown ? OPEN_MAX : 1;
        for (int place = 0; place < window && oldestFirst.hasNext() && connection != null; place++) {
            Call call = oldestFirst.next();
            if (call.sequence == null && next != null) {
                call.sequence = next;
                next = new Sequence(
                        next.producer,
                        next.epoch,
                        next.number + call.append.records().size() & 0x7fffffff);
            }
            if (call.sequence == null) {
                return;
            }
            if (call.answer == null) {
                Command command = new Command("APPEND").partition(partition);
                call.append.condition().ifPresent(position -> command.words("AT", position));
                command.words("SEQUENCE", call.sequence.producer, call.sequence.epoch, call.sequence.number);
                if (call.append.needsReceipt()) {
                    command.words("RECEIPT");
                }
                call.append.records().forEach(command::record);
                call.send(connection, command);
            }
        }
    }

    /** Repeats all open calls as they are, or those that are not stored under a new producer. */
    private void prepareRepeat(List<Call> open, boolean needsProducer) {
        for (Call call : open) {
            if (needsProducer && !call.answer.isCompletedExceptionally()) {
                calls.remove(call);
                acknowledge(call, call.answer.join());
            }
            call.answer = null;
        }
        if (needsProducer) {
            next = null;
            calls.stream().limit(OPEN_MAX).forEach(call -> {
                call.sequence = null;
                call.doubts = 0;
            });
        }
    }

    private void fail(Call call, RafkaException error) {
        if (call.sequence != null) {
            next = null;
            hasGap |= error.code() != Code.SEQUENCE;
        }
        call.fail(error);
        // A call that was not refused may yet be stored, and so may those behind it: a new producer could double them.
        while (error.code().compareTo(Code.BAD) > 0 && !calls.isEmpty() && calls.getFirst().sequence != null) {
            calls.removeFirst().fail(error);
        }
    }

    private void acknowledge(Call call, Reply reply) {
        CompletableFuture.completedFuture(reply)
                .thenCompose(answer -> check(call, answer))
                .whenComplete((appended, error) -> Loop.complete(call.result, appended, error));
    }

    private CompletableFuture<Appended> check(Call call, Reply reply) {
        List<NewRecord> records = call.append.records();
        Items code = reply.code().after("APPENDED");
        long first = code.offset();
        long last = code.offset();
        long time = code.parse(Long::valueOf);
        Hash hash = code.parse(Hash::new);
        boolean isPlaced = last - first == records.size() - 1
                && call.append
                        .condition()
                        .map(position -> position.offset() == first)
                        .orElse(true);
        Proofs.require(
                isPlaced && records.get(records.size() - 1).hash(last, time).equals(hash),
                "the broker's hash at offset " + last + " is not the record's");
        Appended stored = new Appended(partition, first, last, time, hash, Optional.empty());
        if (!call.append.needsReceipt()) {
            return CompletableFuture.completedFuture(stored);
        }
        Receipt receipt = Receipt.parse(reply.find("RECEIPT")
                .orElseThrow(() -> new RafkaException.Unproven(
                        reply.find("UNPROVEN").orElse("the broker gave no reason"), stored)));
        return proofs.keysFor(call.deadline, receipt.head()).handle((keys, error) -> {
            if (error != null) {
                throw new RafkaException.Unproven(Loop.errorOf(error).getMessage(), stored);
            }
            receipt.verify(keys);
            Proofs.require(isOf(receipt, records, stored), "the receipt is not that of the records sent");
            return new Appended(partition, first, last, time, hash, Optional.of(receipt));
        });
    }

    private static boolean isOf(Receipt receipt, List<NewRecord> records, Appended stored) {
        Predicate<Function<NewRecord, Long>> covers = timeOf -> receipt.batchRoot()
                .equals(Merkle.root(IntStream.range(0, records.size())
                        .mapToObj(at -> records.get(at).hash(stored.first() + at, timeOf.apply(records.get(at))))
                        .toList()));
        // A topic with LogAppendTime gives all records the acknowledged time.
        return receipt.head().partition().equals(stored.partition())
                && receipt.offset() == stored.last()
                && receipt.hash().equals(stored.hash())
                && (covers.test(record -> record.timestamp().orElseThrow()) || covers.test(any -> stored.timestamp()));
    }
}
