package rafka.internal;

import java.util.Collection;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import rafka.RafkaException;
import rafka.RafkaException.Code;

/**
 * The threads of a client. One, the loop, owns the state of routes, appends and readers, and never blocks; the futures
 * inside this package complete on it. Another runs the user's callbacks, and each connection borrows two.
 */
public final class Loop {
    private final Set<Thread> threads = ConcurrentHashMap.newKeySet();
    private final ScheduledThreadPoolExecutor loop = new ScheduledThreadPoolExecutor(1, named("rafka-loop"));
    private final ExecutorService callbacks = Executors.newSingleThreadExecutor(named("rafka-callbacks"));
    private final ExecutorService sockets = Executors.newCachedThreadPool(named("rafka-socket"));
    private final Set<CompletableFuture<?>> pending = ConcurrentHashMap.newKeySet();

    Loop() {
        loop.setRemoveOnCancelPolicy(true);
    }

    private ThreadFactory named(String name) {
        return work -> {
            Thread thread = new Thread(work, name);
            thread.setDaemon(true);
            threads.removeIf(other -> other.getState() == Thread.State.TERMINATED);
            threads.add(thread);
            return thread;
        };
    }

    static RafkaException closed() {
        return new RafkaException(Code.CLOSED, "the client or the reader is closed");
    }

    static RafkaException interrupted(InterruptedException cause) {
        Thread.currentThread().interrupt();
        return new RafkaException(Code.INTERRUPTED, "the thread was interrupted", cause);
    }

    /** Returns the error with which a future has failed. */
    static RafkaException errorOf(Throwable thrown) {
        Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
        return cause instanceof RafkaException known
                ? known
                : new RafkaException(Code.PROTOCOL, "the broker's answer could not be handled: " + cause, cause);
    }

    /** Returns a future that succeeds once all of these have ended, in any way. */
    public static CompletableFuture<Void> settled(Collection<? extends CompletableFuture<?>> futures) {
        return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new))
                .exceptionally(ignored -> null);
    }

    /** Runs work on the loop, in the order of these calls; not at all once the client is closed. */
    public void execute(Runnable work) {
        later(0, work);
    }

    public Future<?> later(long nanoseconds, Runnable work) {
        Runnable reported = () -> {
            try {
                work.run();
            } catch (RuntimeException | Error bug) { // The executor would keep it to itself.
                Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), bug);
            }
        };
        try {
            return loop.schedule(reported, nanoseconds, TimeUnit.NANOSECONDS);
        } catch (RejectedExecutionException closed) {
            return CompletableFuture.completedFuture(null);
        }
    }

    void background(Runnable work) {
        try {
            sockets.execute(work);
        } catch (RejectedExecutionException closed) {
            // The client has ended the connection that this would serve.
        }
    }

    /** Starts work on the loop. The result fails if the client is closed first. */
    private <T> CompletableFuture<T> start(Supplier<CompletableFuture<T>> work) {
        CompletableFuture<T> result = new CompletableFuture<>();
        pending.add(result);
        if (loop.isShutdown()) {
            pending.remove(result);
            return CompletableFuture.failedFuture(closed());
        }
        execute(() -> CompletableFuture.completedFuture(work)
                .thenCompose(Supplier::get)
                .whenComplete((value, error) -> {
                    pending.remove(result);
                    complete(result, value, error);
                }));
        return result;
    }

    static <T> void complete(CompletableFuture<T> future, T value, Throwable error) {
        if (error == null) {
            future.complete(value);
        } else {
            future.completeExceptionally(error instanceof CompletionException ? error.getCause() : error);
        }
    }

    /** Starts work on the loop, and returns a future whose callbacks cannot hold the loop up. */
    <T> CompletableFuture<T> submit(Supplier<CompletableFuture<T>> work) {
        CompletableFuture<T> result = new CompletableFuture<>();
        start(work).whenComplete((value, error) -> {
            try {
                callbacks.execute(() -> complete(result, value, error));
            } catch (RejectedExecutionException closed) {
                complete(result, value, error);
            }
        });
        return result;
    }

    /** Starts work on the loop, and waits for it. */
    public <T> T await(Supplier<CompletableFuture<T>> work) {
        try {
            return start(work).get();
        } catch (InterruptedException error) {
            throw interrupted(error);
        } catch (ExecutionException error) {
            // A new exception, so its stack shows the caller.
            throw error.getCause() instanceof RafkaException known
                    ? new RafkaException(known.code(), known.getMessage(), known.getCause())
                    : new IllegalArgumentException(error.getCause());
        }
    }

    /** Waits for the work of closing something, which has nothing left to do if the client is closed. */
    public void finish(Supplier<CompletableFuture<Void>> work) {
        try {
            await(work);
        } catch (RafkaException error) {
            if (error.code() != Code.CLOSED && error.code() != Code.INTERRUPTED) {
                throw error;
            }
        }
    }

    /** Ends the threads. One that hangs in a name server or in the user's code is a daemon, and is left to it. */
    void close() {
        loop.shutdownNow();
        sockets.shutdownNow();
        pending.forEach(result -> result.completeExceptionally(closed()));
        callbacks.shutdown();
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(10);
        try {
            for (Thread thread : threads) {
                if (thread != Thread.currentThread()) {
                    TimeUnit.NANOSECONDS.timedJoin(thread, deadline - System.nanoTime());
                }
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }
}
