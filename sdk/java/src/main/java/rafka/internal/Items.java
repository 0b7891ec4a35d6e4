package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import rafka.RafkaException;
import rafka.RafkaException.Code;

/** The items of a response, taken from left to right. Those that nobody takes are ignored. */
public final class Items {
    /** Each is a byte array, null for NIL, or {@code Items}. */
    private final List<Object> items = new ArrayList<>();

    private int taken;

    static RafkaException broken(String how) {
        return new RafkaException(Code.PROTOCOL, "the broker broke the native protocol: " + how);
    }

    void add(Object item) {
        items.add(item);
    }

    boolean hasMore() {
        return taken < items.size();
    }

    byte[] bytes() {
        if (!hasMore() || items.get(taken) instanceof Items) {
            throw broken("a response lacks an item");
        }
        return (byte[]) items.get(taken++);
    }

    Items list() {
        if (!hasMore() || !(items.get(taken) instanceof Items)) {
            throw broken("a response lacks a list");
        }
        return (Items) items.get(taken++);
    }

    /** Takes a name. NIL is one, too. */
    String text() {
        byte[] bytes = bytes();
        return bytes == null ? "NIL" : new String(bytes, UTF_8);
    }

    <T> T parse(Function<String, T> parser) {
        String text = text();
        try {
            return parser.apply(text);
        } catch (IllegalArgumentException error) {
            throw broken("the item %.80s is malformed".formatted(text));
        }
    }

    <T> List<T> all(Function<String, T> parser) {
        List<T> all = new ArrayList<>();
        while (hasMore()) {
            all.add(parse(parser));
        }
        return all;
    }

    public long offset() {
        long offset = parse(Long::valueOf);
        if (offset < 0) {
            throw broken("an offset is negative");
        }
        return offset;
    }

    /** Takes a keyword, and returns what follows it. */
    public Items after(String keyword) {
        if (!text().equalsIgnoreCase(keyword)) {
            throw broken("a response lacks " + keyword);
        }
        return this;
    }

    /** Takes a host and a port. */
    String address() {
        String host = text();
        long port = offset();
        if (host.length() > 255 || port > 0xffff) {
            throw broken("an address is malformed");
        }
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
