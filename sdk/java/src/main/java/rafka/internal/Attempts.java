package rafka.internal;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Cluster.Target;

/** Finds the broker that serves an operation, and tries again until a deadline. */
public final class Attempts {
    private static final long FIRST_PAUSE = TimeUnit.MILLISECONDS.toNanos(20);
    private static final long LONGEST_PAUSE = TimeUnit.SECONDS.toNanos(1);
    /** For this long a topic that a broker does not know may just be new. */
    private static final long NEW_TOPIC = TimeUnit.SECONDS.toNanos(1);

    private final Pool pool;
    private final Cluster cluster;
    private final Target target;
    private long deadline;
    private long began;
    private Code alsoRepeated = Code.UNAVAILABLE;
    private int failures;
    private String last = "";

    Attempts(Pool pool, Target target, long deadline) {
        this.pool = pool;
        this.cluster = pool.cluster();
        this.target = target;
        this.deadline = deadline;
        began = deadline - cluster.timeout();
    }

    /** Repeats after this refusal, too, at the same broker. */
    Attempts repeating(Code code) {
        alsoRepeated = code;
        return this;
    }

    /** Runs attempts until one succeeds or fails for good. Cancelling the result ends them. */
    public <T> CompletableFuture<T> run(Function<Connection, CompletableFuture<T>> attempt) {
        return run(null, attempt);
    }

    /** Makes the first attempt on a given connection, unless that is null. */
    <T> CompletableFuture<T> run(Connection first, Function<Connection, CompletableFuture<T>> attempt) {
        CompletableFuture<T> result = bounded(new CompletableFuture<>());
        if (first != null || deadline - System.nanoTime() > 0) {
            attempt(first, attempt, result);
        }
        return result;
    }

    <T> CompletableFuture<T> bounded(CompletableFuture<T> result) {
        Future<?> timer = cluster.loop().later(deadline - System.nanoTime(), () -> {
            String message = "no broker has served this within " + cluster.timeout() / 1_000_000 + " ms" + last;
            result.completeExceptionally(new RafkaException(Code.TIMEOUT, message));
        });
        result.whenComplete((value, error) -> timer.cancel(false));
        return result;
    }

    private <T> void attempt(
            Connection given, Function<Connection, CompletableFuture<T>> attempt, CompletableFuture<T> result) {
        if (result.isDone()) {
            return;
        }
        String address = given == null ? cluster.addressOf(target) : given.address();
        (given == null ? pool.connect(address) : CompletableFuture.completedFuture(given))
                .thenCompose(connection -> result.isDone() ? result : attempt.apply(connection))
                .whenComplete((value, thrown) -> {
                    if (thrown == null || result.isDone() || !mayPass(Loop.errorOf(thrown))) {
                        Loop.complete(result, value, thrown == null ? null : Loop.errorOf(thrown));
                    } else {
                        pause(address, Loop.errorOf(thrown), () -> attempt(null, attempt, result));
                    }
                });
    }

    boolean mayPass(RafkaException error) {
        return switch (error.code()) {
            case REFERRAL, UNAVAILABLE, DISCONNECTED -> true;
            case NONEXISTENT -> System.nanoTime() - began < Math.min(NEW_TOPIC, cluster.timeout() / 4);
            default -> error.code() == alsoRepeated && !error.mayBeStored();
        };
    }

    /** Notes a failure, and waits twice as long as before, out of step with other clients. */
    void pause(String address, RafkaException error, Runnable then) {
        last = "; the last failure was at " + address + ": " + error.getMessage();
        long pause = Math.min(FIRST_PAUSE << Math.min(failures++, 8), Math.min(LONGEST_PAUSE, cluster.timeout() / 8));
        if (error instanceof Response.Referral referral && !target.equals(Target.ANY)) {
            cluster.learn(target, referral.address);
            pause = failures == 1 ? 0 : pause;
        } else if (error.code() == Code.UNAVAILABLE || error.code() != alsoRepeated) {
            cluster.forget(target, address);
        }
        cluster.loop().later(pause / 2 + ThreadLocalRandom.current().nextLong(pause / 2 + 1), then);
    }

    /** Begins anew for a standing command. Pauses go on growing if the last one was not long ago. */
    Attempts renew() {
        failures = System.nanoTime() - began > 2 * LONGEST_PAUSE ? 0 : failures;
        began = System.nanoTime();
        deadline = cluster.deadline();
        return this;
    }
}
