package rafka.proof;

import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.function.Predicate;
import rafka.Hash;
import rafka.Header;
import rafka.NewRecord;
import rafka.RafkaException;
import rafka.RafkaException.Code;
import rafka.internal.Json;

/** Reads the fields of a document, which may come from anyone. */
record Fields(Map<?, ?> map) {
    static Fields document(Object json, String type) {
        if (!(json instanceof Map<?, ?> map) || !type.equals(map.get("type"))) {
            throw malformed("a document of the type " + type + " is needed here");
        }
        if (!Long.valueOf(1).equals(map.get("version"))) {
            throw malformed("the " + type + " is not of version 1: a newer verifier may know it");
        }
        return new Fields(map);
    }

    static Object parse(String text) {
        try {
            return Json.parse(text);
        } catch (IllegalArgumentException error) {
            throw malformed(error.getMessage());
        }
    }

    static void require(boolean holds, String otherwise) {
        if (!holds) {
            throw new RafkaException(Code.INTEGRITY, "the proof does not hold: " + otherwise);
        }
    }

    private static RafkaException malformed(String why) {
        return new RafkaException(Code.INTEGRITY, "the document is malformed: " + why);
    }

    private static <T> T as(Class<T> type, Object value, Predicate<T> isValid, String name, String shape) {
        if (!type.isInstance(value) || !isValid.test(type.cast(value))) {
            throw malformed(name + " must be " + shape);
        }
        return type.cast(value);
    }

    static Fields object(Object value, String name) {
        return new Fields(as(Map.class, value, any -> true, name, "an object"));
    }

    List<?> list(String name) {
        return as(List.class, map.get(name), any -> true, name, "a list");
    }

    long number(String name) {
        return as(Long.class, map.get(name), number -> number >= 0, name, "a whole number from 0 on");
    }

    int smallNumber(String name) {
        return as(Long.class, map.get(name), number -> number >>> 31 == 0, name, "a number of 31 bits")
                .intValue();
    }

    /** Reads text without line ends, which would let one signed statement pass for another. */
    String line(String name) {
        Predicate<String> isLine = text -> text.chars().noneMatch(Character::isISOControl);
        return as(String.class, map.get(name), isLine, name, "one line of text");
    }

    String hex(String name, int digits) {
        return hex(map.get(name), name, digits);
    }

    private static String hex(Object value, String name, int digits) {
        Predicate<String> isHex = text -> text.length() == digits && text.matches("[0-9a-f]*");
        return as(String.class, value, isHex, name, digits + " lower-case hexadecimal digits");
    }

    Hash hash(String name) {
        return new Hash(hex(name, 64));
    }

    List<Hash> path() {
        return list("path").stream()
                .map(hash -> new Hash(hex(hash, "each hash of a path", 64)))
                .toList();
    }

    NewRecord asRecord() {
        List<Header> headers = new ArrayList<>();
        for (Object header : list("headers")) {
            List<?> pair = as(List.class, header, list -> list.size() == 2, "a header", "a pair");
            headers.add(new Header(as(String.class, pair.get(0), any -> true, "a name", "text"), bytes(pair.get(1))));
        }
        if (!map.containsKey("key") || !map.containsKey("value")) {
            throw malformed("a record needs a key and a value, if only null");
        }
        long timestamp = as(Long.class, map.get("timestamp"), any -> true, "timestamp", "a whole number");
        return new NewRecord(bytes(map.get("key")), bytes(map.get("value")), headers, OptionalLong.of(timestamp));
    }

    private static byte[] bytes(Object value) {
        if (value == null) {
            return null;
        }
        try {
            return Base64.getDecoder()
                    .decode(as(String.class, value, text -> text.length() % 4 == 0, "bytes", "base64"));
        } catch (IllegalArgumentException error) {
            throw malformed("bytes must be base64");
        }
    }
}
