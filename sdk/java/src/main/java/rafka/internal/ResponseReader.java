package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Locale;
import java.util.function.IntPredicate;
import java.util.zip.Inflater;
import java.util.zip.InflaterInputStream;

/** Reads responses, in memory that is bounded whatever the broker sends. */
final class ResponseReader {
    private static final int LINE_BYTES = 4 << 20;
    private static final int RESPONSE_BYTES = 128 << 20;
    private static final int ITEMS = 1 << 20;
    private static final int DEPTH = 16;

    private InputStream input;
    private final Runnable pulse;
    private final ByteBuffer unread = ByteBuffer.allocate(1 << 16).limit(0);
    /** The present line without its end, and the place in it. */
    private byte[] line;

    private int at;
    /** The bytes and items of the present response so far. */
    private long size;

    private int count;

    /** {@code pulse} runs whenever bytes arrive, so a long response on a slow link is not taken for silence. */
    ResponseReader(InputStream input, Runnable pulse) {
        this.input = input;
        this.pulse = pulse;
    }

    /** Inflates everything behind the last response. */
    void inflate(Inflater inflater) {
        byte[] ahead = new byte[unread.remaining()];
        unread.get(ahead);
        inflater.setInput(ahead);
        input = new InflaterInputStream(input, inflater, unread.capacity());
    }

    Response next() throws IOException {
        size = 0;
        count = 0;
        readLine();
        String first = word();
        if (first.equals("+")) {
            return response(Response.Kind.CONTINUATION, "", new Items(), rest());
        }
        String second = word();
        String status = second.toUpperCase(Locale.ROOT);
        if (first.equals("*")) {
            return switch (status) {
                case "OK" -> response(Response.Kind.GREETING, "", code(), rest());
                case "BYE" -> response(Response.Kind.BYE, "", new Items(), rest());
                case "BAD" -> throw Items.broken("it did not understand a line: " + rest());
                default -> {
                    String name = word().toUpperCase(Locale.ROOT);
                    yield response(Response.Kind.DATA, second, items(0, '\n'), name);
                }
            };
        }
        return switch (status) {
            case "OK", "NO", "BAD" -> response(Response.Kind.valueOf(status), first, code(), rest());
            default -> throw Items.broken("a line begins with \"%.20s %.20s\"".formatted(first, second));
        };
    }

    private Response response(Response.Kind kind, String tag, Items items, String text) {
        return new Response(kind, tag, items, text, size, size + 32L * (count + 8));
    }

    private void fill() throws IOException {
        if (!unread.hasRemaining()) {
            int length = input.read(unread.array());
            if (length < 0) {
                throw new EOFException("the broker closed the connection");
            }
            unread.clear().limit(length);
            pulse.run();
        }
    }

    private void moveTo(ByteArrayOutputStream bytes, int length) {
        bytes.write(unread.array(), unread.position(), length);
        unread.position(unread.position() + length);
    }

    private void readLine() throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        do {
            fill();
            int end = unread.position();
            while (end < unread.limit() && unread.get(end) != '\n') {
                end++;
            }
            moveTo(bytes, end - unread.position());
            if (bytes.size() >= LINE_BYTES) {
                throw Items.broken("a line is longer than 4 MiB");
            }
        } while (!unread.hasRemaining());
        unread.get();
        grow(bytes.size() + 1);
        line = bytes.toByteArray();
        if (line.length > 0 && line[line.length - 1] == '\r') {
            line = Arrays.copyOf(line, line.length - 1);
        }
        at = 0;
    }

    private void grow(long bytes) {
        size += bytes;
        if (size > RESPONSE_BYTES) {
            throw Items.broken("a response is larger than 128 MiB");
        }
    }

    private byte[] takeWhile(IntPredicate isWanted) {
        int start = at;
        while (at < line.length && isWanted.test(line[at])) {
            at++;
        }
        return Arrays.copyOfRange(line, start, at);
    }

    /** Skips a character; a line feed stands for the line's end. */
    private boolean skip(char expected) {
        if (at == line.length) {
            return expected == '\n';
        }
        boolean isThere = line[at] == expected;
        at += isThere ? 1 : 0;
        return isThere;
    }

    private String word() {
        String word = new String(takeWhile(one -> one != ' '), UTF_8);
        skip(' ');
        return word;
    }

    private String rest() {
        skip(' ');
        return new String(takeWhile(any -> true), UTF_8);
    }

    private Items code() throws IOException {
        return skip('[') ? items(0, ']') : new Items();
    }

    private Items items(int depth, char end) throws IOException {
        Items items = new Items();
        for (skip(' '); !skip(end); skip(' ')) {
            if (++count > ITEMS || depth > DEPTH) {
                throw Items.broken("a response has too many items, or lists that are too deep");
            }
            items.add(skip('(') ? items(depth + 1, ')') : skip('"') ? quoted() : skip('{') ? literal() : atom());
        }
        return items;
    }

    private byte[] atom() {
        byte[] atom = takeWhile(one -> one > ' ' && one < 0x7f && "\"()[\\]{}".indexOf(one) < 0);
        if (atom.length == 0) {
            throw Items.broken("a response breaks the grammar");
        }
        return atom.length == 3 && new String(atom, UTF_8).equalsIgnoreCase("NIL") ? null : atom;
    }

    private byte[] quoted() {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        while (!skip('"')) {
            skip('\\');
            if (at == line.length) {
                throw Items.broken("a quoted string does not end");
            }
            bytes.write(line[at++]);
        }
        return bytes.toByteArray();
    }

    private byte[] literal() throws IOException {
        String digits = new String(takeWhile(one -> one >= '0' && one <= '9'), UTF_8);
        skip('+');
        if (digits.isEmpty() || digits.length() > 18 || !skip('}') || !skip('\n')) {
            throw Items.broken("a literal is malformed");
        }
        grow(Long.parseLong(digits));
        int length = Integer.parseInt(digits);
        // Memory follows the bytes that arrive, not those that are announced.
        ByteArrayOutputStream bytes = new ByteArrayOutputStream(Math.min(length, unread.capacity()));
        while (bytes.size() < length) {
            fill();
            moveTo(bytes, Math.min(unread.remaining(), length - bytes.size()));
        }
        readLine();
        return bytes.toByteArray();
    }
}
