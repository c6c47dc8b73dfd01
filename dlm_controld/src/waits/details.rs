// SPDX-License-Identifier: GPL-2.0-only
//! Finds the processes and paths behind waits.
//!
//! Nothing here may enter a cluster file system: even stat(2) would wait for the lock in question.
//! Paths therefore come from the links in `/proc/PID/fd`, and inode numbers from `fdinfo`.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use dlm_controld_core::NodeId;
use dlm_waits::gfs2;
use dlm_waits::gfs2::Glock;
use dlm_waits::gfs2::GlockId;
use dlm_waits::names::Object;
use dlm_waits::report::Details;
use dlm_waits::report::HOLDER_LIMIT;
use dlm_waits::report::WAIT_LIMIT;
use dlm_waits::report::Wanted;

use super::files::Lines;
use super::files::entries;
use super::files::field;
use super::files::share;
use super::files::text;
use super::processes::Processes;

/// Longer paths are shortened at the front, to this many bytes.
const PATH_LIMIT: usize = 256;

/// Most open files of one process that are examined.
const FILE_LIMIT: usize = 4096;

/// Major and minor number.
type Device = (u32, u32);

struct Search<'a> {
    root: &'a Path,
    deadline: Instant,
    found: Details,
}

/// The answer in the second round. `root` contains `proc` and `sys`.
pub(super) fn read(root: &Path, node: NodeId, wanted: &Wanted, deadline: Instant) -> Details {
    let mut search = Search {
        root,
        deadline,
        found: Details::default(),
    };
    for (left, (lockspace, ids)) in wanted.glocks.iter().enumerate().rev() {
        // One share is left for processes and paths.
        search.glocks(lockspace, ids, share(deadline, left + 2));
    }
    let glocks = search.found.glocks.values().flatten();
    let users = glocks.flat_map(|glock| glock.holders.iter().chain(&glock.waiters));
    let own = wanted.threads.iter().filter(|(other, _)| *other == node);
    let threads: BTreeSet<u32> = own.map(|one| one.1).chain(users.map(|one| one.0)).collect();
    let threads = threads
        .into_iter()
        .take_while(|_| Instant::now() < deadline);
    let processes = Processes::new(root);
    for id in threads.filter(|id| *id != 0) {
        search.found.threads.insert(id, processes.describe(id));
        let commands = processes.commands_around(id);
        if !commands.is_empty() {
            search.found.commands.insert(id, commands);
        }
    }
    for (lockspace, objects) in &wanted.objects {
        let mut paths = match search.device(lockspace) {
            Some(device) => search.open_files(device),
            None => search.volumes(),
        };
        let found = objects
            .iter()
            .filter_map(|object| paths.remove_entry(object));
        let found = found.map(|(object, path)| (lockspace.clone(), object, path));
        search.found.paths.extend(found);
    }
    search.found
}

impl Search<'_> {
    /// GFS2 names its directories `CLUSTER:LOCKSPACE`.
    fn gfs2_table(&self, lockspace: &str) -> Option<String> {
        let tables = entries(self.root.join("sys/fs/gfs2"));
        let mut tables = tables.filter_map(|entry| entry.file_name().into_string().ok());
        tables.find(|table| {
            table
                .split_once(':')
                .is_some_and(|(_, name)| name == lockspace)
        })
    }

    /// The device of the file system that uses a lockspace.
    fn device(&self, lockspace: &str) -> Option<Device> {
        if let Some(table) = self.gfs2_table(lockspace) {
            return device(&text(&self.root.join(format!("sys/fs/gfs2/{table}/id")))?);
        }
        let mut all = entries(self.root.join("sys/kernel/debug/ocfs2"));
        let directory = all.find(|entry| entry.file_name() == lockspace)?.path();
        device(field(
            &text(&directory.join("fs_state"))?,
            "    Device => Id:",
        )?)
    }

    fn glocks(&mut self, lockspace: &str, ids: &BTreeSet<GlockId>, deadline: Instant) {
        let Some(table) = self.gfs2_table(lockspace) else {
            return;
        };
        let path = self
            .root
            .join(format!("sys/kernel/debug/gfs2/{table}/glocks"));
        let mut lines = Lines::open(path, deadline);
        let mut glocks = gfs2::glocks(&mut lines, |id| ids.contains(&id));
        self.found.problems.extend(lines.problem());
        if glocks.len() == WAIT_LIMIT || glocks.iter().any(|it| it.waiters.len() == WAIT_LIMIT) {
            let text = format!("file system {table} has too many waits to read all");
            self.found.problems.push(text);
        }
        if let Some(device) = self.device(lockspace) {
            self.name_flock_holders(device, &mut glocks);
        }
        self.found.glocks.insert(lockspace.to_owned(), glocks);
    }

    /// GFS2 does not report who holds a flock, but the VFS does.
    fn name_flock_holders(&self, device: Device, glocks: &mut [Glock]) {
        let flocks = glocks.iter_mut().filter(|one| one.id.kind == gfs2::FLOCK);
        let held = flocks.filter(|one| !one.holders.is_empty());
        let mut held: BTreeMap<_, _> = held.map(|one| (one.id.number, &mut one.holders)).collect();
        if held.is_empty() {
            return;
        }
        let lines = Lines::open(self.root.join("proc/locks"), share(self.deadline, 2));
        for (inode, holder) in lines.filter_map(|line| gfs2::flock_line(&line, device)) {
            if let Some(holders) = held.get_mut(&inode) {
                holders.retain(|(pid, _)| ![0, holder.0].contains(pid));
                holders.push(holder);
                holders.truncate(HOLDER_LIMIT);
            }
        }
    }

    /// The files on a device that the described processes have open.
    fn open_files(&self, on: Device) -> BTreeMap<Object, String> {
        let has_time = || Instant::now() < self.deadline;
        let pids: BTreeSet<u32> = self.found.threads.values().map(|(pid, _)| *pid).collect();
        let mut paths = BTreeMap::new();
        for pid in pids.into_iter().take_while(|_| has_time()) {
            let process = self.root.join(format!("proc/{pid}"));
            let mount = |line: String| {
                let mut words = line.split(' ');
                let id = words.next()?.to_owned();
                (device(words.nth(1)?)? == on).then_some(id)
            };
            let mounts = Lines::open(process.join("mountinfo"), self.deadline);
            let mounts: BTreeSet<String> = mounts.filter_map(mount).collect();
            let file = |fd: std::fs::DirEntry| {
                let path = std::fs::read_link(fd.path())
                    .ok()
                    .filter(|path| path.has_root())?;
                let info = text(&process.join("fdinfo").join(fd.file_name()))?;
                mounts.get(field(&info, "mnt_id:")?)?;
                let inode = field(&info, "ino:")?.parse().ok()?;
                Some((Object::Inode(inode), shorten(&path.to_string_lossy())))
            };
            let fds = entries(process.join("fd")).take(FILE_LIMIT);
            paths.extend(fds.take_while(|_| has_time()).filter_map(file));
        }
        paths
    }

    /// The active logical volumes. Their device-mapper UUID is `LVM-`, then the group's UUID and
    /// the volume's.
    fn volumes(&self) -> BTreeMap<Object, String> {
        let volume = |block: std::fs::DirEntry| {
            let uuid = text(&block.path().join("dm/uuid"))?;
            let uuid = uuid.strip_prefix("LVM-")?.get(32..)?.to_owned();
            let name = text(&block.path().join("dm/name"))?;
            Some((Object::Volume(uuid), format!("/dev/mapper/{name}")))
        };
        let blocks = entries(self.root.join("sys/block"));
        blocks
            .take_while(|_| Instant::now() < self.deadline)
            .filter_map(volume)
            .collect()
    }
}

fn device(text: &str) -> Option<Device> {
    let (major, minor) = text.split_once([':', ','])?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn shorten(path: &str) -> String {
    match path.ceil_char_boundary(path.len().saturating_sub(PATH_LIMIT)) {
        0 => path.to_owned(),
        start => format!("...{}", &path[start..]),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    use dlm_controld_core::waits::Mode;

    use super::*;

    const FILES: &[(&str, &[u8])] = &[
        ("sys/fs/gfs2/alpha:web/id", b"253:16\n"),
        (
            "sys/kernel/debug/gfs2/alpha:web/glocks",
            b"G:  s:EX n:6/2a f:q t:EX\n H: s:EX f:EH e:0 p:0 [(none)] gfs2_flock\n",
        ),
        (
            "sys/kernel/debug/ocfs2/C0/fs_state",
            b"    Device => Id: 8,1  Uuid: C0\n",
        ),
        (
            "sys/block/dm-0/dm/uuid",
            b"LVM-gggggggggggggggggggggggggggggggglv\n",
        ),
        ("sys/block/dm-0/dm/name", b"vg-data\n"),
        (
            "proc/locks",
            b"1: FLOCK  ADVISORY  WRITE 7 fd:10:42 0 EOF\n\
              1: -> FLOCK  ADVISORY  WRITE 8 fd:10:42 0 EOF\n\
              2: FLOCK  ADVISORY  WRITE 9 08:01:42 0 EOF\n",
        ),
        ("proc/7/status", b"Name:\tTgid: 1\xff\nTgid:\t7\n"),
        ("proc/7/comm", b"a\n\xff\n"),
        (
            "proc/7/mountinfo",
            b"30 1 253:16 / /web rw\n31 1 8:1 / /ocfs2 rw\n",
        ),
        ("proc/7/fdinfo/3", b"mnt_id:\t30\nino:\t42\n"),
        ("proc/7/fdinfo/4", b"mnt_id:\t31\nino:\t42\n"),
    ];

    #[test]
    fn holders_and_paths_are_found_on_the_right_device_until_the_deadline() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for (path, bytes) in FILES {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), bytes).unwrap();
        }
        // The links dangle, so following one would fail.
        std::fs::create_dir(root.join("proc/7/fd")).unwrap();
        symlink("/web/a", root.join("proc/7/fd/3")).unwrap();
        symlink(
            format!("/ocfs2/{}b", "é".repeat(200)),
            root.join("proc/7/fd/4"),
        )
        .unwrap();
        let id = GlockId {
            kind: gfs2::FLOCK,
            number: 42,
        };
        let objects = BTreeSet::from([Object::Inode(42), Object::Volume("lv".into())]);
        let wanted = Wanted {
            glocks: [("web".into(), [id].into())].into(),
            objects: ["C0", "lvm_vg", "web"]
                .map(|name| (name.into(), objects.clone()))
                .into(),
            ..Wanted::default()
        };

        let found = read(
            root,
            NodeId(1),
            &wanted,
            Instant::now() + Duration::from_secs(3600),
        );
        assert_eq!(found.glocks["web"][0].holders, [(7, Mode::Ex)]);
        assert_eq!(found.threads, [(7, (7, "a\n\u{fffd}".into()))].into());
        let paths: Vec<&str> = found.paths.iter().map(|(.., path)| path.as_str()).collect();
        let long = format!("...{}b", "é".repeat(127));
        assert_eq!(paths, [&long, "/dev/mapper/vg-data", "/web/a"]);

        let late = read(root, NodeId(1), &wanted, Instant::now());
        assert!(late.problems[0].ends_with("glocks: timed out"), "{late:?}");
    }
}
