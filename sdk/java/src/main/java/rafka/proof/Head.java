package rafka.proof;

import java.util.List;
import rafka.Hash;
import rafka.Partition;
import rafka.RafkaException;
import rafka.internal.Json;
import rafka.internal.Merkle;

/** A broker's signed statement of the size and root of a partition's tree. */
public final class Head {
    private final Fields fields;
    private final String cluster;
    private final Partition partition;
    private final String topicId;
    private final long start;
    private final long end;
    private final long size;
    private final Hash root;
    private final String key;
    private final String signature;

    Head(Object json) {
        fields = Fields.document(json, "head");
        fields.number("broker");
        cluster = fields.line("cluster");
        partition = new Partition(fields.line("topic"), fields.smallNumber("partition"));
        topicId = fields.line("topic_id");
        start = fields.number("start");
        end = fields.number("end");
        size = fields.number("size");
        root = fields.hash("root");
        key = fields.hex("key", 64);
        signature = fields.hex("signature", 128);
    }

    /** Reads a head, without verifying it. Throws {@link RafkaException} with {@code INTEGRITY} if it is malformed. */
    public static Head parse(String json) {
        return new Head(Fields.parse(json));
    }

    /** Throws {@link RafkaException} with {@code INTEGRITY} unless one of the keys has signed this head. */
    public void verify(TrustedKeys keys) {
        boolean isSigned = keys.signed(key, signature, "rafka head 1", tree(), end, size, root);
        Fields.require(isSigned, "the head's signature does not match its fields");
        Fields.require(size <= end - start, "the head has more batches than offsets");
        Fields.require(
                size > 0 || root.equals(Merkle.root(List.of())), "the head has no batches, but the root of some");
    }

    /** Returns the lines that name the tree in a signed statement. */
    String tree() {
        return cluster + "\n" + partition.topic() + "\n" + topicId + "\n" + partition.index() + "\n" + start;
    }

    List<Object> identity() {
        return List.of(cluster, topicId, partition.index(), start);
    }

    /** {@return the cluster's id} */
    public String cluster() {
        return cluster;
    }

    /** {@return the topic's id} Its name may also be that of a tenant's topic, or of a deleted one. */
    public String topicId() {
        return topicId;
    }

    /** {@return the partition} */
    public Partition partition() {
        return partition;
    }

    /** {@return the offset at which the tree begins} */
    public long start() {
        return start;
    }

    /** {@return the offset after the tree's last batch} */
    public long end() {
        return end;
    }

    /** {@return the number of leaves, which are batches} */
    public long size() {
        return size;
    }

    /** {@return the root} */
    public Hash root() {
        return root;
    }

    /** {@return the key that the head claims to be signed with} */
    public String key() {
        return key;
    }

    /** {@return the JSON that {@link #parse} reads} */
    @Override
    public String toString() {
        return Json.write(fields.map());
    }
}
