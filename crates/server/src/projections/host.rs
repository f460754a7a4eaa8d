//! The engine process, from the server's side.
//!
//! Scripts run in a process of their own ([`annals_projector::process`]), which is started when it is
//! first needed. It stops scripts that take too long by itself. What it cannot stop is killed from here,
//! by the CPU time that it has used, so that a busy machine is no reason. A call that was cut off had no
//! effect: nothing of it was proposed.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use annals_core::seeded::{self, Bug};
use annals_projector::frames::{self, FrameError};
use annals_projector::messages::{Answer, Call, Reply, Request, States};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;

use super::states::StateSource;
use crate::status::Failure;

/// CPU time after which a call is cut off. The engine ends a batch after some milliseconds, and each
/// call of a script after 250.
const CPU_MAX: Duration = Duration::from_secs(2);

/// The most that one read of a pipe returns.
const PIPE_BYTES: usize = 64 * 1024;

/// The interval at which the CPU time of a call is looked at.
const TICK: Duration = Duration::from_millis(100);

/// Ticks of the CPU time that Linux tells in `/proc` (`USER_HZ`, which is the same everywhere).
const TICKS_PER_SECOND: u64 = 100;

/// This program, also after the file from which it was started was replaced. It has the engine as a
/// second mode.
const PROGRAM: &str = "/proc/self/exe";

/// An engine process. Calls take turns. The process is killed when this is dropped.
#[derive(Default)]
pub(super) struct EngineHost(Mutex<Option<EngineProcess>>);

struct EngineProcess {
    child: Child,
    input: ChildStdin,
    output: ChildStdout,
    received: BytesMut,
}

/// A call that was not answered. The process is gone, and with it all that was defined in it.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostError {
    /// It used too much CPU time.
    #[error("the script took too long and could not be interrupted")]
    TooLong,
    /// The process could not be started. No event is to blame for that.
    #[error("the engine process cannot be started")]
    NotStarted(#[source] io::Error),
    /// The process ended.
    #[error("the engine process has ended")]
    Ended(#[from] io::Error),
    /// It sent something that is no answer.
    #[error("the engine process cannot be understood")]
    Confused(#[from] FrameError),
    /// States that it asked for could not be read.
    #[error("states could not be read: {0}")]
    States(Failure),
}

impl EngineHost {
    /// Makes a call that is answered. `states` has those that the engine lacks.
    ///
    /// # Errors
    /// [`HostError`].
    pub(super) async fn call(&self, call: Call, states: StateSource<'_>) -> Result<Reply, HostError> {
        let mut held = self.0.lock().await;
        // Taken out, so that a call that is dropped half-way leaves no process that waits for the rest.
        let mut process = match held.take() {
            Some(process) => process,
            None => EngineProcess::start().map_err(HostError::NotStarted)?,
        };
        process.send(call).await?;
        let id = process.child.id();
        loop {
            let reply = tokio::select! {
                reply = process.receive() => reply?,
                () = used_up(id) => return Err(HostError::TooLong),
            };
            match reply {
                Reply::Lacks(lacks) => {
                    let states = states.load(lacks.partitions).await.map_err(HostError::States)?;
                    process.send(Call::States(States { states })).await?;
                }
                reply => {
                    *held = Some(process);
                    return Ok(reply);
                }
            }
        }
    }

    /// Makes a call that is not answered. Without a process there is nothing to tell.
    pub(super) async fn tell(&self, call: Call) {
        let mut held = self.0.lock().await;
        if let Some(mut process) = held.take()
            && process.send(call).await.is_ok()
        {
            *held = Some(process);
        }
    }
}

impl EngineProcess {
    fn start() -> io::Result<EngineProcess> {
        let mut child = Command::new(PROGRAM)
            .arg("projector")
            .env_clear()
            .env("TZ", "UTC")
            .envs(seeded::is(Bug::S46).then_some(("SEEDED_BUG", "S46")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let piped = "both are piped";
        Ok(EngineProcess { child, input: input.expect(piped), output: output.expect(piped), received: BytesMut::new() })
    }

    async fn send(&mut self, call: Call) -> Result<(), HostError> {
        let mut frame = BytesMut::new();
        frames::encode(&Request { call: Some(call) }, &mut frame)?;
        self.input.write_all(&frame).await?;
        Ok(())
    }

    async fn receive(&mut self) -> Result<Reply, HostError> {
        loop {
            if let Some(Answer { reply }) = frames::decode(&mut self.received)? {
                return reply.ok_or_else(|| HostError::Ended(io::ErrorKind::InvalidData.into()));
            }
            self.received.reserve(PIPE_BYTES);
            if self.output.read_buf(&mut self.received).await? == 0 {
                return Err(HostError::Ended(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }
}

/// Returns when a process has used [`CPU_MAX`] more.
async fn used_up(process: Option<u32>) {
    // Most calls are answered before the first look.
    let mut began = None;
    loop {
        tokio::time::sleep(TICK).await;
        let used = process.and_then(cpu_time_of);
        if used.is_some_and(|used| used > *began.get_or_insert(used) + CPU_MAX) {
            return;
        }
    }
}

/// Returns the CPU time that a process has used (proc(5), fields 14 and 15 of `stat`).
fn cpu_time_of(process: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The second field is the program's name in brackets, which may hold anything.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    let used = ticks()? + ticks()?;
    Some(Duration::from_millis(used * 1_000 / TICKS_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_a_process_is_known() {
        let before = cpu_time_of(std::process::id()).expect("this process");
        let mut sum = 0u64;
        while cpu_time_of(std::process::id()).expect("this process") < before + Duration::from_millis(20) {
            sum = (0..100_000).fold(sum, |sum, number| std::hint::black_box(sum ^ number));
        }
        assert!(cpu_time_of(u32::MAX).is_none());
    }
}
