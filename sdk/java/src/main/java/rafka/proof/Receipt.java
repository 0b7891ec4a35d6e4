package rafka.proof;

import java.util.List;
import java.util.Optional;
import rafka.Hash;
import rafka.NewRecord;
import rafka.RafkaException;
import rafka.internal.Json;
import rafka.internal.Merkle;

/** The proof that a record is in a partition: paths from its hash to its batch, and on to a signed {@link Head}. */
public final class Receipt {
    private record Batch(long index, Hash leaf, long count, Hash root, List<Hash> path, String signature) {
        Batch(Fields of) {
            this(
                    of.number("index"),
                    of.hash("leaf"),
                    of.number("count"),
                    of.hash("root"),
                    of.path(),
                    of.hex("signature", 128));
        }
    }

    private final Fields fields;
    private final long offset;
    private final Hash hash;
    private final long index;
    private final List<Hash> path;
    private final Batch batch;
    private final Head head;
    private final Optional<NewRecord> record;

    private Receipt(Object json) {
        fields = Fields.document(json, "receipt");
        offset = fields.number("offset");
        hash = fields.hash("hash");
        index = fields.number("index");
        path = fields.path();
        batch = new Batch(Fields.object(fields.map().get("batch"), "batch"));
        head = new Head(fields.map().get("head"));
        record = Optional.ofNullable(fields.map().get("record"))
                .map(one -> Fields.object(one, "record").asRecord());
    }

    /** Reads a receipt, unverified. Throws {@link RafkaException} with {@code INTEGRITY} if it is malformed. */
    public static Receipt parse(String json) {
        return new Receipt(Fields.parse(json));
    }

    /** Throws {@link RafkaException} with {@code INTEGRITY} unless the receipt leads to a head with a trusted key. */
    public void verify(TrustedKeys keys) {
        head.verify(keys);
        Fields.require(head.start() <= offset && offset < head.end(), "the offset is not among those of the head");
        Hash hashed = record.map(one -> one.hash(offset, one.timestamp().orElseThrow()))
                .orElse(hash);
        Fields.require(hashed.equals(hash), "the record does not have the receipt's hash");
        Fields.require(
                batch.root.equals(Merkle.rootAbove(hash, index, batch.count, path)),
                "the path does not lead from the record to the root of its batch");
        Fields.require(
                head.root().equals(Merkle.rootAbove(batch.leaf, batch.index, head.size(), batch.path)),
                "the path does not lead from the batch to the root of the head");
        Object[] lines = {"rafka record 1", head.tree(), offset, hash, batch.index, batch.leaf, batch.count, batch.root
        };
        Fields.require(
                keys.signed(head.key(), batch.signature, lines), "the batch's signature does not match the record");
    }

    /** {@return the record's offset} */
    public long offset() {
        return offset;
    }

    /** {@return the record's hash} */
    public Hash hash() {
        return hash;
    }

    /** {@return the record, if the receipt holds it} */
    public Optional<NewRecord> record() {
        return record;
    }

    /** {@return the root of the tree over the records of its batch} */
    public Hash batchRoot() {
        return batch.root;
    }

    /** {@return the head to which the receipt leads} */
    public Head head() {
        return head;
    }

    /** {@return the JSON that {@link #parse} reads} */
    @Override
    public String toString() {
        return Json.write(fields.map());
    }
}
