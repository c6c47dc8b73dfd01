// SPDX-License-Identifier: GPL-2.0-only
//! Directories of `/sys/kernel` with files, and uevents about them (`include/linux/kobject.h`).

use core::marker::PhantomData;
use core::ptr;

use kernel::{
    bindings,
    error::to_result,
    prelude::*,
    types::Opaque, //
};

use super::attribute::{
    shown,
    stored,
    File,
    Page,
    FILES_MAX, //
};

/// The contents of a directory's files. `file` is the index of a file in [`Object::FILES`].
pub(crate) trait Object: Send + Sync + Sized + 'static {
    /// The files; at most 16.
    const FILES: &'static [File];

    /// Somebody reads a file.
    fn show(&self, file: usize, to: &mut Page<'_>) -> Result;

    /// Somebody writes to a file.
    fn store(&self, file: usize, written: &[u8]) -> Result;
}

/// The action in a directory's uevent; udev and daemons listen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The directory is there.
    Add,
    /// Its state has changed.
    Change,
    /// Something is asked to begin.
    Online,
    /// Something is asked to end.
    Offline,
    /// The directory goes.
    Remove,
}

impl Action {
    fn raw(self) -> bindings::kobject_action {
        match self {
            Action::Add => bindings::kobject_action_KOBJ_ADD,
            Action::Change => bindings::kobject_action_KOBJ_CHANGE,
            Action::Online => bindings::kobject_action_KOBJ_ONLINE,
            Action::Offline => bindings::kobject_action_KOBJ_OFFLINE,
            Action::Remove => bindings::kobject_action_KOBJ_REMOVE,
        }
    }
}

/// A directory below `/sys/kernel`, by whose name the events of those in it are known.
///
/// # Invariants
///
/// The pointer is a registered kset.
pub(crate) struct Set(*mut bindings::kset);

// SAFETY: ksets may be used from any task.
unsafe impl Send for Set {}
// SAFETY: ksets do their own locking.
unsafe impl Sync for Set {}

impl Set {
    /// Makes the directory `/sys/kernel/<name>`.
    pub(crate) fn new(name: &'static CStr) -> Result<Self> {
        // SAFETY: `kernel_kobj` is there as long as the kernel.
        let kset = unsafe {
            bindings::kset_create_and_add(name.as_char_ptr(), ptr::null(), bindings::kernel_kobj)
        };
        if kset.is_null() {
            return Err(ENOMEM);
        }
        // INVARIANT: just made.
        Ok(Self(kset))
    }

    /// Makes a directory in it. Nobody is told by a uevent.
    pub(crate) fn add<T: Object>(&self, name: &CStr, object: T) -> Result<Directory<T>> {
        let inner = Inner {
            kobj: Opaque::zeroed(),
            object,
        };
        let inner = KBox::into_raw(KBox::new(inner, GFP_KERNEL)?);
        let kobj = inner.cast::<bindings::kobject>();
        // SAFETY: nobody else knows the object. It is freed by `release` from here on, also after
        // an error.
        let result = unsafe {
            (*kobj).kset = self.0;
            bindings::kobject_init_and_add(
                kobj,
                &Table::<T>::TYPE,
                ptr::null_mut(),
                c"%s".as_char_ptr(),
                name.as_char_ptr(),
            )
        };
        if let Err(error) = to_result(result) {
            // SAFETY: the one reference is ours. There is no directory to be taken away.
            unsafe { bindings::kobject_put(kobj) };
            return Err(error);
        }
        // INVARIANT: it has one reference, which is ours.
        Ok(Directory(inner))
    }
}

impl Drop for Set {
    fn drop(&mut self) {
        // SAFETY: by the invariants; directories in it hold it until they are gone.
        unsafe { bindings::kset_unregister(self.0) };
    }
}

/// The kobject comes first: C knows the whole by it.
#[repr(C)]
struct Inner<T> {
    kobj: Opaque<bindings::kobject>,
    object: T,
}

/// A directory with files. Dropping it removes it, and waits for readers and writers.
///
/// # Invariants
///
/// The pointer owns a reference to the kobject in it, which has been added.
pub(crate) struct Directory<T: Object>(*mut Inner<T>);

// SAFETY: a kobject may be used from any task, and so may what is in an `Object`.
unsafe impl<T: Object> Send for Directory<T> {}
// SAFETY: as above.
unsafe impl<T: Object> Sync for Directory<T> {}

impl<T: Object> Directory<T> {
    /// Tells everybody who listens; each of `variables`, of which there may be two, is
    /// `NAME=value`.
    pub(crate) fn tell(&self, action: Action, variables: &[&CStr]) -> Result {
        // Ends with a null pointer.
        let mut all = [ptr::null_mut(); 3];
        for (place, text) in all.iter_mut().take(2).zip(variables) {
            *place = text.as_char_ptr().cast_mut();
        }
        // SAFETY: by the invariants; the texts are copied.
        to_result(unsafe {
            bindings::kobject_uevent_env(self.0.cast(), action.raw(), all.as_mut_ptr())
        })
    }
}

impl<T: Object> Drop for Directory<T> {
    fn drop(&mut self) {
        let kobj = self.0.cast();
        // SAFETY: by the invariants. After the first call nobody is in a file any more.
        unsafe {
            bindings::kobject_del(kobj);
            bindings::kobject_put(kobj);
        }
    }
}

struct Table<T: Object>(PhantomData<T>);

impl<T: Object> Table<T> {
    const ATTRIBUTES: [bindings::attribute; FILES_MAX] = {
        #[allow(clippy::needless_update)] // Which fields there are is up to the configuration.
        const NONE: bindings::attribute = bindings::attribute {
            name: ptr::null(),
            mode: 0,
            ..pin_init::zeroed()
        };
        let mut all = [NONE; FILES_MAX];
        let mut at = 0;
        while at < T::FILES.len() {
            all[at].name = kernel::str::as_char_ptr_in_const_context(T::FILES[at].name);
            all[at].mode = T::FILES[at].mode;
            at += 1;
        }
        all
    };
    const ALL: &'static [bindings::attribute; FILES_MAX] = &Self::ATTRIBUTES;
    /// Ends with a null pointer.
    const LIST: [*mut bindings::attribute; FILES_MAX + 1] = {
        let mut list = [ptr::null_mut(); FILES_MAX + 1];
        let mut at = 0;
        while at < T::FILES.len() {
            list[at] = ptr::from_ref(&Self::ALL[at]).cast_mut();
            at += 1;
        }
        list
    };
    const GROUP: bindings::attribute_group = {
        let mut group: bindings::attribute_group = pin_init::zeroed();
        let attrs = (&raw mut group).wrapping_byte_add(super::own::OWN_GROUP_ATTRS_OFFSET as usize);
        // SAFETY: The field at this offset is a pointer to a list of attributes.
        unsafe { ptr::write(attrs.cast(), Self::LIST_REF.as_ptr()) };
        group
    };
    const LIST_REF: &'static [*mut bindings::attribute; FILES_MAX + 1] = &Self::LIST;
    const GROUPS: [*const bindings::attribute_group; 2] = [&Self::GROUP, ptr::null()];
    const OPERATIONS: bindings::sysfs_ops = bindings::sysfs_ops {
        show: Some(show::<T>),
        store: Some(store::<T>),
    };
    const TYPE: bindings::kobj_type = bindings::kobj_type {
        release: Some(release::<T>),
        sysfs_ops: &Self::OPERATIONS,
        default_groups: (&raw const *Self::GROUPS_REF).cast_mut().cast(),
        ..pin_init::zeroed()
    };
    const GROUPS_REF: &'static [*const bindings::attribute_group; 2] = &Self::GROUPS;
}

/// The place of a file of `T` in its list.
///
/// # Safety
///
/// `attribute` must point to a valid attribute whose `name` is a NUL-terminated string, as those in
/// `Table::<T>::LIST` do.
unsafe fn place<T: Object>(attribute: *const bindings::attribute) -> Result<usize> {
    // SAFETY: by the rule of this function, its name is that of a file.
    let name = unsafe { CStr::from_char_ptr((*attribute).name) };
    let mut files = T::FILES.iter();
    files.position(|file| file.name == name).ok_or(EIO)
}

/// # Safety
///
/// `kobj` must be the kobject of an `Inner<T>` that [`Set::add`] allocated, and its reference count
/// must have reached zero. It must not be used afterwards.
unsafe extern "C" fn release<T: Object>(kobj: *mut bindings::kobject) {
    // SAFETY: the kobject is the first field of an `Inner` that `Set::add` has boxed, and this was
    // the last reference.
    drop(unsafe { KBox::from_raw(kobj.cast::<Inner<T>>()) });
}

/// # Safety
///
/// `kobj` must be the kobject of an `Inner<T>` that stays alive during the call, and `attribute`
/// must be one of the attributes in `Table::<T>::LIST`. `to` must point to an initialized page that
/// nothing else accesses during the call.
unsafe extern "C" fn show<T: Object>(
    kobj: *mut bindings::kobject,
    attribute: *mut bindings::attribute,
    to: *mut c_char,
) -> isize {
    // SAFETY: sysfs passes an object of this type, which stays while a file of it is read.
    let object = unsafe { &(*kobj.cast::<Inner<T>>()).object };
    // SAFETY: sysfs passes one of its attributes.
    let file = unsafe { place::<T>(attribute) };
    // SAFETY: sysfs passes a page.
    unsafe { shown(to, |page| object.show(file?, page)) }
}

/// # Safety
///
/// `kobj` must be the kobject of an `Inner<T>` that stays alive during the call, and `attribute`
/// must be one of the attributes in `Table::<T>::LIST`. `from` must point to `len` bytes that do
/// not change during the call.
unsafe extern "C" fn store<T: Object>(
    kobj: *mut bindings::kobject,
    attribute: *mut bindings::attribute,
    from: *const c_char,
    len: usize,
) -> isize {
    // SAFETY: as in `show`.
    let object = unsafe { &(*kobj.cast::<Inner<T>>()).object };
    // SAFETY: as in `show`.
    let file = unsafe { place::<T>(attribute) };
    // SAFETY: sysfs passes `len` bytes.
    unsafe { stored(from, len, |written| object.store(file?, written)) }
}
