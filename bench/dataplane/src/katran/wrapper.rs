//! Runs a loaded XDP program on the packets of many flows, by a tail call from `wrapper.c`.

use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use aya::Ebpf;
use aya::maps::{Array, Map, ProgramArray};
use aya::programs::{ProgramFd, TestRun, TestRunOptions, Xdp};

/// The order in which packets visit the source ports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    OneFlow,
    /// The order in which the flows began.
    AsBegun,
    Shuffled,
}

/// What a run did.
pub(super) struct Outcome {
    pub(super) ns_per_packet: u32,
    /// The verdict on the last packet.
    pub(super) action: u32,
    /// The last packet's frame.
    pub(super) frame: Vec<u8>,
    /// The bytes that were added to all other frames together.
    pub(super) added: u64,
}

/// One copy of the wrapper, around one program.
pub(super) struct Wrapper {
    ebpf: Ebpf,
    name: &'static str,
}

impl Wrapper {
    /// Compiles the wrapper, with the compiler that Katran needs anyway.
    pub(super) fn compile() -> Result<Vec<u8>> {
        const HINT: &str = "`apt install clang libbpf-dev` installs what the wrapper needs";
        let folder = tempfile::tempdir().context("make a folder")?;
        let source = folder.path().join("wrapper.c");
        fs::write(&source, include_str!("wrapper.c")).context("write the wrapper's source")?;
        let status = Command::new("clang")
            .args(["-target", "bpf", "-O2", "-g", "-c", "wrapper.c"])
            .arg(format!("-I/usr/include/{}-linux-gnu", env::consts::ARCH))
            .current_dir(folder.path())
            .status()
            .with_context(|| format!("run clang ({HINT})"))?;
        ensure!(status.success(), "clang failed ({HINT})");
        fs::read(source.with_extension("o")).context("read the wrapper's object")
    }

    /// Wraps `program`. `has_frags` must say how that was loaded.
    pub(super) fn around(object: &[u8], program: &ProgramFd, has_frags: bool) -> Result<Self> {
        let mut ebpf = Ebpf::load(object).context("open the wrapper")?;
        let name = if has_frags {
            "wrap_frags"
        } else {
            "wrap_linear"
        };
        load(&mut ebpf, name)?;
        let mut balancer = ProgramArray::try_from(map(&mut ebpf, "balancer")?)?;
        balancer.set(0, program, 0).context("set the tail call")?;
        Ok(Self { ebpf, name })
    }

    /// Wraps a program that does nothing.
    pub(super) fn floor(object: &[u8]) -> Result<Self> {
        let mut ebpf = Ebpf::load(object).context("open the wrapper")?;
        Self::around(object, &load(&mut ebpf, "nothing")?, false)
    }

    /// Runs so many packets that differ from `frame` only in their source ports.
    pub(super) fn run(&mut self, frame: &[u8], order: Order, packets: u32) -> Result<Outcome> {
        let (multiplier, increment) = match order {
            Order::OneFlow => (1, 0),
            Order::AsBegun => (1, 1),
            // This generator visits every port (Hull and Dobell, 1962), and no prefetcher foresees it.
            Order::Shuffled => (25_173, 13_849),
        };
        let word = |at: usize| u64::from_ne_bytes(std::array::from_fn(|byte| frame[at + byte]));
        let length = frame.len() as u64;
        let run = [word(0), word(6), length, multiplier, increment, 0];
        Array::<_, [u64; 6]>::try_from(map(&mut self.ebpf, "runs")?)?.set(0, &run, 0)?;

        let mut out = vec![0; frame.len() + 256];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            repeat: packets,
            ..TestRunOptions::default()
        };
        let result = program(&mut self.ebpf, self.name)?.test_run(options);
        let result = result.context("run the program")?;
        out.truncate(result.data_size_out as usize);
        let runs = Array::<_, [u64; 6]>::try_from(map(&mut self.ebpf, "runs")?)?;
        let [.., added] = runs.get(&0, 0)?;
        Ok(Outcome {
            ns_per_packet: result.duration.subsec_nanos(),
            action: result.return_value,
            frame: out,
            added,
        })
    }
}

/// Loads an XDP program of `ebpf`.
pub(super) fn load(ebpf: &mut Ebpf, name: &str) -> Result<ProgramFd> {
    let program = program(ebpf, name)?;
    program.load().with_context(|| format!("load {name}"))?;
    Ok(program.fd()?.try_clone()?)
}

pub(super) fn map<'a>(ebpf: &'a mut Ebpf, name: &str) -> Result<&'a mut Map> {
    let map = ebpf.map_mut(name);
    map.with_context(|| format!("the object has no map {name}"))
}

fn program<'a>(ebpf: &'a mut Ebpf, name: &str) -> Result<&'a mut Xdp> {
    let program = ebpf.program_mut(name);
    let program = program.with_context(|| format!("the object has no program {name}"))?;
    Ok(program.try_into()?)
}
