//! Loads the object's programs into the kernel.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZero;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Mutex;
use std::thread;

use aya::Ebpf;
use aya::maps::{Array, Map, MapData, PerCpuArray};
use aya::programs::{Program, ProgramError, TestRun, TestRunOptions};
use fairlead_dataplane_common::hold::{HeldPacket, RELEASE_PROGRAM};
use fairlead_dataplane_common::{Tail, maps};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::local::source_ports::SourcePorts;

use super::error::{Error, files, of};
use super::open_maps::{self, open_object};
use super::pins::replace_pin;
use super::source_ports::local_ports;
use super::succession::names;
use super::tails;
use crate::maps::{EventMaps, HistoryMaps, Tables, held};

/// All programs, ordered by verification time, slowest first.
const PROGRAMS: [&str; 22] = [
    "tc_from_pod",
    "tc_uplink_in",
    "xdp_ingress",
    Tail::Balance.program(),
    Tail::Nat.program(),
    "tc_uplink_out",
    "tc_to_pod",
    Tail::Admit.program(),
    Tail::Refuse.program(),
    "tc_side_in",
    "tc_side_out",
    "tc_decrypted",
    "sock_connect4",
    "sock_connect6",
    "sock_sendmsg4",
    "sock_sendmsg6",
    "sock_recvmsg4",
    "sock_recvmsg6",
    "sock_getpeername4",
    "sock_getpeername6",
    "tc_from_queue",
    RELEASE_PROGRAM,
];

/// The maximum number of loader threads. More would not help: the slowest program sets the time.
const LOADERS_MAX: usize = 4;

/// The programs, in the kernel or yet to be loaded.
#[derive(Debug)]
pub struct Programs {
    pub(super) ebpf: Ebpf,
}

impl Programs {
    /// Loads the programs of `object` against the maps pinned in `pins`, creating any missing maps.
    /// Without `pins`, uses new maps that are freed with their handles. These maps never grow, so
    /// new ones get [`Capacities::LARGE`].
    pub fn load(object: &[u8], pins: Option<&Path>) -> Result<(Self, Tables), Error> {
        let (mut programs, tables) = Self::open(object, pins)?;
        programs.load_all()?;
        Ok((programs, tables))
    }

    /// Like [`Self::load`], but loads each program on [first use](Self::get_mut).
    pub fn open(object: &[u8], pins: Option<&Path>) -> Result<(Self, Tables), Error> {
        Self::of(open_object(object, pins, Capacities::LARGE)?)
    }

    /// Takes the maps out of an opened object.
    pub fn of(mut ebpf: Ebpf) -> Result<(Self, Tables), Error> {
        let mut tables = Tables::take(&mut ebpf)?;
        // Masquerading needs its ports before the first packet arrives.
        tables.set_source_ports(&SourcePorts::beside(&local_ports()?))?;
        Ok((Self { ebpf }, tables))
    }

    /// Loads the programs in parallel, since the verifier runs on the calling thread.
    pub(super) fn load_all(&mut self) -> Result<(), Error> {
        let mut found: BTreeMap<&str, &mut Program> = self.ebpf.programs_mut().collect();
        let find = |name| {
            let program = found.remove(name).ok_or(Error::Absent { name })?;
            Ok((name, program))
        };
        let programs: Vec<_> = PROGRAMS
            .into_iter()
            .map(find)
            .collect::<Result<_, Error>>()?;
        let waiting = Mutex::new(programs.into_iter());
        let next = || waiting.lock().expect("nobody panics with it").next();
        let load_waiting = || -> Result<(), Error> {
            while let Some((name, program)) = next() {
                load(name, program)?;
            }
            Ok(())
        };
        let loaders = thread::available_parallelism().map_or(1, NonZero::get);
        thread::scope(|scope| {
            let start = |_| scope.spawn(load_waiting);
            let loaders: Vec<_> = (0..loaders.min(LOADERS_MAX)).map(start).collect();
            loaders
                .into_iter()
                .try_for_each(|loader| loader.join().expect("loading does not panic"))
        })?;
        tails::fill(&mut self.ebpf)
    }

    /// Takes the flow event maps; a second call fails. They belong to this instance alone, so
    /// opening the pinned maps elsewhere gives no events.
    pub(crate) fn take_observing(&mut self) -> Result<EventMaps, Error> {
        let name = maps::FLOW_EVENTS;
        let Some(Map::RingBuf(events)) = self.ebpf.take_map(name) else {
            return Err(Error::Absent { name });
        };
        Ok(EventMaps {
            observing: open_maps::open(&mut self.ebpf, maps::OBSERVING, 1)?,
            events,
        })
    }

    /// Opens second handles to the maps for flow history.
    pub fn history(&self) -> Result<HistoryMaps, Error> {
        let descriptor = |name: &'static str| {
            let data = self.ebpf.map(name).and_then(open_maps::data_of);
            let copy = data
                .ok_or(Error::Absent { name })?
                .fd()
                .as_fd()
                .try_clone_to_owned();
            copy.map_err(files("duplicate the descriptor of", Path::new(name)))
        };
        let data = |name: &'static str| -> Result<MapData, Error> {
            MapData::from_fd(descriptor(name)?).map_err(of(name))
        };
        let (cells, notes) = (maps::HISTORY, maps::HISTORY_NOTES);
        Ok(HistoryMaps {
            cells: PerCpuArray::try_from(Map::PerCpuArray(data(cells)?)).map_err(of(cells))?,
            batches: descriptor(cells)?,
            notes: Array::try_from(Map::Array(data(notes)?)).map_err(of(notes))?,
        })
    }

    /// Returns the named program, loading it if necessary.
    pub fn get_mut(&mut self, name: &'static str) -> Result<&mut Program, Error> {
        load_program(&mut self.ebpf, name)
    }

    /// Hands a held packet back to the hook where it came in, or drops it as expired for the service in a slot.
    pub fn release(&mut self, packet: &HeldPacket, expired_for: Option<u32>) -> Result<(), Error> {
        let name = RELEASE_PROGRAM;
        let Program::SchedClassifier(program) = self.get_mut(name)? else {
            return Err(Error::Absent { name });
        };
        let (frame, context) = (held::frame(packet), held::context(packet, expired_for));
        let options = TestRunOptions {
            data_in: Some(frame.as_slice()),
            ctx_in: Some(context.as_slice()),
            ..TestRunOptions::default()
        };
        let ran = program.test_run(options).map(drop);
        ran.map_err(|source| Error::Program {
            name,
            source: Box::new(source),
        })
    }

    pub(super) fn fd(&self, name: &'static str) -> Result<BorrowedFd<'_>, Error> {
        let program = self.ebpf.program(name).ok_or(Error::Absent { name })?;
        let fd = program.fd().map_err(|source| Error::Program {
            name,
            source: Box::new(source),
        })?;
        Ok(fd.as_fd())
    }

    /// Pins the programs in `directory`, in place of their predecessors, for tools to find. They
    /// must be at all their hooks, because this also lets go of the predecessors' tails.
    pub(super) fn pin(&self, directory: &Path) -> Result<(), Error> {
        for name in PROGRAMS {
            replace_pin(self.fd(name)?, directory, name)?;
        }
        tails::unpin_earlier(&self.ebpf, directory)
    }
}

/// Pins the programs and arrays of tails of the directory `from` in `to` as well, unless `to` has its own.
///
/// Links that move to another version's folder run their old programs until these are replaced. If the agent exits
/// before that, the next one needs the old programs for its pods.
pub(super) fn share_pins(from: &Path, to: &Path) -> Result<(), Error> {
    for name in names(from)? {
        let path = to.join(&name);
        let is_needed = PROGRAMS.contains(&name.as_str()) || name.starts_with(Tail::MAP);
        if is_needed && !path.exists() {
            fs::hard_link(from.join(&name), &path).map_err(files("pin", &path))?;
        }
    }
    Ok(())
}

/// Returns the named program of `ebpf`. Loads it if necessary, with the tails that it calls.
pub(crate) fn load_program<'a>(
    ebpf: &'a mut Ebpf,
    name: &'static str,
) -> Result<&'a mut Program, Error> {
    let is_loaded = ebpf.program(name).is_some_and(|found| found.fd().is_ok());
    if !is_loaded && Tail::CALLERS.contains(&name) {
        for tail in Tail::ALL {
            load_program(ebpf, tail.program())?;
        }
        tails::fill(ebpf)?;
    }
    let program = ebpf.program_mut(name).ok_or(Error::Absent { name })?;
    if !is_loaded {
        load(name, program)?;
    }
    Ok(program)
}

fn load(name: &'static str, program: &mut Program) -> Result<(), Error> {
    let loaded = match program {
        Program::Xdp(program) => program.load(),
        Program::SchedClassifier(program) => program.load(),
        Program::CgroupSockAddr(program) => program.load(),
        other => Err(ProgramError::UnexpectedProgramType).inspect_err(|_| {
            tracing::error!(?other, "the object holds a program of no kind of ours");
        }),
    };
    loaded.map_err(|source| Error::Program {
        name,
        source: Box::new(source),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object;

    #[test]
    fn build_counts_each_programs_maps_as_the_kernel_does() {
        if testbed::skip_without_programs(object::embedded().is_ok()) {
            return;
        }
        let object = object::embedded().unwrap();
        let (programs, _tables) = Programs::load(object, None).unwrap();
        let count = |(name, program): (&str, &Program)| {
            let maps = program.info().unwrap().map_ids().unwrap().unwrap();
            (name.to_owned(), maps.len())
        };
        let by_kernel: BTreeMap<_, _> = programs.ebpf.programs().map(count).collect();
        assert_eq!(by_kernel, fairlead_ebpf_build::count_maps(object).unwrap());
    }
}
