package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** JSON as maps, lists, strings, longs, doubles, booleans and null. The JDK has no parser of its own. */
public final class Json {
    private static final int DEPTH_MAX = 32;
    private static final Pattern WORD =
            Pattern.compile("true|false|null|-?(?:0|[1-9]\\d*+)(?:\\.\\d++)?(?:[eE][+-]?\\d++)?");

    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Parses a text. A repeated field is refused: a person might read one value, and a verifier check the other. */
    public static Object parse(String text) {
        Json json = new Json(text);
        json.skip('\uFEFF');
        Object value = json.value(0);
        json.skipSpace();
        json.require(json.at == text.length(), "the end");
        return value;
    }

    public static String write(Object value) {
        if (value instanceof Map<?, ?> map) {
            Stream<String> fields =
                    map.entrySet().stream().map(one -> write(one.getKey()) + ":" + write(one.getValue()));
            return fields.collect(Collectors.joining(",", "{", "}"));
        }
        if (value instanceof List<?> list) {
            return list.stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
        }
        if (!(value instanceof String string)) {
            return String.valueOf(value);
        }
        StringBuilder quoted = new StringBuilder("\"");
        for (char one : string.toCharArray()) {
            if (one < ' ' || one == '"' || one == '\\') {
                quoted.append("\\u").append(HexFormat.of().toHexDigits(one));
            } else {
                quoted.append(one);
            }
        }
        return quoted.append('"').toString();
    }

    private Object value(int depth) {
        require(depth < DEPTH_MAX, "less nesting");
        if (skip('"')) {
            return string();
        }
        if (skip('[')) {
            List<Object> list = new ArrayList<>();
            separated(']', () -> list.add(value(depth + 1)));
            return list;
        }
        if (skip('{')) {
            Map<String, Object> map = new LinkedHashMap<>();
            separated('}', () -> {
                require(skip('"'), "a field");
                String name = string();
                require(!map.containsKey(name) && skip(':'), "a new field and a colon");
                map.put(name, value(depth + 1));
            });
            return map;
        }
        Matcher word = WORD.matcher(text).region(at, text.length());
        require(word.lookingAt(), "a value");
        at = word.end();
        return switch (word.group()) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(word.group());
            default -> number(word.group());
        };
    }

    private static Object number(String digits) {
        try {
            return Long.valueOf(digits);
        } catch (NumberFormatException notWhole) {
            return Double.valueOf(digits);
        }
    }

    private void separated(char end, Runnable element) {
        if (!skip(end)) {
            do {
                element.run();
            } while (skip(','));
            require(skip(end), "a comma or " + end);
        }
    }

    private String string() {
        StringBuilder string = new StringBuilder();
        for (char one = next(); one != '"'; one = next()) {
            require(one >= ' ', "an escape for a control character");
            string.append(one == '\\' ? escaped() : one);
        }
        require(UTF_8.newEncoder().canEncode(string), "whole pairs of surrogates");
        return string.toString();
    }

    private char escaped() {
        char letter = next();
        if (letter == 'u') {
            return (char) HexFormat.fromHexDigits(new String(new char[] {next(), next(), next(), next()}));
        }
        int known = "\"\\/bfnrt".indexOf(letter);
        require(known >= 0, "an escape");
        return "\"\\/\b\f\n\r\t".charAt(known);
    }

    private char next() {
        require(at < text.length(), "the rest of a string");
        return text.charAt(at++);
    }

    private boolean skip(char expected) {
        skipSpace();
        boolean isThere = at < text.length() && text.charAt(at) == expected;
        at += isThere ? 1 : 0;
        return isThere;
    }

    private void skipSpace() {
        while (at < text.length() && " \t\r\n".indexOf(text.charAt(at)) >= 0) {
            at++;
        }
    }

    private void require(boolean holds, String expected) {
        if (!holds) {
            throw new IllegalArgumentException("JSON needs " + expected + " at character " + at);
        }
    }
}
