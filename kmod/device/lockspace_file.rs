// SPDX-License-Identifier: GPL-2.0-only
//! `dlm_<lockspace>`: one open file, and with it one owner of locks.
//!
//! A write is one operation, a read takes one result. When the file is closed, its locks are
//! unlocked and their value blocks marked invalid, unless they were asked for as persistent, and
//! then they stay as orphans to be adopted. A file that is still open when its lockspace is
//! released gets [`ENODEV`].

use kernel::{
    bindings,
    fs::File,
    new_poll_condvar,
    prelude::*,
    sync::{
        atomic::{
            ordering,
            Atomic, //
        },
        poll::{
            PollCondVar,
            PollTable, //
        },
        Arc,
        ArcBorrow, //
    },
    uaccess::{
        UserSliceReader,
        UserSliceWriter, //
    }, //
};

use super::{
    nonblocking,
    read_request,
    read_version, //
};
use crate::callback::{
    OpenFile,
    UserResult, //
};
use crate::ffi::misc::FileOps;
use crate::ffi::task;
use crate::ffi::time;
use crate::lockcore::flags::{
    self,
    LockFlags, //
};
use crate::lockcore::members::NodeId;
use crate::lockspace::Lockspace;
use crate::uapi::device::{
    direct_return,
    result_len,
    Command,
    Layout,
    LockParams,
    FEATURES_LEN,
    FEATURE_DIRECT,
    REQUEST_MAX,
    VERSION_LEN, //
};

/// The pause before a purge retries the locks that it could not release, ms.
const PURGE_RETRY_MS: u32 = 10;

/// One open file of a lockspace's device.
pub(crate) struct LockspaceFile {
    ls: Arc<Lockspace>,
    file: Arc<OpenFile>,
    /// Readers and pollers wait on this.
    changed: Arc<PollCondVar>,
    /// The program has 32 bits and wants results in that layout.
    compat: Atomic<bool>,
}

impl LockspaceFile {
    fn layout(&self) -> Layout {
        if self.compat.load(ordering::Relaxed) {
            Layout::Compat
        } else {
            Layout::Native
        }
    }

    fn run(&self, command: &Command<'_>, is_direct: bool) -> Result<usize> {
        if is_direct && !self.file.is_opened_by_caller() {
            return Err(ECHILD);
        }
        let (lkid, is_complete) = match command {
            Command::Lock(params) => self.lock(params, is_direct)?,
            Command::Unlock(params) => (0, self.ls.unlock_user(&self.file, params, is_direct)?),
            Command::Deadlock(params) => return self.deadlock(params),
            Command::Purge { nodeid, pid } => return self.purge(*nodeid, *pid),
            Command::CreateLockspace { .. } | Command::RemoveLockspace { .. } => {
                return Err(EINVAL)
            }
        };
        Ok(if is_direct {
            direct_return(lkid, is_complete)
        } else {
            lkid as usize
        })
    }

    /// Waits for the next result.
    fn next(&self, file: &File) -> Result<UserResult> {
        loop {
            if let Some(result) = self.file.results().take() {
                return Ok(result);
            }
            if self.ls.is_gone() {
                return Err(ENODEV);
            }
            if nonblocking(file) {
                return Err(EAGAIN);
            }
            if self
                .file
                .results()
                .wait(&self.changed, || self.ls.is_gone())
            {
                return Err(ERESTARTSYS);
            }
        }
    }

    /// A new lock, a conversion, or the adoption of an orphan. Returns the id for all but
    /// conversions, and whether a direct request is complete.
    fn lock(&self, params: &LockParams<'_>, is_direct: bool) -> Result<(u32, bool)> {
        if params.user.castaddr == 0 || params.user.lksb == 0 {
            return Err(EINVAL);
        }
        let flags = LockFlags::from_raw(params.flags);
        if let Some(quota) = self.file.quota() {
            self.ls.check_quota(quota, &self.file, params)?;
        }
        if flags.has(flags::CONVERT) {
            Ok((0, self.ls.convert_user(&self.file, params, is_direct)?))
        } else if !flags.has(flags::ORPHAN) {
            self.ls.request_user(&self.file, params, is_direct)
        } else if is_direct {
            // An adoption has its own meaning for `EAGAIN`.
            Err(EINVAL)
        } else {
            Ok((self.ls.adopt(&self.file, params)?, false))
        }
    }

    /// A cancel that tells its reason.
    fn deadlock(&self, params: &LockParams<'_>) -> Result<usize> {
        self.ls.deadlock_user(&self.file, params.lkid)?;
        Ok(0)
    }

    /// Drops orphans, here or on another node; or silently all locks of this file.
    fn purge(&self, nodeid: u32, pid: u32) -> Result<usize> {
        let here = nodeid == 0 || nodeid == self.ls.own_node();
        if here && pid == task::pid() {
            while !self.ls.drop_owned(&self.file, true) {
                self.ls.wait_running()?;
                if task::has_signal() {
                    return Err(ERESTARTSYS);
                }
                // A master may be stalled while the lockspace runs.
                time::sleep_ms(PURGE_RETRY_MS);
            }
        } else {
            self.ls.purge((!here).then_some(NodeId(nodeid)), pid)?;
        }
        Ok(0)
    }
}

impl FileOps for LockspaceFile {
    type Device = Arc<Lockspace>;

    const POLLS: bool = true;

    fn open(ls: &Arc<Lockspace>) -> Result<Arc<Self>> {
        let changed = Arc::pin_init(new_poll_condvar!("dlm_file"), GFP_KERNEL)?;
        let file = ls.open_file(changed.clone())?;
        let this = Self {
            ls: ls.clone(),
            file: file.clone(),
            changed,
            compat: Atomic::new(false),
        };
        Ok(Arc::new(this, GFP_KERNEL).inspect_err(|_| ls.file_closed(&file))?)
    }

    fn release(this: Arc<Self>) {
        this.file.close();
        this.ls.file_closed(&this.file);
    }

    fn read(
        this: ArcBorrow<'_, Self>,
        file: &File,
        to: &mut UserSliceWriter,
        len: usize,
    ) -> Result<usize> {
        if len == VERSION_LEN {
            return read_version(to);
        }
        if len == FEATURES_LEN {
            read_version(to)?;
            to.write_slice(&FEATURE_DIRECT.to_ne_bytes())?;
            return Ok(len);
        }
        let layout = this.layout();
        if len < result_len(layout) {
            return Err(EINVAL);
        }
        let next = this.next(file)?;
        // There is room for the fixed part: checked above.
        let encoded = next
            .result
            .encode(layout, next.lvb.as_ref(), len)
            .ok_or(EINVAL)?;
        to.write_slice(encoded.bytes())?;
        Ok(encoded.bytes().len())
    }

    fn write(this: ArcBorrow<'_, Self>, from: UserSliceReader, len: usize) -> Result<usize> {
        let mut buffer = [0; REQUEST_MAX];
        let (request, is_direct) = read_request(from, len, &mut buffer)?;
        match request.layout {
            Layout::Compat => this.compat.store(true, ordering::Relaxed),
            Layout::Native => {}
        }
        if this.ls.is_gone() {
            return Err(ENODEV);
        }
        this.run(&request.command, is_direct)
    }

    fn poll(this: ArcBorrow<'_, Self>, file: &File, table: PollTable<'_>) -> u32 {
        table.register_wait(file, &this.changed);
        if this.ls.is_gone() {
            bindings::POLLIN | bindings::POLLRDNORM | bindings::POLLERR | bindings::POLLHUP
        } else if this.file.results().poll() {
            bindings::POLLIN | bindings::POLLRDNORM
        } else {
            0
        }
    }
}
