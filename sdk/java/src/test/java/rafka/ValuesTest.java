package rafka;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class ValuesTest {
    @Test
    void aConflictThatMayBeStoredStaysOne() {
        RafkaException doubtful = new RafkaException.Conflict("too late", 7).asMaybeStored();
        assertEquals(7, ((RafkaException.Conflict) doubtful).end());
        assertEquals(
                "the records may or may not be stored: too late",
                doubtful.asMaybeStored().getMessage());
    }

    @Test
    void murmur2IsKafkas() {
        Stream<String> keys = Stream.of("21", "foobar", "abc", "a-little-bit-long-string");
        List<Integer> hashes =
                keys.map(key -> Partition.murmur2(key.getBytes(UTF_8))).toList();
        assertEquals(List.of(-973932308, -790332482, 479470107, -985981536), hashes);
    }

    @Test
    void aPositionSurvivesItsText() {
        for (String text : List.of("7", "7@" + "ab".repeat(32))) {
            assertEquals(text, Position.parse(text).toString());
        }
        for (String text : List.of("", "-1", "7@", "7@" + "AB".repeat(32))) {
            assertThrows(IllegalArgumentException.class, () -> Position.parse(text));
        }
    }

    @Test
    void recordsAreComparedByTheirBytes() {
        Supplier<NewRecord> record = () -> NewRecord.of("v").withKey("k").withHeader("h", new byte[] {1});
        assertEquals(Set.of(record.get()), Set.of(record.get()));
        assertNotEquals(NewRecord.of("").hash(0, 0), NewRecord.of((byte[]) null).hash(0, 0));
    }

    @Test
    void aBuilderRefusesWhatCannotWork() {
        assertThrows(IllegalArgumentException.class, () -> Client.builder("localhost"));
        assertThrows(IllegalArgumentException.class, () -> Client.builder("localhost:1")
                .tlsTrusting("ca.pem"));
        assertEquals("PLAIN", Sasl.plain("ada", "secret").toString());
    }
}
