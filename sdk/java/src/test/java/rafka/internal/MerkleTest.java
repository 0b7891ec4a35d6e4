package rafka.internal;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import rafka.Hash;
import rafka.NewRecord;

class MerkleTest {
    private static final Hash OTHER = new Hash("7".repeat(64));

    private static List<Hash> leaves(int count) {
        return IntStream.range(0, count)
                .mapToObj(offset -> NewRecord.of("").hash(offset, 0))
                .toList();
    }

    /** SUBPROOF of the RFC. With {@code earlier} = index + 1 and {@code isInclusion} it is PATH. */
    private static List<Hash> path(int earlier, List<Hash> leaves, boolean isWhole, boolean isInclusion) {
        if (leaves.size() == (isInclusion ? 1 : earlier)) {
            return new ArrayList<>(isWhole || isInclusion ? List.of() : List.of(Merkle.root(leaves)));
        }
        int split = (int) Merkle.split(leaves.size());
        List<Hash> left = leaves.subList(0, split);
        List<Hash> right = leaves.subList(split, leaves.size());
        List<Hash> path = earlier <= split
                ? path(earlier, left, isWhole, isInclusion)
                : path(earlier - split, right, false, isInclusion);
        path.add(Merkle.root(earlier <= split ? right : left));
        return path;
    }

    private static void assertOnly(List<Hash> path, Predicate<List<Hash>> holds) {
        assertTrue(holds.test(path));
        for (int at = 0; at <= path.size(); at++) {
            List<Hash> forged = new ArrayList<>(path);
            forged.add(at, OTHER);
            assertFalse(holds.test(forged));
            if (at < path.size()) {
                forged.remove(at + 1);
                assertFalse(holds.test(forged));
                forged.remove(at);
                assertFalse(holds.test(forged));
            }
        }
    }

    @Test
    void onlyTheTruePathsHold() {
        IntStream.rangeClosed(1, 13).forEach(size -> IntStream.range(0, size).forEach(index -> {
            List<Hash> leaves = leaves(size);
            Hash root = Merkle.root(leaves);
            Hash earlier = Merkle.root(leaves.subList(0, index + 1));
            assertOnly(
                    path(index + 1, leaves, true, true),
                    path -> root.equals(Merkle.rootAbove(leaves.get(index), index, size, path)));
            assertOnly(
                    path(index + 1, leaves, true, false),
                    path -> Merkle.isPrefix(index + 1, earlier, size, root, path));
        }));
    }
}
