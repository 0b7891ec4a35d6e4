package rafka;

import java.util.Arrays;
import java.util.Objects;

/**
 * A header of a record. Names may repeat.
 *
 * @param name the name
 * @param value the value, or null
 */
public record Header(String name, byte[] value) {
    /** Checks the name. */
    public Header {
        Objects.requireNonNull(name, "name");
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Header header && name.equals(header.name) && Arrays.equals(value, header.value);
    }

    @Override
    public int hashCode() {
        return 31 * name.hashCode() + Arrays.hashCode(value);
    }
}
