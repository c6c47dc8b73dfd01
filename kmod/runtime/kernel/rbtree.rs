// SPDX-License-Identifier: GPL-2.0-only
//! An ordered map whose nodes are allocated in advance (`include/linux/rbtree.h`).

use core::cmp::Ordering;
use core::marker::PhantomData;
use core::ptr;

use crate::alloc::{Flags, KBox, Memory};
use crate::bindings::{self, rb_node, rb_root};
use crate::error::Result;

/// A key and its value.
#[repr(C)]
pub struct Entry<K, V> {
    /// The first field, so that a pointer to it is a pointer to the entry.
    links: rb_node,
    key: K,
    value: V,
}

// SAFETY: Only the tree that owns an entry follows its links.
unsafe impl<K: Send, V: Send> Send for Entry<K, V> {}

impl<K, V> Entry<K, V> {
    /// The key and the value.
    pub fn current(&self) -> (&K, &V) {
        (&self.key, &self.value)
    }
}

/// Memory for one node.
pub struct RBTreeNodeReservation<K, V>(Memory<Entry<K, V>>);

// SAFETY: The memory holds no value, and any task may free it.
unsafe impl<K, V> Send for RBTreeNodeReservation<K, V> {}

impl<K, V> RBTreeNodeReservation<K, V> {
    /// Allocates the memory.
    pub fn new(flags: Flags) -> Result<Self> {
        Ok(Self(Memory::new(1, flags)?))
    }

    /// Fills the memory.
    pub fn into_node(self, key: K, value: V) -> RBTreeNode<K, V> {
        let links = rb_node::default();
        RBTreeNode(KBox::fill(self.0, Entry { links, key, value }))
    }
}

/// A node that is in no tree.
pub struct RBTreeNode<K, V>(KBox<Entry<K, V>>);

impl<K, V> RBTreeNode<K, V> {
    /// Drops the key and the value, and keeps the memory.
    pub fn into_reservation(self) -> RBTreeNodeReservation<K, V> {
        RBTreeNodeReservation(KBox::split(self.0).0)
    }
}

/// The map. It may move, because no node points to `root`.
///
/// # Invariants
///
/// `root` is a valid red-black tree. Its nodes are leaked [`RBTreeNode`]s, which the map owns.
pub struct RBTree<K, V> {
    root: rb_root,
    nodes: PhantomData<RBTreeNode<K, V>>,
}

// SAFETY: The map owns its keys and values.
unsafe impl<K: Send, V: Send> Send for RBTree<K, V> {}

impl<K, V> RBTree<K, V> {
    /// An empty map.
    pub fn new() -> Self {
        Self {
            root: rb_root::default(),
            nodes: PhantomData,
        }
    }

    /// # Safety
    ///
    /// `node` must be null or a node of this tree.
    unsafe fn unlink(&mut self, node: *mut rb_node) -> Option<RBTreeNode<K, V>> {
        if node.is_null() {
            return None;
        }
        // SAFETY: The node is in this tree, which is borrowed exclusively.
        unsafe { bindings::rb_erase(node, &mut self.root) };
        // SAFETY: The node is a leaked box that the tree no longer points to.
        Some(RBTreeNode(unsafe { KBox::from_raw(node.cast()) }))
    }
}

impl<K: Ord, V> RBTree<K, V> {
    /// The link that points to the node of `key`, or the null link where that node belongs; and
    /// the node that has this link, which is null for the root's link.
    fn find(&mut self, key: &K) -> (&mut *mut rb_node, *mut rb_node) {
        let (mut link, mut parent) = (&mut self.root.rb_node, ptr::null_mut());
        loop {
            let node = *link;
            // SAFETY: A link is null or points to an entry of the exclusively borrowed tree.
            let Some(entry) = (unsafe { node.cast::<Entry<K, V>>().as_mut() }) else {
                return (link, parent);
            };
            link = match key.cmp(&entry.key) {
                Ordering::Less => &mut entry.links.rb_left,
                Ordering::Greater => &mut entry.links.rb_right,
                Ordering::Equal => return (link, parent),
            };
            parent = node;
        }
    }

    /// Inserts a node. If the key was present, returns a node with the previous value.
    pub fn insert(&mut self, node: RBTreeNode<K, V>) -> Option<RBTreeNode<K, V>> {
        let mut new = node.0;
        let (link, parent) = self.find(&new.key);
        // SAFETY: A link is null or points to an entry of the exclusively borrowed tree.
        if let Some(old) = unsafe { link.cast::<Entry<K, V>>().as_mut() } {
            core::mem::swap(&mut old.value, &mut new.value);
            return Some(RBTreeNode(new));
        }
        let new = KBox::into_raw(new).cast();
        // SAFETY: `link` is a null link of `parent`, and the tree takes ownership of `new`.
        unsafe { bindings::rb_link_node(new, parent, link) };
        // SAFETY: `new` was just linked into this tree.
        unsafe { bindings::rb_insert_color(new, &mut self.root) };
        None
    }

    /// Removes the node of `key`.
    pub fn remove_node(&mut self, key: &K) -> Option<RBTreeNode<K, V>> {
        let node = *self.find(key).0;
        // SAFETY: A link is null or points to a node of this tree.
        unsafe { self.unlink(node) }
    }

    /// The value of `key`.
    pub fn get(&self, key: &K) -> Option<&V> {
        let entry = self.cursor_lower_bound(key)?;
        (entry.key == *key).then_some(&entry.value)
    }

    /// The entry with the lowest key that is not below `key`.
    pub fn cursor_lower_bound(&self, key: &K) -> Option<&Entry<K, V>> {
        let (mut node, mut best) = (self.root.rb_node, None);
        // SAFETY: A link is null or points to an entry of the borrowed tree.
        while let Some(entry) = unsafe { node.cast::<Entry<K, V>>().as_ref() } {
            if entry.key < *key {
                node = entry.links.rb_right;
            } else {
                (node, best) = (entry.links.rb_left, Some(entry));
            }
        }
        best
    }
}

impl<K, V> Default for RBTree<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Drop for RBTree<K, V> {
    fn drop(&mut self) {
        // SAFETY: The root's link is null or points to a node of this tree.
        while unsafe { self.unlink(self.root.rb_node) }.is_some() {}
    }
}
