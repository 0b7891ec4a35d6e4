package rafka.internal;

import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.List;
import rafka.Hash;

/** The hash of a record, and the hash trees of RFC 9162, section 2.1. */
public final class Merkle {
    private record Roots(Hash earlier, Hash later) {}

    private Merkle() {}

    /** {@code headers} has each header's name, then its value. */
    public static Hash recordHash(long offset, long time, byte[] key, byte[] value, List<byte[]> headers) {
        MessageDigest state = sha256();
        state.update(ByteBuffer.allocate(17)
                .put((byte) 0)
                .putLong(offset)
                .putLong(time)
                .array());
        put(state, key);
        put(state, value);
        state.update(ByteBuffer.allocate(4).putInt(headers.size() / 2).array());
        headers.forEach(bytes -> put(state, bytes));
        return Hash.of(state.digest());
    }

    private static void put(MessageDigest state, byte[] bytes) {
        state.update(
                ByteBuffer.allocate(4).putInt(bytes == null ? -1 : bytes.length).array());
        if (bytes != null) {
            state.update(bytes);
        }
    }

    public static Hash root(List<Hash> leaves) {
        if (leaves.size() < 2) {
            return leaves.isEmpty() ? Hash.of(sha256().digest()) : leaves.get(0);
        }
        int left = (int) split(leaves.size());
        return node(root(leaves.subList(0, left)), root(leaves.subList(left, leaves.size())));
    }

    /** Returns the root to which a path leads from a leaf, or null if the path has the wrong length. */
    public static Hash rootAbove(Hash leaf, long index, long size, List<Hash> path) {
        if (index >= size || path.isEmpty() != (size == 1)) {
            return null;
        }
        if (size == 1) {
            return leaf;
        }
        Hash sibling = path.get(path.size() - 1);
        List<Hash> rest = path.subList(0, path.size() - 1);
        long left = split(size);
        return index < left
                ? node(rootAbove(leaf, index, left, rest), sibling)
                : node(sibling, rootAbove(leaf, index - left, size - left, rest));
    }

    /** Returns whether a path shows that one tree is a prefix of another. */
    public static boolean isPrefix(long earlier, Hash earlierRoot, long size, Hash root, List<Hash> path) {
        if (earlier == 0) {
            return path.isEmpty() && earlierRoot.equals(root(List.of())) && (size > 0 || root.equals(earlierRoot));
        }
        return earlier <= size && new Roots(earlierRoot, root).equals(roots(earlier, size, earlierRoot, path));
    }

    /** {@code known} is the earlier root while the subtree begins at leaf 0: the path does not repeat it. */
    private static Roots roots(long earlier, long size, Hash known, List<Hash> path) {
        if (earlier == size && path.size() == (known == null ? 1 : 0)) {
            Hash root = known == null ? path.get(0) : known;
            return new Roots(root, root);
        }
        if (earlier == size || path.isEmpty()) {
            return new Roots(null, null);
        }
        Hash sibling = path.get(path.size() - 1);
        List<Hash> rest = path.subList(0, path.size() - 1);
        long left = split(size);
        if (earlier <= left) {
            Roots below = roots(earlier, left, known, rest);
            return new Roots(below.earlier, node(below.later, sibling));
        }
        Roots below = roots(earlier - left, size - left, null, rest);
        return new Roots(node(sibling, below.earlier), node(sibling, below.later));
    }

    /** Returns the number of leaves in the left part of a tree of at least two. */
    static long split(long size) {
        return Long.highestOneBit(size - 1);
    }

    private static Hash node(Hash left, Hash right) {
        if (left == null || right == null) {
            return null;
        }
        return Hash.of(sha256().digest(ByteBuffer.allocate(65)
                .put((byte) 1)
                .put(left.bytes())
                .put(right.bytes())
                .array()));
    }

    private static MessageDigest sha256() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("every JDK has SHA-256", error);
        }
    }
}
