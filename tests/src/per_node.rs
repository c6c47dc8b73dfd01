// SPDX-License-Identifier: GPL-2.0-only
//! One value for each node.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::ops::DerefMut;
use std::ops::Index;
use std::ops::IndexMut;

/// A map that has all node ids of the run, so that it can be indexed mutably.
#[derive(Default)]
pub(crate) struct PerNode<T>(BTreeMap<u32, T>);

impl<T: Default> PerNode<T> {
    pub(crate) fn new(nodes: u32) -> Self {
        Self::with(nodes, T::default)
    }

    pub(crate) fn with(nodes: u32, mut make: impl FnMut() -> T) -> Self {
        Self((1..=nodes).map(|node| (node, make())).collect())
    }
}

impl<T> Deref for PerNode<T> {
    type Target = BTreeMap<u32, T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for PerNode<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<T> Index<u32> for PerNode<T> {
    type Output = T;

    fn index(&self, node: u32) -> &T {
        &self.0[&node]
    }
}

impl<T> IndexMut<u32> for PerNode<T> {
    fn index_mut(&mut self, node: u32) -> &mut T {
        self.0.get_mut(&node).expect("the run has this node")
    }
}
