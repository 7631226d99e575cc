//! A command in a container, run for a client by a step of its own.

use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::process::Child;

use super::exec::TIMED_OUT;
use super::protocol::{EXEC_OUTPUT_BYTES_MAX, Executed};

/// The capacity of the largest pipe (pipe(7)). To read more at once would let a fast writer hold up the shim.
pub(super) const PIPE_BYTES_MAX: usize = 1 << 20;

/// A command that runs in a container for a client.
pub(super) struct Execution {
    pub(super) client: u64,
    pub(super) step: Child,
    pub(super) ended: OwnedFd,
    /// `None` once it has ended.
    pub(super) pipe: Option<fs::File>,
    pub(super) output: Vec<u8>,
}

impl Execution {
    /// Returns how many bytes it has read.
    pub(super) fn read(&mut self) -> usize {
        let (mut chunk, mut total) = ([0; 4096], 0);
        for _ in 0..PIPE_BYTES_MAX / chunk.len() {
            let Some(Ok(count)) = self.pipe.as_mut().map(|pipe| pipe.read(&mut chunk)) else {
                break;
            };
            if count == 0 {
                self.pipe = None;
            }
            let space = EXEC_OUTPUT_BYTES_MAX.saturating_sub(self.output.len());
            self.output.extend_from_slice(&chunk[..count.min(space)]);
            total += count;
        }
        total
    }

    pub(super) fn finish(&mut self) -> Executed {
        self.read();
        let code = self
            .step
            .wait()
            .ok()
            .and_then(|status| status.code())
            .unwrap_or(255);
        Executed {
            code,
            timed_out: code == TIMED_OUT,
            output: String::from_utf8_lossy(&self.output).into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn command_finishes_although_its_output_never_ends() {
        let step = Command::new("true").spawn().unwrap();
        let mut execution = Execution {
            client: 1,
            ended: crate::sys::pidfd_open(step.id() as i32).unwrap(),
            step,
            pipe: Some(fs::File::open("/dev/zero").unwrap()),
            output: Vec::new(),
        };
        let executed = execution.finish();
        assert_eq!(
            (executed.code, executed.output.len()),
            (0, EXEC_OUTPUT_BYTES_MAX)
        );
    }
}
