package rafka.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.util.regex.Pattern;
import rafka.NewRecord;
import rafka.Partition;

/** A command without its tag and line end. Whatever the user has named goes out as a literal. */
public final class Command {
    private static final Pattern ATOM = Pattern.compile("[A-Za-z0-9._-]+");

    private final ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    private String space = "";

    public Command(String name) {
        words(name);
    }

    /** Adds keywords, numbers or hashes. */
    public Command words(Object... words) {
        for (Object word : words) {
            bytes.writeBytes((space + word).getBytes(UTF_8));
            space = " ";
        }
        return this;
    }

    public Command string(String text) {
        return string(text.getBytes(UTF_8));
    }

    Command string(byte[] content) {
        if (content == null) {
            return words("NIL");
        }
        words("{" + content.length + "+}\r\n");
        bytes.writeBytes(content);
        return this;
    }

    public Command partition(Partition partition) {
        return ATOM.matcher(partition.topic()).matches() ? words(partition) : string(partition.toString());
    }

    Command list(Runnable addItems) {
        words("(");
        space = "";
        addItems.run();
        bytes.write(')');
        space = " ";
        return this;
    }

    /** Adds a record that has its time, in {@link #itemsOf} items. */
    Command record(NewRecord record) {
        return list(() -> {
            words("TIME", record.timestamp().orElseThrow());
            if (record.key() != null) {
                words("KEY").string(record.key());
            }
            words("VALUE").string(record.value());
            if (!record.headers().isEmpty()) {
                words("HEADERS").list(() -> record.headers()
                        .forEach(one -> string(one.name()).string(one.value())));
            }
        });
    }

    static int itemsOf(NewRecord record) {
        return 5
                + (record.key() == null ? 0 : 2)
                + (record.headers().isEmpty() ? 0 : 2 + 2 * record.headers().size());
    }

    void writeTo(OutputStream output, String tag) throws IOException {
        output.write((tag + " ").getBytes(UTF_8));
        bytes.writeTo(output);
        output.write(new byte[] {'\r', '\n'});
    }
}
