// SPDX-License-Identifier: GPL-2.0-only
//! Names to objects: a hash table whose chains lie in the objects of an arena.
//!
//! It grows with its objects where there is memory, and gets slower where there is none, but
//! adding a name never fails. It doubles a few buckets at a time (linear hashing), so that no
//! operation has to hash all names again.

use super::arena::{Arena, Key};
use crate::platform::{KVVec, Result, GFP};

/// Buckets of an empty table.
const BUCKETS_MIN: usize = 16;

/// Objects per bucket from which on a table grows.
const LOAD_MAX: usize = 2;

/// Buckets that are split for each new name while a table grows.
const SPLITS: usize = 8;

/// The multiplier of Fibonacci hashing. The names of one table share bits of their hashes: the low
/// ones select the shard, and those from bit 16 on select the directory node.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

/// An object with a name.
pub trait Named<K>: Default {
    /// The hash of the name.
    fn hash(&self) -> u32;
    /// The name as bytes, unique in its table.
    fn name(&self) -> &[u8];
    /// The next one in the same bucket.
    fn chain(&mut self) -> &mut K;
    /// The next one in the same bucket.
    fn chained(&self) -> K;
    /// Whether this is its name, which has this hash.
    #[inline(always)]
    fn is_named(&self, hash: u32, name: &[u8]) -> bool {
        self.hash() == hash && is_same(self.name(), name)
    }
}

/// Bytes compared at a time.
const WORD: usize = 8;

/// Whether two names are one. They mostly are, for their hashes are the same, and are short: a few
/// words are compared sooner than a function is called.
#[inline(always)]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let is_same = |(a, b): (&[u8], &[u8])| a.first_chunk::<WORD>() == b.first_chunk::<WORD>();
    if one.len() != other.len() {
        return false;
    }
    if one.len() < WORD {
        return one.iter().zip(other).all(|(a, b)| a == b);
    }
    // The last word may have bytes of the one before it.
    one.last_chunk::<WORD>() == other.last_chunk::<WORD>()
        && one
            .chunks_exact(WORD)
            .zip(other.chunks_exact(WORD))
            .all(is_same)
}

/// A hash table of the named objects in an arena; it grows with their number.
pub struct Table<K> {
    heads: KVVec<K>,
    /// One less than the number of buckets when the table has finished growing.
    mask: usize,
    len: usize,
}

impl<K: Key> Table<K> {
    /// Without names.
    pub fn new() -> Result<Self> {
        Ok(Self {
            heads: KVVec::from_elem(K::NONE, BUCKETS_MIN, GFP)?,
            mask: BUCKETS_MIN - 1,
            len: 0,
        })
    }

    #[inline(always)]
    fn bucket(&self, hash: u32) -> usize {
        let bucket = (u64::from(hash).wrapping_mul(MIX) >> 32) as usize & self.mask;
        if bucket < self.heads.len() {
            bucket
        } else {
            // Not split off yet.
            bucket & (self.mask >> 1)
        }
    }

    #[inline(always)]
    fn head(&self, hash: u32) -> K {
        self.heads
            .get(self.bucket(hash))
            .copied()
            .unwrap_or(K::NONE)
    }

    /// The object of this name, or none.
    #[inline(always)]
    pub fn find<T: Named<K>>(&self, arena: &Arena<K, T>, hash: u32, name: &[u8]) -> K {
        let mut at = self.head(hash);
        while !at.is_none() {
            let object = arena.get(at);
            if object.is_named(hash, name) {
                break;
            }
            at = object.chained();
        }
        at
    }

    /// Adds an object whose name is not there yet.
    pub fn add<T: Named<K>>(&mut self, arena: &mut Arena<K, T>, key: K) {
        if self.heads.len() <= self.mask || self.len >= self.heads.len() * LOAD_MAX {
            self.grow(arena);
        }
        self.link(arena, key);
        self.len += 1;
    }

    fn link<T: Named<K>>(&mut self, arena: &mut Arena<K, T>, key: K) {
        let object = arena.get_mut(key);
        let bucket = self.bucket(object.hash());
        if let Some(head) = self.heads.get_mut(bucket) {
            *object.chain() = *head;
            *head = key;
        }
    }

    fn grow<T: Named<K>>(&mut self, arena: &mut Arena<K, T>) {
        for _bucket in 0..SPLITS {
            let new = self.heads.len();
            if self.heads.push(K::NONE, GFP).is_err() {
                return;
            }
            self.mask |= new;
            let old = self.heads.get_mut(new & (self.mask >> 1));
            let mut at = old.map_or(K::NONE, |head| core::mem::replace(head, K::NONE));
            while !at.is_none() {
                let next = arena.get(at).chained();
                self.link(arena, at);
                at = next;
            }
            if new == self.mask {
                return;
            }
        }
    }

    /// Takes an object out that is in the table.
    pub fn remove<T: Named<K>>(&mut self, arena: &mut Arena<K, T>, key: K) {
        let object = arena.get(key);
        let (bucket, next) = (self.bucket(object.hash()), object.chained());
        let Some(head) = self.heads.get_mut(bucket) else {
            return;
        };
        if *head == key {
            *head = next;
        } else {
            let mut at = *head;
            while !at.is_none() && arena.get(at).chained() != key {
                at = arena.get(at).chained();
            }
            if at.is_none() {
                return;
            }
            *arena.get_mut(at).chain() = next;
        }
        self.len = self.len.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::super::arena::RecordIndex;
    use super::*;
    use crate::platform::fail;

    struct Entry {
        name: [u8; 4],
        chain: RecordIndex,
    }

    impl Default for Entry {
        fn default() -> Self {
            Self {
                name: [0; 4],
                chain: RecordIndex::NONE,
            }
        }
    }

    impl Named<RecordIndex> for Entry {
        fn hash(&self) -> u32 {
            // Bad on purpose: many names share a hash.
            u32::from_le_bytes(self.name) % 97 * 8
        }
        fn name(&self) -> &[u8] {
            &self.name
        }
        fn chain(&mut self) -> &mut RecordIndex {
            &mut self.chain
        }
        fn chained(&self) -> RecordIndex {
            self.chain
        }
    }

    fn exercise(names: u32) {
        let mut arena = Arena::new(u32::MAX);
        let mut table = Table::new().unwrap();
        let mut keys = Vec::new();
        for n in 0..names {
            let key = arena.reserve().unwrap();
            let entry = Entry {
                name: n.to_le_bytes(),
                ..Entry::default()
            };
            arena.put(key, entry);
            table.add(&mut arena, key);
            keys.push(key);
        }
        for (n, key) in keys.iter().enumerate().filter(|(n, _)| n % 2 == 0) {
            table.remove(&mut arena, *key);
            arena.take(*key).unwrap();
            assert!(n % 2 == 0);
        }
        for n in 0..names {
            let entry = Entry {
                name: n.to_le_bytes(),
                ..Entry::default()
            };
            let found = table.find(&arena, entry.hash(), &entry.name);
            let expected = if n % 2 == 0 {
                RecordIndex::NONE
            } else {
                keys[n as usize]
            };
            assert_eq!(found, expected, "{n}");
        }
        assert!(!arena.has_strayed());
    }

    #[test]
    fn names_are_the_same_if_every_byte_is() {
        let [name, same]: [Vec<u8>; 2] = [0; 2].map(|first| (first..40).collect());
        for len in 0..=name.len() {
            assert!(is_same(&name[..len], &same[..len]));
            for at in 0..len {
                let mut other = name[..len].to_vec();
                other[at] ^= 0x80;
                assert!(!is_same(&name[..len], &other), "{at} of {len}");
                assert!(!is_same(&name[..len], &name[..at]));
            }
        }
    }

    #[test]
    fn finds_what_was_added_and_not_removed() {
        exercise(1000);
    }

    #[test]
    fn the_names_of_one_shard_and_directory_node_use_all_buckets() {
        const BUCKETS: usize = 1 << 14;
        let mut table = Table::new().unwrap();
        table.heads = KVVec::from_elem(RecordIndex::NONE, BUCKETS, GFP).unwrap();
        table.mask = BUCKETS - 1;
        // One of 128 shards, on one of 16 nodes.
        let hash = |n: u32| crate::lockcore::hash::name_hash(&n.to_le_bytes()) & !0x000f_007f;
        let buckets = (0..2 * BUCKETS as u32).map(|n| table.bucket(hash(n)));
        let used = std::collections::BTreeSet::from_iter(buckets).len();
        // Random hashes would use 86 %.
        assert!(used > BUCKETS * 8 / 10, "{used}");
    }

    #[test]
    fn a_table_that_cannot_grow_still_works() {
        let mut arena: Arena<RecordIndex, Entry> = Arena::new(u32::MAX);
        let mut table = Table::new().unwrap();
        let mut last = RecordIndex::NONE;
        for n in 0..100u32 {
            let key = arena.reserve().unwrap();
            last = key;
            let entry = Entry {
                name: n.to_le_bytes(),
                ..Entry::default()
            };
            arena.put(key, entry);
            fail::after(Some(0));
            table.add(&mut arena, key);
            fail::after(None);
        }
        assert_eq!(table.heads.len(), BUCKETS_MIN);
        let entry = Entry {
            name: 99u32.to_le_bytes(),
            ..Entry::default()
        };
        assert_eq!(table.find(&arena, entry.hash(), &entry.name), last);
    }
}
