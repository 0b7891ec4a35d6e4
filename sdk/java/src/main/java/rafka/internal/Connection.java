package rafka.internal;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import rafka.RafkaException;
import rafka.RafkaException.Code;

/** One connection: the commands that are open on it, and the credit of its IDLEs. Any thread may call it. */
public final class Connection {
    /** The answer to a command that ended with OK. */
    public static final class Reply {
        final List<Response> data = new ArrayList<>();
        private Items code;

        public Items code() {
            return code;
        }

        /** Takes the string of the first data line of this name. */
        Optional<String> find(String name) {
            return data.stream().filter(line -> line.isData(name)).findFirst().map(line -> line.items()
                    .text());
        }

        String text(String name) {
            return find(name).orElseThrow(() -> Items.broken("a reply lacks " + name));
        }
    }

    /** An open command. A standing one has a listener, which runs on the loop and must release each response. */
    final class Request {
        final String tag = Long.toString(++tags);
        final CompletableFuture<Reply> end = new CompletableFuture<>();
        private final Reply reply = new Reply();
        private Consumer<Response> listener;

        Connection connection() {
            return Connection.this;
        }

        boolean isRunning() {
            synchronized (Connection.this) {
                return open.containsKey(tag);
            }
        }

        /** Ends a standing command. Its listener hears nothing more. */
        void stop(RafkaException why) {
            if (end.completeExceptionally(why) && isRunning()) {
                send(new Command("DONE").words(tag));
            }
        }

        private void push(Response data) {
            try {
                if (end.isDone()) {
                    release(data);
                } else {
                    listener.accept(data);
                }
            } catch (RuntimeException error) {
                release(data);
                stop(Loop.errorOf(error));
            }
        }
    }

    /** The memory that a broker may fill with responses that nobody has taken yet. */
    private static final long HELD_BYTES = 128 << 20;

    private static final int CREDIT_MAX = 16_384;
    /** A group's coordinator wants to hear from a member every 10 seconds. */
    private static final long KEEP_ALIVE = TimeUnit.SECONDS.toNanos(5);

    /** Completes after the first login. */
    final CompletableFuture<Connection> opened = new CompletableFuture<>();

    private final Cluster cluster;
    private final String address;
    private final int window;
    private final Transport transport;
    private final Map<String, Request> open = new HashMap<>();
    private Request login;
    private long tags;
    /** The number of open commands that are not standing, and the time since which they wait in vain. */
    private int awaited;

    private long heard;
    private long probed = System.nanoTime();
    /** The weight of the responses that are not released, and the credit that has not been granted again. */
    private long held;

    private long owed;
    private RafkaException failure;

    /** Connects in the background. {@code window} is the credit that the broker gets. */
    Connection(Cluster cluster, String address, int window) {
        this.cluster = cluster;
        this.address = address;
        this.window = window;
        transport = new Transport(this, cluster.settings(), cluster.loop());
    }

    Connection start() {
        cluster.adopt(this, () -> fail(Loop.closed()));
        // Each of the servers gets its turn before a call's deadline, even if those before it are silent.
        long patience = cluster.timeout()
                / Math.min(8, Math.max(2, cluster.settings().servers().size()));
        String silent = "no greeting: is this a native listener, and does it agree about TLS?";
        Future<?> timer = cluster.loop().later(patience, () -> fail(new RafkaException(Code.DISCONNECTED, silent)));
        opened.whenComplete((self, error) -> timer.cancel(false));
        transport.start();
        return this;
    }

    synchronized void ready() {
        if (cluster.settings().clientId() != null) {
            send(new Command("ID").string(cluster.settings().clientId()));
        }
        grant(window);
        cluster.loop().execute(() -> {
            opened.complete(this);
            watch();
        });
    }

    String address() {
        return address;
    }

    synchronized boolean isAlive() {
        return failure == null;
    }

    /** Queues a command at once, so commands go out in the order of these calls. */
    public synchronized CompletableFuture<Reply> send(Command command) {
        return queue(register(null), command).end;
    }

    synchronized Request stand(Command command, Consumer<Response> listener) {
        return queue(register(listener), command);
    }

    synchronized String beginLogin() {
        login = register(null);
        return login.tag;
    }

    /** Opens a command that the transport writes by itself. */
    synchronized Request reserve() {
        return register(null);
    }

    private Request queue(Request request, Command command) {
        if (failure == null) {
            transport.send(request.tag, command);
        }
        return request;
    }

    private Request register(Consumer<Response> listener) {
        Request request = new Request();
        request.listener = listener;
        if (failure != null) {
            end(request, failure);
            return request;
        }
        if (listener == null && awaited++ == 0) {
            heard = System.nanoTime();
        }
        open.put(request.tag, request);
        return request;
    }

    private void end(Request request, RafkaException error) {
        cluster.loop().execute(() -> Loop.complete(request.end, request.reply, error));
    }

    private synchronized void watch() {
        long now = System.nanoTime();
        long patience = cluster.timeout() / 2;
        long interval = Math.min(KEEP_ALIVE, patience);
        if (awaited > 0 && now - heard > patience) {
            fail(new RafkaException(
                    Code.DISCONNECTED, "the broker has not answered for " + patience / 1_000_000 + " ms"));
        }
        if (failure == null) {
            if (now - probed >= interval) {
                probed = now;
                send(new Command("NOOP"));
            }
            cluster.loop().later(interval / 4, this::watch);
        }
    }

    synchronized void hear() {
        heard = System.nanoTime();
    }

    /** Hands a response to its command. An exception ends the connection. */
    synchronized void receive(Response response) {
        if (failure != null) {
            throw failure;
        }
        Request request = response.kind() == Response.Kind.CONTINUATION ? login : open.get(response.tag());
        switch (response.kind()) {
            case GREETING -> {}
            case BYE -> throw new RafkaException(Code.DISCONNECTED, "the broker said goodbye: " + response.text());
            case DATA -> {
                if (request != null) {
                    keep(request, response);
                }
            }
            default -> {
                if (request == null) {
                    throw Items.broken("a response belongs to no open command");
                } else if (response.kind() == Response.Kind.CONTINUATION) {
                    transport.passToLogin(response);
                } else {
                    complete(request, response);
                }
            }
        }
    }

    private void keep(Request request, Response data) {
        if (request == login) {
            if (data.isData("SASL")) {
                transport.passToLogin(data);
            }
            return;
        }
        if (held > HELD_BYTES) {
            throw Items.broken("it has sent over 128 MiB more than was asked for");
        }
        held += data.weight();
        if (request.listener == null) {
            request.reply.data.add(data);
        } else {
            cluster.loop().execute(() -> request.push(data));
        }
    }

    private void complete(Request request, Response completion) {
        RafkaException error = completion.kind() == Response.Kind.OK ? null : completion.refusal();
        open.remove(request.tag);
        awaited -= request.listener == null ? 1 : 0;
        held -= request.reply.data.stream().mapToLong(Response::weight).sum();
        if (request != login) {
            request.reply.code = completion.items();
            boolean hasEnded = error == null && request.listener != null;
            end(
                    request,
                    hasEnded ? new RafkaException(Code.UNAVAILABLE, "the broker ended a standing command") : error);
        } else if (error == null) {
            login = null;
            transport.passToLogin(completion);
        } else { // The broker hangs up now, and the cut must not hide the reason.
            throw error.code() == Code.UNAVAILABLE ? error : Transport.refused(error.getMessage());
        }
    }

    /** Gives back the memory and the credit of a standing command's response. */
    synchronized void release(Response data) {
        held -= data.weight();
        owed += data.isData("RECORD") || data.isData("VANISHED") ? 1 + data.size() / 1024 : 0;
        if (owed > window / 4) {
            grant(owed);
            owed = 0;
        }
    }

    private void grant(long credit) {
        for (long rest = credit; rest > 0 && failure == null; rest -= CREDIT_MAX) {
            send(new Command("CREDIT").words(Math.min(rest, CREDIT_MAX)));
        }
    }

    /** Ends the connection and all its commands. */
    synchronized void fail(RafkaException error) {
        if (failure == null) {
            failure = error;
            transport.close();
            cluster.disown(this);
            cluster.loop().execute(() -> opened.completeExceptionally(error));
            open.values().forEach(request -> end(request, error));
            open.clear();
        }
    }
}
