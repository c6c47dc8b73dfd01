// SPDX-License-Identifier: GPL-2.0-only
//! Seeded comparisons with the standard library. Values are `Rc`s, whose counts reveal a missing or
//! a repeated drop.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::alloc::{flags::GFP_KERNEL as GFP, KBox, KVVec, KVec};
use crate::bindings::{live, IS_EXHAUSTED};
use crate::error::{code::*, from_err_ptr, Error, Result};
use crate::list::{AtomicTracker, List, ListArc, ListLinks, TryNewListArc};
use crate::rbtree::{RBTree, RBTreeNodeReservation};
use crate::str::{BStr, CString};
use crate::sync::{Arc, ArcBorrow, SetOnce};
use crate::{impl_list_arc_safe, impl_list_item, impl_pin_data, pin_init};

/// Runs `test` with a source of numbers below a limit, and checks that it leaks nothing.
fn seeded(test: impl Fn(&mut dyn FnMut(usize) -> usize, &[Rc<usize>])) {
    for seed in 0..100u64 {
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            (state >> 33) as usize % limit
        };
        let values = Vec::from_iter((0..32).map(Rc::new));
        test(&mut below, &values);
        assert_eq!(live(), 0, "seed {seed}");
        let is_dropped = |value| Rc::strong_count(value) == 1;
        assert!(values.iter().all(is_dropped), "seed {seed}");
    }
}

#[test]
fn a_vector_matches_the_standard_one_and_survives_failed_allocations() {
    seeded(|below, values| {
        let (mut ours, mut model) = (KVVec::new(), Vec::new());
        for _ in 0..200 {
            IS_EXHAUSTED.set(below(3) == 0);
            let (value, at) = (values[below(32)].clone(), below(model.len() + 2));
            let (slice, has_room) = (&values[..below(9)], ours.len() < ours.capacity());
            match below(8) {
                0 if ours.push(value.clone(), GFP).is_ok() => model.push(value),
                1 if ours.extend_from_slice(slice, GFP).is_ok() => model.extend_from_slice(slice),
                2 if ours.resize(at + 3, value.clone(), GFP).is_ok() => model.resize(at + 3, value),
                0..=2 => assert!(IS_EXHAUSTED.get()),
                3 => match ours.insert_within_capacity(at, value.clone()) {
                    Ok(()) => model.insert(at, value),
                    Err(_) => assert!(!has_room || at > model.len()),
                },
                4 => assert_eq!(ours.pop(), model.pop()),
                5 => {
                    let expected = (at < model.len()).then(|| model.remove(at));
                    assert_eq!(ours.remove(at).ok(), expected);
                }
                6 => {
                    ours.retain(|it| **it % 7 != *value % 7);
                    model.retain(|it| **it % 7 != *value % 7);
                }
                _ => {
                    assert_eq!(ours.push_within_capacity(value.clone()).is_ok(), has_room);
                    model.extend(has_room.then_some(value));
                }
            }
            assert_eq!(*ours, model);
        }
        let count = below(model.len() + 1);
        assert_eq!(Vec::from_iter(ours.into_iter().take(count)), model[..count]);
    });
}

#[test]
fn oversized_requests_fail_and_odd_types_are_aligned() {
    #[derive(Clone)]
    #[repr(align(256))]
    struct Aligned<T>(T);

    let mut vector = KVec::from_elem(1u64, 3, GFP).unwrap();
    for more in [usize::MAX, usize::MAX / 8, 1 << 28] {
        assert!(vector.reserve(more, GFP).is_err());
    }
    assert_eq!((&*vector, vector.capacity()), (&[1, 1, 1][..], 3));
    let three = KVec::from_elem(Aligned(1u8), 3, GFP).unwrap();
    let empty = KVec::from_elem(Aligned(()), 1000, GFP).unwrap();
    assert!(three.as_ptr().is_aligned() && empty.as_ptr().is_aligned());
    assert_eq!(empty.into_iter().count(), 1000);

    let shared = Arc::new(Aligned(7u8), GFP).unwrap();
    // SAFETY: `shared` outlives the borrow.
    let again = Arc::from(unsafe { ArcBorrow::from_raw(Arc::as_ptr(&shared)) });
    assert!(Arc::ptr_eq(&shared, &again));
    drop(shared);
    assert_eq!(again.0, 7);
}

#[test]
fn a_tree_matches_the_standard_map() {
    seeded(|below, values| {
        let (mut ours, mut model, mut spare) = (RBTree::new(), BTreeMap::new(), None);
        for _ in 0..200 {
            let (key, value) = (below(40), &values[below(32)]);
            let (old, expected) = if below(3) == 0 {
                (ours.remove_node(&key), model.remove(&key))
            } else {
                let memory = spare.unwrap_or_else(|| RBTreeNodeReservation::new(GFP).unwrap());
                let node = memory.into_node(key, value.clone());
                (ours.insert(node), model.insert(key, value.clone()))
            };
            assert_eq!(old.is_some(), expected.is_some());
            spare = old.map(|node| node.into_reservation());
            let key = below(42);
            let found = ours.cursor_lower_bound(&key).map(|it| it.current());
            assert_eq!(found, model.range(key..).next());
        }
    });
}

struct Item {
    value: Rc<usize>,
    links: ListLinks,
    tracker: AtomicTracker,
    last: u8,
}

impl_pin_data!([] Item, [links tracker]);
impl_list_arc_safe! { impl ListArcSafe<0> for Item { tracked_by tracker: AtomicTracker; } }
impl_list_item! { impl ListItem<0> for Item { using ListLinks { self.links }; } }

fn item(value: &Rc<usize>, last: Result<u8>) -> impl crate::init::PinInit<Item> {
    let value = value.clone();
    pin_init!(Item {
        value,
        links <- ListLinks::new(),
        tracker <- AtomicTracker::new(),
        last: last?,
    })
}

#[test]
fn a_list_is_a_queue_that_holds_each_item_at_most_once() {
    seeded(|below, values| {
        let new = |value| Arc::pin_init(item(value, Ok(0)), GFP).unwrap();
        let (mut ours, mut model) = (List::new(), VecDeque::new());
        let items = Vec::from_iter(values[..6].iter().map(new));
        for _ in 0..200 {
            match below(10) {
                at @ 0..6 => match ListArc::try_from_arc(items[at].clone()) {
                    Ok(item) => {
                        assert!(!model.contains(&at));
                        ours.push_back(item);
                        model.push_back(at);
                    }
                    Err(_) => assert!(model.contains(&at)),
                },
                6..8 => assert_eq!(ours.pop_front().map(|it| *it.value), model.pop_front()),
                _ => {
                    let first = ours.pop_front().map(ListArc::into_arc);
                    assert_eq!(first.map(|it| *it.value), model.pop_front());
                }
            }
            assert_eq!(ours.is_empty(), model.is_empty());
        }
    });
}

#[test]
fn a_failed_initializer_drops_the_earlier_fields_and_frees_the_memory() {
    let value = Rc::new(1);
    assert_eq!(KBox::pin_init(item(&value, Ok(9)), GFP).unwrap().last, 9);
    assert_eq!(KBox::pin_init(item(&value, Err(EIO)), GFP).err(), Some(EIO));
    assert_eq!(Arc::pin_init(item(&value, Err(EIO)), GFP).err(), Some(EIO));
    assert_eq!(*KBox::into_inner(KBox::new(value.clone(), GFP).unwrap()), 1);
    IS_EXHAUSTED.set(true);
    assert_eq!(Arc::pin_init(item(&value, Ok(0)), GFP).err(), Some(ENOMEM));
    assert_eq!((Rc::strong_count(&value), live()), (1, 0));
}

#[test]
fn strings_refuse_a_nul_and_escape_control_characters() {
    let format = |text| CString::try_from_fmt(format_args!("dlm_{text}"));
    assert_eq!(&*format("a").unwrap(), c"dlm_a");
    assert_eq!(format("a\0b").err(), Some(EINVAL));
    let shown = BStr::from_bytes(b"a \"b\"\n\x1b\xff").to_string();
    assert_eq!(shown, r#"a "b"\n\x1b\xff"#);
}

#[test]
fn only_the_last_page_of_addresses_means_errors() {
    let pointer = |number: isize| from_err_ptr(number as *mut u8).err();
    assert_eq!(pointer(-4095).map(Error::to_errno), Some(-4095));
    assert_eq!([0, -4096, 0xffff_fffb].map(pointer), [None; 3]);
    assert_eq!(from_err_ptr(EIO.to_ptr::<u8>()), Err(EIO));
    assert_eq!([0, 5, -4096].map(Error::from_errno), [EINVAL; 3]);
}

#[test]
fn the_first_value_of_a_set_once_stays() {
    let once = SetOnce::new();
    assert_eq!(once.copy(), None);
    assert_eq!([1, 2].map(|value| once.populate(value)), [true, false]);
    assert_eq!(once.copy(), Some(1));
}
