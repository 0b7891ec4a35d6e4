//! The hash trees of RFC 9162, section 2.1.

use crate::Hash;

fn node(left: &Hash, right: &Hash) -> Hash {
    Hash::of(&[&[1], &left.0, &right.0])
}

/// Returns the number of leaves in the left part of a tree of at least two.
fn split(size: u64) -> u64 {
    1 << (size - 1).ilog2()
}

pub(crate) fn root(leaves: &[Hash]) -> Hash {
    match leaves {
        [] => Hash::of(&[]),
        [leaf] => *leaf,
        _ => {
            let (left, right) = leaves.split_at(split(leaves.len() as u64) as usize);
            node(&root(left), &root(right))
        }
    }
}

/// Returns the root to which a path leads from a leaf, unless the path has the wrong length.
pub(super) fn root_above(leaf: Hash, index: u64, size: u64, path: &[Hash]) -> Option<Hash> {
    if index >= size {
        return None;
    }
    if size == 1 {
        return path.is_empty().then_some(leaf);
    }
    let (sibling, path) = path.split_last()?;
    let left = split(size);
    Some(if index < left {
        node(&root_above(leaf, index, left, path)?, sibling)
    } else {
        node(sibling, &root_above(leaf, index - left, size - left, path)?)
    })
}

/// Returns whether a path shows that one tree, given by its size and root, is a prefix of another.
pub(super) fn is_prefix(earlier: (u64, Hash), later: (u64, Hash), path: &[Hash]) -> bool {
    if earlier.0 == 0 {
        return path.is_empty() && earlier.1 == root(&[]) && (later.0 > 0 || later.1 == earlier.1);
    }
    earlier.0 <= later.0 && both_roots(earlier.0, later.0, Some(earlier.1), path) == Some((earlier.1, later.1))
}

/// Returns the roots of the first `earlier` and of all `size` leaves of a subtree.
///
/// `known` is the earlier root while the subtree begins at leaf 0: the path does not repeat it.
fn both_roots(earlier: u64, size: u64, known: Option<Hash>, path: &[Hash]) -> Option<(Hash, Hash)> {
    if earlier == size {
        return match (known, path) {
            (Some(root), []) | (None, &[root]) => Some((root, root)),
            _ => None,
        };
    }
    let (sibling, path) = path.split_last()?;
    let left = split(size);
    if earlier <= left {
        let (old, new) = both_roots(earlier, left, known, path)?;
        Some((old, node(&new, sibling)))
    } else {
        let (old, new) = both_roots(earlier - left, size - left, None, path)?;
        Some((node(sibling, &old), node(sibling, &new)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(count: u8) -> Vec<Hash> {
        (0..count).map(|number| Hash::of(&[&[0, number]])).collect()
    }

    /// SUBPROOF of the RFC. With `earlier` = index + 1 and `inclusion` it is PATH.
    fn path(earlier: usize, leaves: &[Hash], whole: bool, inclusion: bool) -> Vec<Hash> {
        if leaves.len() == if inclusion { 1 } else { earlier } {
            return if whole || inclusion { vec![] } else { vec![root(leaves)] };
        }
        let (left, right) = leaves.split_at(split(leaves.len() as u64) as usize);
        if earlier <= left.len() {
            [path(earlier, left, whole, inclusion), vec![root(right)]].concat()
        } else {
            [path(earlier - left.len(), right, false, inclusion), vec![root(left)]].concat()
        }
    }

    fn forgeries(path: &[Hash]) -> Vec<Vec<Hash>> {
        let changed = (0..path.len()).map(|at| [&path[..at], &[Hash([7; 32])], &path[at + 1..]].concat());
        let shorter = path.split_first().map(|(_, rest)| rest.to_vec());
        changed.chain(shorter).chain([[path, &[Hash([7; 32])]].concat()]).collect()
    }

    #[test]
    fn only_the_true_path_includes_a_leaf() {
        for size in 1..=13 {
            let leaves = leaves(size);
            for (index, &leaf) in leaves.iter().enumerate() {
                let holds = |path: &[Hash]| root_above(leaf, index as u64, size.into(), path) == Some(root(&leaves));
                let path = path(index + 1, &leaves, true, true);
                assert!(holds(&path));
                assert!(!forgeries(&path).iter().any(|path| holds(path)));
            }
        }
    }

    #[test]
    fn only_the_true_path_shows_a_prefix() {
        for size in 0..=13 {
            let leaves = leaves(size);
            for earlier in 0..=leaves.len() {
                let trees = ((earlier as u64, root(&leaves[..earlier])), (size.into(), root(&leaves)));
                let path = if earlier == 0 { vec![] } else { path(earlier, &leaves, true, false) };
                assert!(is_prefix(trees.0, trees.1, &path));
                assert!(!is_prefix((earlier as u64, Hash([7; 32])), trees.1, &path));
                assert!(!forgeries(&path).iter().any(|path| is_prefix(trees.0, trees.1, path)));
            }
        }
    }
}
