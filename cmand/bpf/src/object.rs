// SPDX-License-Identifier: GPL-2.0-only
//! Programs and maps in the kernel: the only file that knows libbpf.
//!
//! They are found by name. Generated skeletons would bring `unsafe` into the workspace.

use std::os::fd::AsFd;

use libbpf_rs::Link;
use libbpf_rs::Map;
use libbpf_rs::MapCore;
use libbpf_rs::MapFlags;
use libbpf_rs::ObjectBuilder;
use libbpf_rs::ProgramInput;
use libbpf_rs::ProgramMut;
use libbpf_rs::RingBufferBuilder;
use libbpf_rs::TC_INGRESS;
use libbpf_rs::TcHookBuilder;

use crate::Error;
use crate::Source;

/// Priority and handle of our tc filter. They are fixed, so a new filter replaces the one that an
/// earlier process has left.
const FILTER: u32 = 5405;

/// Records read in one go: the kernel may write as fast as they are read.
const RECORDS_MAX: usize = 100_000;

/// One source file, loaded. Dropping it takes its programs off their tracepoints.
#[derive(Debug)]
pub(crate) struct Object {
    links: Vec<Link>,
    object: libbpf_rs::Object,
}

fn refused(what: &str, name: &str) -> impl Fn(libbpf_rs::Error) -> Error {
    move |error| Error::Refused {
        what: format!("{what} {name}"),
        reason: format!("{error:#}"),
    }
}

impl Object {
    pub(crate) fn load(source: Source) -> Result<Self, Error> {
        let code: &[u8] = match source {
            Source::Arrivals => include_bytes!(concat!(env!("OUT_DIR"), "/arrivals.o")),
            Source::Locks => include_bytes!(concat!(env!("OUT_DIR"), "/locks.o")),
            Source::Scheduling => include_bytes!(concat!(env!("OUT_DIR"), "/scheduling.o")),
        };
        // The caller reports the error, in one line.
        libbpf_rs::set_print(None);
        // A copy on the heap is aligned as libelf wants it.
        let code = code.to_vec();
        let object = ObjectBuilder::default().open_memory(&code);
        let object = object.and_then(libbpf_rs::OpenObject::load);
        Ok(Self {
            links: Vec::new(),
            object: object.map_err(refused("loading", "BPF programs"))?,
        })
    }

    /// Puts a program on the tracepoint that its section names.
    pub(crate) fn attach(&mut self, name: &str) -> Result<(), Error> {
        let link = self.program(name).attach();
        self.links.push(link.map_err(refused("attaching", name))?);
        Ok(())
    }

    /// Runs a program once, in the calling thread.
    pub(crate) fn run(&mut self, name: &str) -> Result<(), Error> {
        let ran = self.program(name).test_run(ProgramInput::default());
        ran.map(drop).map_err(refused("running", name))
    }

    /// Makes a program a filter of the packets that come in by an interface.
    pub(crate) fn filter(&self, name: &str, interface: u32) -> Result<(), Error> {
        let program = self.object.progs().find(|program| program.name() == name);
        let program = program.expect("the source has this program");
        let mut builder = TcHookBuilder::new(program.as_fd());
        builder.ifindex(interface.cast_signed()).replace(true);
        let mut hook = builder.handle(FILTER).priority(FILTER).hook(TC_INGRESS);
        let attached = hook.create().and_then(|mut hook| hook.attach());
        attached
            .map(drop)
            .map_err(refused("adding the tc filter", name))
    }

    pub(crate) fn get(&self, map: &str, key: &[u8]) -> Option<Vec<u8>> {
        self.map(map).lookup(key, MapFlags::ANY).ok()?
    }

    pub(crate) fn set(&self, map: &str, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let set = self.map(map).update(key, value, MapFlags::ANY);
        set.map_err(refused("writing the map", map))
    }

    /// Hands over the records that are in a ring buffer, without waiting.
    pub(crate) fn drain(&self, name: &str, mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        let (map, failed) = (self.map(name), refused("reading the map", name));
        let mut builder = RingBufferBuilder::new();
        let each = |record: &[u8]| {
            take(record);
            0
        };
        builder.add(&map, each).map_err(&failed)?;
        // Only the callback could make this fail.
        builder.build().map_err(&failed)?.consume_raw_n(RECORDS_MAX);
        Ok(())
    }

    fn program(&mut self, name: &str) -> ProgramMut<'_> {
        let found = self
            .object
            .progs_mut()
            .find(|program| program.name() == name);
        found.expect("the source has this program")
    }

    fn map(&self, name: &str) -> Map<'_> {
        let found = self.object.maps().find(|map| map.name() == name);
        found.expect("the source has this map")
    }
}
