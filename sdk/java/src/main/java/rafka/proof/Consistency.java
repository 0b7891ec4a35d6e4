package rafka.proof;

import java.util.List;
import rafka.Hash;
import rafka.RafkaException;
import rafka.internal.Json;
import rafka.internal.Merkle;

/** The proof that a later tree extends an earlier one, so that nothing in the earlier one was changed. */
public final class Consistency {
    private final Fields fields;
    private final long size;
    private final Hash root;
    private final List<Hash> path;
    private final Head head;

    private Consistency(Object json) {
        fields = Fields.document(json, "consistency");
        size = fields.number("size");
        root = fields.hash("root");
        path = fields.path();
        head = new Head(fields.map().get("head"));
    }

    /** Reads a proof, without verifying it. Throws {@link RafkaException} with {@code INTEGRITY} if it is malformed. */
    public static Consistency parse(String json) {
        return new Consistency(Fields.parse(json));
    }

    /** Throws {@link RafkaException} with {@code INTEGRITY} unless this trusted head extends the other. */
    public void verify(Head earlier, TrustedKeys keys) {
        earlier.verify(keys);
        head.verify(keys);
        Fields.require(earlier.identity().equals(head.identity()), "the heads are of different trees");
        Fields.require(size == earlier.size(), "the proof starts at another size than the earlier head has");
        Fields.require(root.equals(earlier.root()), "the first batches are not those of the earlier head");
        Fields.require(
                Merkle.isPrefix(size, root, head.size(), head.root(), path),
                "the path does not lead from the earlier root to the later one");
    }

    /** {@return the later head} */
    public Head head() {
        return head;
    }

    /** {@return the JSON that {@link #parse} reads} */
    @Override
    public String toString() {
        return Json.write(fields.map());
    }
}
