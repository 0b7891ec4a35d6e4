package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import rafka.NewRecord;
import rafka.Partition;
import rafka.RafkaException;
import rafka.RafkaException.Code;

class WireTest {
    /** Reads from a stream that gives three bytes at a time. */
    private static Response read(String text) throws IOException {
        InputStream dribble = new ByteArrayInputStream(text.getBytes(UTF_8)) {
            @Override
            public int read(byte[] into) {
                return read(into, 0, 3);
            }
        };
        return new ResponseReader(dribble, () -> {}).next();
    }

    private static String written(Command command) throws IOException {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        command.writeTo(output, "7");
        return output.toString(UTF_8);
    }

    @Test
    void stringsAreQuotedOrLiteral() throws IOException {
        String line = "* 7 record 5 nil \"a\\\"\\\\\" ({4}\r\n\r\n)( x) {0}\n\r\n";
        Response data = read(line);
        assertEquals(List.of("7", "RECORD", (long) line.length()), List.of(data.tag(), data.text(), data.size()));
        assertEquals(5, data.items().offset());
        assertNull(data.items().bytes());
        assertEquals("a\"\\", data.items().text());
        assertEquals(List.of("\r\n)(", "x"), data.items().list().all(text -> text));
        assertArrayEquals(new byte[0], data.items().bytes());
        IntStream.range(0, line.length())
                .forEach(end -> assertThrows(EOFException.class, () -> read(line.substring(0, end))));
    }

    @Test
    void aSentenceIsNotParsed() throws IOException {
        Response.Referral referral = (Response.Referral)
                read("7 NO [REFERRAL 2 ::1 9 x] (see {5}\r\n").refusal();
        assertEquals(List.of("[::1]:9", "(see {5}"), List.of(referral.address, referral.getMessage()));
    }

    @Test
    void aBrokerCannotClaimACodeOfTheClient() throws IOException {
        assertEquals(
                Code.CANNOT,
                read("7 NO [TIMEOUT] a code of the future\r\n").refusal().code());
    }

    @Test
    void whatBreaksTheGrammarOrALimitIsRefused() {
        String deep = "* 1 X " + "(".repeat(40) + ")".repeat(40);
        String[] lines = {
            "",
            "HTTP/1.1 400",
            "* 1 X (",
            "* 1 X )",
            "* 1 X \"a\\",
            "* 1 X {1} a",
            "1 OK [a",
            "* 1 X {999999999}",
            deep,
            "* 1 X " + "a".repeat(4 << 20),
        };
        for (String line : lines) {
            assertEquals(
                    Code.PROTOCOL,
                    assertThrows(RafkaException.class, () -> read(line + "\r\n"))
                            .code());
        }
    }

    @Test
    void aNameCannotBecomeACommand() throws IOException {
        Command command = new Command("HEAD").partition(new Partition("a\r\n2 LOGOUT", 0));
        assertEquals("7 HEAD {13+}\r\na\r\n2 LOGOUT/0\r\n", written(command));
    }

    @Test
    void aRecordIsAListOfFields() throws IOException {
        NewRecord record = NewRecord.of("v").withKey("k").withHeader("a", null).withTimestamp(5);
        String expected = "7 APPEND (TIME 5 KEY {1+}\r\nk VALUE {1+}\r\nv HEADERS ({1+}\r\na NIL))\r\n";
        assertEquals(expected, written(new Command("APPEND").record(record)));
        assertEquals(11, Command.itemsOf(record));
    }
}
