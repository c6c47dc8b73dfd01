// SPDX-License-Identifier: GPL-2.0-only
//! Directories and files in debugfs, whose text is made when somebody reads them.
//!
//! `kernel::debugfs` gives its files no owner, so that a module can be unloaded under an open one,
//! whose end then runs what is no more. These keep the module as long as one of them is open.

use core::ffi::{
    c_int,
    c_void, //
};
use core::marker::PhantomData;
use core::ptr;

use kernel::{
    bindings,
    fmt,
    prelude::*,
    seq_file::SeqFile,
    seq_print,
    sync::Arc, //
};

/// The text of a file.
pub(crate) trait Text: Send + Sync + 'static {
    /// Whether the text goes on to this part. A long text is made in parts while it is read.
    fn has_part(&self, part: usize) -> bool {
        part == 0
    }

    /// Writes one part as it is now. May sleep.
    fn write(&self, part: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result;
}

/// A directory or file, removed when dropped; removal waits for current readers.
///
/// # Invariants
///
/// The pointer is one that debugfs gave, and nobody else removes it. It is an error where debugfs
/// is switched off: debugfs takes that for a parent and for what is to be removed, and does
/// nothing.
struct Entry {
    dentry: *mut bindings::dentry,
    /// Removed after what is in it.
    _parent: Option<Dir>,
}

// SAFETY: debugfs locks what it needs.
unsafe impl Send for Entry {}
// SAFETY: as above.
unsafe impl Sync for Entry {}

impl Entry {
    /// `dentry` as one of the functions that make something in `parent` returned it.
    fn new(dentry: *mut bindings::dentry, parent: Option<&Dir>) -> Self {
        // INVARIANT: just made.
        Self {
            dentry,
            _parent: parent.cloned(),
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // SAFETY: by the invariants.
        unsafe { bindings::debugfs_remove(self.dentry) };
    }
}

/// A directory; it is there until all copies of this and all that is in it are dropped.
#[derive(Clone)]
pub(crate) struct Dir(Arc<Entry>);

impl Dir {
    /// Makes a directory at the top of debugfs.
    pub(crate) fn new(name: &CStr) -> Result<Self> {
        Self::make(name, None)
    }

    /// Makes a directory in this one.
    pub(crate) fn subdir(&self, name: &CStr) -> Result<Self> {
        Self::make(name, Some(self))
    }

    fn make(name: &CStr, parent: Option<&Dir>) -> Result<Self> {
        let above = parent.map_or(ptr::null_mut(), |parent| parent.0.dentry);
        // SAFETY: the name is copied, and `parent` keeps its directory meanwhile.
        let dentry = unsafe { bindings::debugfs_create_dir(name.as_char_ptr(), above) };
        Ok(Self(Arc::new(Entry::new(dentry, parent), GFP_KERNEL)?))
    }

    /// Makes a file in this directory that only root can read.
    pub(crate) fn file<T: Text>(&self, name: &CStr, text: T) -> Result<File<T>> {
        let text = Arc::new(text, GFP_KERNEL)?;
        let data: *const T = &*text;
        // SAFETY: the name is copied. The operations take the data for a `T`, which it is, and
        // which goes after the file.
        let dentry = unsafe {
            super::own::own_debugfs_create_file(
                name.as_char_ptr(),
                MODE,
                self.0.dentry,
                data.cast_mut().cast(),
                &Operations::<T>::TABLE,
            )
        };
        Ok(File {
            _entry: Entry::new(dentry, Some(self)),
            _text: text,
        })
    }
}

/// Read by its owner.
const MODE: bindings::umode_t = 0o400;

/// A file that is there as long as this. Dropped in this order: nobody reads the text any more when
/// the entry is gone.
pub(crate) struct File<T> {
    _entry: Entry,
    _text: Arc<T>,
}

struct Operations<T>(PhantomData<T>);

impl<T: Text> Operations<T> {
    const TABLE: bindings::file_operations = bindings::file_operations {
        owner: ptr::addr_of!(bindings::__this_module).cast_mut(),
        open: Some(open::<T>),
        read: Some(bindings::seq_read),
        llseek: Some(bindings::seq_lseek),
        release: Some(bindings::seq_release),
        ..pin_init::zeroed()
    };

    const PARTS: bindings::seq_operations = bindings::seq_operations {
        start: Some(start::<T>),
        stop: Some(stop),
        next: Some(next::<T>),
        show: Some(show::<T>),
    };
}

/// # Safety
///
/// `inode` must be the valid inode of a file that [`Dir::file`] created with the same `T`. `file`
/// must be the file that is being opened on it, with a null `private_data`, and no other task may
/// use it yet.
unsafe extern "C" fn open<T: Text>(
    inode: *mut bindings::inode,
    file: *mut bindings::file,
) -> c_int {
    // SAFETY: debugfs passes the inode of the file, with the data it was made with.
    let data = unsafe { (*inode).i_private };
    let parts: &'static _ = &Operations::<T>::PARTS;
    // SAFETY: the file is being opened, and keeps the module with this table.
    let result = unsafe { bindings::seq_open(file, parts) };
    if result == 0 {
        // SAFETY: `seq_open` has put its `seq_file` there, and nobody reads the file yet.
        unsafe { (*(*file).private_data.cast::<bindings::seq_file>()).private = data };
    }
    result
}

/// The cursor of a part is its number plus one; null is the end.
///
/// # Safety
///
/// `seq` must be the `seq_file` of a file that [`open`] opened with the same `T`, and the caller
/// must hold its lock. The file's `T` must stay alive during the call; debugfs ensures that by
/// delaying the file's removal. `at` must be valid for reads.
unsafe extern "C" fn start<T: Text>(seq: *mut bindings::seq_file, at: *mut i64) -> *mut c_void {
    // SAFETY: debugfs calls it only while the file is there, and the text outlives that.
    let text = unsafe { &*(*seq).private.cast::<T>().cast_const() };
    // SAFETY: the caller's, during this call.
    let part = unsafe { *at } as usize;
    ptr::without_provenance_mut(if text.has_part(part) { part + 1 } else { 0 })
}

/// # Safety
///
/// `seq` must meet the requirements of [`start`], and `at` must be valid for reads and writes.
unsafe extern "C" fn next<T: Text>(
    seq: *mut bindings::seq_file,
    _cursor: *mut c_void,
    at: *mut i64,
) -> *mut c_void {
    // SAFETY: the caller's, during this call.
    unsafe { *at += 1 };
    // SAFETY: by the rule of this function.
    unsafe { start::<T>(seq, at) }
}

extern "C" fn stop(_seq: *mut bindings::seq_file, _cursor: *mut c_void) {}

/// # Safety
///
/// `seq` must meet the requirements of [`start`]. `cursor` must be a non-null result of [`start`]
/// or [`next`].
unsafe extern "C" fn show<T: Text>(seq: *mut bindings::seq_file, cursor: *mut c_void) -> c_int {
    // SAFETY: debugfs calls it only while the file is there, and the text outlives that.
    let text = unsafe { &*(*seq).private.cast::<T>().cast_const() };
    // SAFETY: the caller's, during this call.
    let seq = unsafe { SeqFile::from_raw(seq) };
    seq_print!(seq, "{}", Shown(text, cursor.addr() - 1));
    0
}

struct Shown<'a, T>(&'a T, usize);

impl<T: Text> fmt::Display for Shown<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write(self.1, f)
    }
}
