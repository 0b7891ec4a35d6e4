package rafka.internal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Arrays;
import java.util.Map;
import org.junit.jupiter.api.Test;

class JsonTest {
    @Test
    void aValueSurvivesItsText() {
        Object value = Json.parse("\uFEFF {\"a\": [9007199254740993, -1.5e2, true, null], \"\\u00e9\\n\\\"\": {}}\r\n");
        Map<String, ?> expected = Map.of("a", Arrays.asList(9007199254740993L, -150.0, true, null), "é\n\"", Map.of());
        assertEquals(expected, value);
        assertEquals(expected, Json.parse(Json.write(value)));
    }

    @Test
    void whatIsNotJsonOrIsAmbiguousIsRefused() {
        String[] texts = {
            "",
            "[1,]",
            "01",
            "{} x",
            "\"a",
            "\"\\x\"",
            "\"\\u12g4\"",
            "\"\\ud800\"",
            "\"\n\"",
            "{\"a\": 1, \"\\u0061\": 2}",
            "[".repeat(100_000),
        };
        for (String text : texts) {
            assertThrows(IllegalArgumentException.class, () -> Json.parse(text));
        }
    }
}
