package rafka.internal;

import java.util.concurrent.CompletableFuture;
import rafka.Partition;
import rafka.Position;
import rafka.RafkaException;
import rafka.StoredRecord;
import rafka.internal.Cluster.Target;
import rafka.internal.Connection.Reply;

/** Keeps an IDLE running for one partition of a reader. */
public final class Follower {
    final Pool pool;
    final Partition partition;
    private final Feed feed;
    private final Attempts attempts;
    private String shareGroup;
    /** Null in a share group, and until READY has told where the end is. */
    private Cursor cursor;

    private Connection.Request idle;
    private CompletableFuture<?> opening;
    private volatile boolean isStopped;
    private volatile Position taken;
    /** The position that the group is known to have. */
    Position stored;

    public Follower(Pool pool, Feed feed, Partition partition) {
        this.pool = pool;
        this.feed = feed;
        this.partition = partition;
        attempts = pool.attempts(Target.leader(partition));
    }

    /** Returns the position after the last record that the user has taken, or else the first; null if it is unknown. */
    public Position taken() {
        return taken;
    }

    /** Follows from a position, or from the end for null. The result completes with the first READY. */
    public CompletableFuture<Void> subscribe(Position from) {
        if (from != null) {
            begin(from);
        }
        return open();
    }

    void followShare(String group) {
        shareGroup = group;
        reopen();
    }

    void followGroup(String group) {
        if (isStopped) {
            return;
        }
        CompletableFuture<Reply> asking = pool.call(
                Target.coordinator(group),
                new Command("POSITION").partition(partition).string(group));
        opening = asking;
        asking.thenAccept(reply -> {
                    stored = reply.code()
                            .after("POSITION")
                            .parse(text -> text.equals("NIL") ? Position.START : Position.parse(text));
                    begin(stored);
                    reopen();
                })
                .exceptionally(error -> report(error, () -> followGroup(group)));
    }

    public void stop() {
        isStopped = true;
        if (opening != null) {
            opening.completeExceptionally(Loop.closed());
        }
        if (idle != null) {
            idle.stop(Loop.closed());
        }
    }

    private void begin(Position position) {
        cursor = new Cursor(partition, position);
        taken = position;
    }

    private Void report(Throwable error, Runnable retry) {
        if (!isStopped) {
            feed.report(Loop.errorOf(error), () -> isStopped, retry);
        }
        return null;
    }

    private void reopen() {
        if (!isStopped) {
            open().exceptionally(error -> report(error, this::reopen));
        }
    }

    private CompletableFuture<Void> open() {
        CompletableFuture<Void> ready = attempts.renew().run(this::attempt);
        opening = ready;
        return ready.whenComplete((none, error) -> {
            if (error != null && idle != null) {
                idle.stop(Loop.closed());
            }
        });
    }

    private CompletableFuture<Void> attempt(Connection connection) {
        Command command = new Command("IDLE").partition(partition);
        if (shareGroup == null) {
            command.words(cursor == null ? "*" : cursor.position());
        } else {
            command.words("SHARE").string(shareGroup);
        }
        CompletableFuture<Void> ready = new CompletableFuture<>();
        idle = connection.stand(command, data -> receive(data, ready));
        idle.end.whenComplete((none, thrown) -> {
            RafkaException error = Loop.errorOf(thrown);
            if (ready.completeExceptionally(error)) {
                return;
            }
            if (attempts.mayPass(error)) {
                // Each IDLE has new credit, so the records of the last one must be taken first.
                attempts.pause(connection.address(), error, () -> feed.afterwards(this::reopen));
            } else {
                report(error, this::reopen);
            }
        });
        return ready;
    }

    private void reportDeleted(long first, Position next, Runnable release) {
        feed.add(() -> {
            release.run();
            if (isStopped) {
                return null;
            }
            taken = next;
            throw new RafkaException.Deleted(partition, first, next.offset() - 1);
        });
    }

    private void receive(Response data, CompletableFuture<Void> ready) {
        Connection.Request source = idle;
        StoredRecord record = null;
        if (data.isData("READY")) {
            if (cursor == null && shareGroup == null) {
                begin(Position.of(data.items().offset()));
            }
            ready.complete(null);
        } else if (!ready.isDone() && (data.isData("RECORD") || data.isData("VANISHED"))) {
            throw Items.broken("an IDLE pushes before it is READY");
        } else if (cursor != null) {
            long first = cursor.position().offset();
            record = cursor.advance(data);
            // Offset 0 stands for the oldest record that is left.
            if (data.isData("VANISHED") && first > 0 && data.items().text().equalsIgnoreCase("DELETED")) {
                reportDeleted(first, cursor.position(), () -> source.connection().release(data));
                return;
            }
        } else if (data.isData("RECORD")) {
            record = Cursor.recordIn(data.items(), partition);
        }
        if (record == null) {
            source.connection().release(data);
            return;
        }
        boolean isLocked = shareGroup != null;
        Feed.Pushed pushed = new Feed.Pushed(record, isLocked ? data.items().parse(Integer::valueOf) : 1, source);
        feed.add(() -> {
            source.connection().release(data);
            if (isStopped || isLocked && !source.isRunning()) {
                return null;
            }
            taken = pushed.record().nextPosition();
            return pushed;
        });
    }
}
