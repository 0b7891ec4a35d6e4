package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateException;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.zip.Deflater;
import java.util.zip.DeflaterOutputStream;
import java.util.zip.Inflater;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Cluster.Settings;

/** The two threads behind a connection: one connects and reads, the other logs in and writes. */
final class Transport {
    private record Line(String tag, Command command) {}

    private static final Line END = new Line("", null);

    private final Connection connection;
    private final Settings settings;
    private final Loop loop;
    private final Socket tcp = new Socket();
    private final BlockingQueue<Line> lines = new LinkedBlockingQueue<>();
    /** The responses to a login; a BYE once the connection has ended. */
    private final BlockingQueue<Response> loginResponses = new LinkedBlockingQueue<>(16);

    private OutputStream output;
    /** The tag of COMPRESS, behind whose OK the reader inflates. */
    private volatile String compressTag;

    Transport(Connection connection, Settings settings, Loop loop) {
        this.connection = connection;
        this.settings = settings;
        this.loop = loop;
    }

    void start() {
        run(this::read);
    }

    void send(String tag, Command command) {
        lines.add(new Line(tag, command));
    }

    void passToLogin(Response response) {
        if (!loginResponses.offer(response)) {
            throw Items.broken("it floods a login with responses");
        }
    }

    /** Closes the socket under any TLS, because closing that would wait for a blocked writer. */
    void close() {
        lines.clear();
        lines.add(END);
        loginResponses.clear();
        loginResponses.add(new Response(Response.Kind.BYE, "", null, "", 0, 0));
        try {
            tcp.close();
        } catch (IOException ignored) {
            // Nothing is read or written any more.
        }
    }

    private void run(Callable<?> work) {
        loop.background(() -> {
            try {
                work.call();
            } catch (RafkaException error) {
                connection.fail(error);
            } catch (Exception | OutOfMemoryError error) {
                boolean isUntrusted = error instanceof SSLException && error.getCause() instanceof CertificateException;
                connection.fail(
                        new RafkaException(isUntrusted ? Code.TLS : Code.DISCONNECTED, error.toString(), error));
            }
        });
    }

    private Void read() throws IOException {
        Socket socket = dial();
        output = new BufferedOutputStream(socket.getOutputStream(), 1 << 16);
        ResponseReader reader = new ResponseReader(socket.getInputStream(), connection::hear);
        boolean compresses = checkGreeting(reader.next()).contains("COMPRESS=DEFLATE") && settings.compress();
        run(() -> write(compresses));
        Inflater inflater = null;
        try {
            while (true) {
                Response response = reader.next();
                connection.receive(response);
                if (response.kind() == Response.Kind.OK && response.tag().equals(compressTag)) {
                    inflater = new Inflater(true);
                    reader.inflate(inflater);
                }
            }
        } finally {
            if (inflater != null) {
                inflater.end();
            }
        }
    }

    private Socket dial() throws IOException {
        String address = connection.address();
        String host = address.substring(0, address.lastIndexOf(':')).replaceAll("^\\[|]$", "");
        int port = Integer.parseInt(address.substring(address.lastIndexOf(':') + 1));
        tcp.connect(new InetSocketAddress(host, port));
        tcp.setTcpNoDelay(true);
        if (settings.tls() == null) {
            return tcp;
        }
        SSLSocket socket = (SSLSocket) settings.tls().getSocketFactory().createSocket(tcp, host, port, true);
        SSLParameters parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        return socket;
    }

    /** Returns the capabilities. */
    private List<String> checkGreeting(Response greeting) throws IOException {
        if (greeting.kind() == Response.Kind.BYE) {
            throw new IOException(greeting.text());
        }
        List<String> offered = greeting.items().all(capability -> capability.toUpperCase(Locale.ROOT));
        if (greeting.kind() != Response.Kind.GREETING || !offered.contains("RAFKA1")) {
            throw Items.broken("it does not greet with RAFKA1");
        }
        List<String> mechanisms = offered.stream()
                .filter(capability -> capability.startsWith("AUTH="))
                .toList();
        if (settings.sasl() == null && !mechanisms.isEmpty()) {
            throw new RafkaException(Code.LOGIN, connection.address() + " needs a login by one of " + mechanisms);
        }
        if (settings.sasl() != null
                && !mechanisms.contains("AUTH=" + settings.sasl().name())) {
            throw refused(
                    connection.address() + " does not offer " + settings.sasl().name() + ", but " + mechanisms);
        }
        return offered;
    }

    private Void write(boolean compresses) throws IOException, InterruptedException {
        long began = System.nanoTime();
        long period = logIn();
        if (!compresses || !agreeOnCompression()) {
            return writeLines(began, period);
        }
        Deflater deflater = new Deflater(Deflater.BEST_SPEED, true);
        try {
            output = new BufferedOutputStream(new DeflaterOutputStream(output, deflater, 1 << 16, true), 1 << 16);
            return writeLines(began, period);
        } finally {
            deflater.end();
        }
    }

    private boolean agreeOnCompression() throws IOException, InterruptedException {
        Connection.Request request = connection.reserve();
        compressTag = request.tag;
        new Command("COMPRESS").words("DEFLATE").writeTo(output, request.tag);
        output.flush();
        try {
            request.end.get();
            return true;
        } catch (ExecutionException refusedOrCut) {
            return false;
        }
    }

    /** Writes the connection's lines. They wait during a login, where the broker would take one for an answer. */
    private Void writeLines(long began, long period) throws IOException, InterruptedException {
        connection.ready();
        while (true) {
            if (System.nanoTime() - began >= period) {
                began = System.nanoTime();
                period = logIn();
            }
            Line line = lines.poll(period - (System.nanoTime() - began), TimeUnit.NANOSECONDS);
            if (line == END) {
                return null;
            }
            if (line != null) {
                line.command.writeTo(output, line.tag);
            }
            if (lines.isEmpty()) {
                output.flush();
            }
        }
    }

    /** Returns the nanoseconds until the next login. */
    private long logIn() throws IOException, InterruptedException {
        if (settings.sasl() == null) {
            return Long.MAX_VALUE;
        }
        Login login;
        try {
            login = settings.sasl().begin().call();
        } catch (Exception error) {
            throw new RafkaException(Code.AUTHENTICATIONFAILED, "the login has no token: " + error, error);
        }
        try {
            Items code = exchange(login);
            long lifetime = code.hasMore() ? code.after("LIFETIME").offset() : 0;
            return lifetime == 0 ? Long.MAX_VALUE : TimeUnit.MILLISECONDS.toNanos(Math.max(lifetime / 2, 10));
        } catch (GeneralSecurityException | IllegalArgumentException error) {
            throw refused(error.getMessage());
        }
    }

    private Items exchange(Login login) throws IOException, InterruptedException, GeneralSecurityException {
        Command authenticate = new Command("AUTHENTICATE").words(settings.sasl().name(), encode(login.first()));
        authenticate.writeTo(output, connection.beginLogin());
        String last = "";
        while (true) {
            output.flush();
            Response response = loginResponses.take();
            switch (response.kind()) {
                case CONTINUATION -> output.write(
                        (encode(login.answer(decode(response.text()))) + "\r\n").getBytes(UTF_8));
                case DATA -> last = decode(response.items().text());
                case OK -> {
                    login.finish(last);
                    return response.items();
                }
                default -> throw new EOFException("the connection has ended");
            }
        }
    }

    static RafkaException refused(String why) {
        return new RafkaException(Code.AUTHENTICATIONFAILED, "the login failed: " + why);
    }

    private static String encode(String message) {
        return Base64.getEncoder().encodeToString(message.getBytes(UTF_8));
    }

    private static String decode(String base64) {
        return base64.equals("=") ? "" : new String(Base64.getDecoder().decode(base64), UTF_8);
    }
}
