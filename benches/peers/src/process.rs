//! Server processes: started in a group of their own, killed when dropped.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// One server. Dropping it ends it and everything it started.
pub(crate) struct Process {
    command: Command,
    child: Child,
    log: PathBuf,
    farewell: Farewell,
}

/// The way to end a server whose data is not needed any more.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Farewell {
    /// Kill the whole group at once.
    Kill,
    /// Ask the parent to end its children, which have left its group (PostgreSQL).
    AskParent,
    /// SIGTERM first. An instrumented program writes its profile only when it exits.
    Terminate,
}

impl Process {
    /// Starts `command`. Its output goes to `log`.
    pub(crate) fn start(
        mut command: Command,
        log: &Path,
        farewell: Farewell,
    ) -> anyhow::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0);
        let child = command
            .spawn()
            .with_context(|| format!("cannot start {:?}", command.get_program()))?;
        Ok(Self {
            command,
            child,
            log: log.to_owned(),
            farewell,
        })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills it and waits for its end.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal to the server itself, not to its group.
    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Starts it again with the same arguments, on the same data.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.child = self
            .command
            .spawn()
            .with_context(|| format!("cannot start {:?}", self.command.get_program()))?;
        Ok(())
    }

    /// Returns an error with the server's output if it has ended.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        if let Some(status) = self.child.try_wait()? {
            bail!(
                "{:?} ended with {status}:\n{}",
                self.command.get_program(),
                self.last_words()
            );
        }
        Ok(())
    }

    /// Returns the end of its log.
    pub(crate) fn last_words(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    fn end(&mut self) {
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) else {
            return;
        };
        let signal = match self.farewell {
            Farewell::Kill => None,
            Farewell::Terminate => Some(Signal::TERM),
            Farewell::AskParent => Some(Signal::QUIT),
        };
        if let Some(signal) = signal {
            let _ = kill_process(pid, signal);
            let begin = Instant::now();
            while begin.elapsed() < Duration::from_secs(10) {
                if matches!(self.child.try_wait(), Ok(Some(_))) {
                    return;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        let _ = kill_process_group(pid, Signal::KILL);
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs a command to its end. Returns its output, or an error that contains it.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let done = command
        .output()
        .with_context(|| format!("cannot run {:?}", command.get_program()))?;
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
    if !done.status.success() {
        bail!(
            "{:?} ended with {}: {said}",
            command.get_program(),
            done.status
        );
    }
    Ok(said)
}
