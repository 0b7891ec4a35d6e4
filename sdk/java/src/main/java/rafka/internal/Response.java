package rafka.internal;

import java.util.Locale;
import java.util.stream.Stream;
import rafka.RafkaException;
import rafka.RafkaException.Code;

/**
 * One response. The items are those of a data line or of a code; {@code text} is a data line's name, or else the
 * sentence. {@code size} counts the bytes on the wire, and {@code weight} estimates those in memory.
 */
record Response(Kind kind, String tag, Items items, String text, long size, long weight) {
    enum Kind {
        GREETING,
        DATA,
        OK,
        NO,
        BAD,
        CONTINUATION,
        BYE
    }

    /** A refusal that names the broker to ask instead. */
    static final class Referral extends RafkaException {
        private static final long serialVersionUID = 1;
        final String address;

        Referral(String message, String address) {
            super(Code.REFERRAL, message);
            this.address = address;
        }
    }

    boolean isData(String name) {
        return kind == Kind.DATA && text.equals(name);
    }

    /** Returns the error of a NO or BAD. */
    RafkaException refusal() {
        String name = kind == Kind.BAD ? "BAD" : items.text().toUpperCase(Locale.ROOT);
        Stream<Code> known = Stream.of(Code.values()).filter(code -> code.compareTo(Code.BAD) <= 0);
        Code code = known.filter(one -> one.name().equals(name)).findFirst().orElse(Code.CANNOT);
        if (code == Code.REFERRAL) {
            items.text();
            return new Referral(text, items.address());
        }
        return code == Code.CONFLICT
                ? new RafkaException.Conflict(text, items.offset())
                : new RafkaException(code, text);
    }
}
