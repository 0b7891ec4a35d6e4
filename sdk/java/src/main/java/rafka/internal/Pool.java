package rafka.internal;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import rafka.internal.Cluster.Target;
import rafka.internal.Connection.Reply;

/** One connection for each broker. Credit belongs to a connection, so each reader has a pool of its own. */
public final class Pool {
    private static final long FAREWELL = TimeUnit.SECONDS.toNanos(1);

    private final Cluster cluster;
    private final int window;
    private final Map<String, Connection> connections = new HashMap<>();
    private boolean isClosed;

    public Pool(Cluster cluster, int window) {
        this.cluster = cluster;
        this.window = window;
    }

    public Cluster cluster() {
        return cluster;
    }

    public Attempts attempts(Target target) {
        return new Attempts(this, target, cluster.deadline());
    }

    /** Runs a command that is safe to repeat. */
    public CompletableFuture<Reply> call(Target target, Command command) {
        return call(target, command, cluster.deadline());
    }

    CompletableFuture<Reply> call(Target target, Command command, long deadline) {
        return new Attempts(this, target, deadline).run(connection -> connection.send(command));
    }

    CompletableFuture<Connection> connect(String address) {
        if (isClosed) {
            return CompletableFuture.failedFuture(Loop.closed());
        }
        if (!connections.containsKey(address) || !connections.get(address).isAlive()) {
            connections.values().removeIf(connection -> !connection.isAlive());
            connections.put(address, new Connection(cluster, address, window).start());
        }
        return connections.get(address).opened;
    }

    /** Logs out everywhere, which also leaves groups and releases locks. */
    public CompletableFuture<Void> close() {
        isClosed = true;
        List<Connection> all = List.copyOf(connections.values());
        connections.clear();
        Runnable end = () -> all.forEach(connection -> connection.fail(Loop.closed()));
        cluster.loop().later(Math.min(FAREWELL, cluster.timeout()), end);
        Stream<Connection> greeted = all.stream().filter(connection -> connection.opened.isDone());
        return Loop.settled(greeted.map(connection -> connection.send(new Command("LOGOUT")))
                        .toList())
                .thenRun(end);
    }
}
