//! The node under attack, and a well-behaved client (the canary) that checks its health.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use annals_client::{Client, Cursor, Direction, Expected, NewEvent, ReadOptions, Source};
use tempfile::TempDir;

use crate::support::{Running, dev_command, free_ports, wait_ready};

/// Time limit for 99 of 100 requests of the proper client.
const CANARY_P99_MAX: Duration = Duration::from_secs(1);

/// Memory that may stay allocated after an attack.
const KIB_MAX: u64 = 64 * 1024;

/// Time limit until memory is freed.
const GIVEN_BACK: Duration = Duration::from_secs(30);

/// An attacked node with its canary.
pub(crate) struct Victim {
    process: Running,
    pub(crate) port: u16,
    data: TempDir,
    log: Arc<Mutex<String>>,
    reading: Option<JoinHandle<()>>,
    canary: Canary,
    /// Resident memory before the first attack.
    kib: u64,
}

impl Victim {
    /// Starts a node with these additional options, and waits until it is warm.
    pub(crate) fn start(options: &[&str]) -> Victim {
        let port = free_ports(1);
        let data = tempfile::tempdir().expect("a directory");
        let mut command = dev_command(port, 1);
        command.arg("--data").arg(data.path());
        // Caches that fill over time would look like memory that is not freed.
        // With 86 MiB, none has more than 8 MiB.
        command.args(["--set", "memory_bytes=90177536"]);
        command
            .args(options)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary runs");
        let log = Arc::new(Mutex::new(String::new()));
        let written = log.clone();
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        let reading = std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let mut log = written.lock().expect("nobody panics");
                log.push_str(&line);
                log.push('\n');
            }
        });
        let process = Running::new(child, port).kill_on_drop();
        wait_ready(port);
        let canary = Canary::start(port);
        let mut victim = Victim {
            process,
            port,
            data,
            log,
            reading: Some(reading),
            canary,
            kib: 0,
        };
        victim.canary.wait_for(200);
        victim.canary.take();
        victim.kib = victim.resident();
        victim
    }

    /// Asserts that the node is well after this attack.
    pub(crate) fn survives(&mut self, after: &str) -> String {
        assert!(
            matches!(self.process.child.try_wait(), Ok(None)),
            "after {after} it is gone: {}",
            self.log()
        );
        self.canary.wait_for(50);
        let Heard { mut took, failed } = self.canary.take();
        took.sort_unstable();
        let p99 = took[(took.len() * 99 / 100).min(took.len() - 1)];
        assert!(
            failed.is_empty(),
            "after {after} the canary failed: {failed:?}"
        );
        assert!(
            p99 < CANARY_P99_MAX,
            "during {after} the canary's p99 was {p99:?} of {}",
            took.len()
        );
        let deadline = Instant::now() + GIVEN_BACK;
        while self.resident() > self.kib + KIB_MAX {
            let now = self.resident();
            let before = self.kib;
            assert!(
                Instant::now() < deadline,
                "after {after} memory is {now} KiB, was {before} KiB"
            );
            std::thread::sleep(Duration::from_millis(100));
        }
        let log = self.log();
        assert!(!log.contains("panic"), "after {after}: {log}");
        format!(
            "p99 {} ms of {}, {} MiB",
            p99.as_millis(),
            took.len(),
            self.resident() / 1024
        )
    }

    /// Takes the present memory as the new reference, because the node was not attacked so far.
    pub(crate) fn settle(&mut self) {
        self.kib = self.resident();
    }

    /// Returns the resident memory in KiB.
    pub(crate) fn resident(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.child.id()))
            .expect("it runs");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .expect("a line of that name");
        line.trim()
            .trim_end_matches(" kB")
            .parse()
            .expect("a number")
    }

    /// Returns its log so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().expect("nobody panics").clone()
    }

    /// Stops it in order and verifies its files. Returns its log.
    pub(crate) fn finish(mut self) -> String {
        self.canary.stop();
        crate::support::signal(self.process.child.id(), "TERM");
        let status = crate::support::eventually("it ends", || {
            self.process.child.try_wait().expect("our child")
        });
        self.reading
            .take()
            .expect("once")
            .join()
            .expect("nobody panics");
        let log = self.log();
        assert!(status.success(), "{status}: {log}");
        assert!(!log.contains("panic"), "{log}");
        let data = self.data.path().to_str().expect("text").to_owned();
        crate::support::run(&["node", "verify", "--data", &data]).exits(0);
        log
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        self.canary.stop();
        if std::thread::panicking() {
            let log = self.log.lock().map(|log| log.clone()).unwrap_or_default();
            let last: Vec<&str> = log.lines().rev().take(20).collect();
            eprintln!("the last lines of its log, backwards: {last:#?}");
        }
    }
}

/// Results of the canary.
#[derive(Default)]
struct Heard {
    took: Vec<Duration>,
    failed: Vec<String>,
}

impl Heard {
    fn note(&mut self, took: Duration, result: Result<(), String>) {
        self.took.push(took);
        self.failed.extend(result.err());
    }
}

/// A client that appends an event and reads it, again and again.
struct Canary {
    heard: Arc<Mutex<Heard>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Canary {
    fn start(port: u16) -> Canary {
        let heard: Arc<Mutex<Heard>> = Arc::default();
        let stop: Arc<AtomicBool> = Arc::default();
        let told = heard.clone();
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime");
            runtime.block_on(async {
                let client =
                    Client::from_connection_string(&crate::support::url(port)).expect("valid");
                while !stopped.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    let result = once(&client).await;
                    told.lock()
                        .expect("nobody panics")
                        .note(begun.elapsed(), result);
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            });
        });
        Canary {
            heard,
            stop,
            thread: Some(thread),
        }
    }

    /// Waits until it has done this many turns since the last call.
    fn wait_for(&self, turns: usize) {
        let deadline = Instant::now() + crate::support::WAIT_TIMEOUT;
        while self.heard.lock().expect("nobody panics").took.len() < turns {
            assert!(Instant::now() < deadline, "the canary is stuck");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn take(&self) -> Heard {
        std::mem::take(&mut *self.heard.lock().expect("nobody panics"))
    }

    fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn once(client: &Client) -> Result<(), String> {
    let event = NewEvent::new("Alive", true, "{}");
    let appended = client
        .append("canary-1", Expected::Any, vec![event.clone()])
        .await;
    let revision = appended
        .map_err(|error| error.to_string())?
        .revision
        .ok_or("no revision")?;
    let source = Source::Stream {
        name: "canary-1".to_owned(),
        from: Cursor::At(revision),
        resolve_links: false,
    };
    let options = ReadOptions {
        source,
        direction: Direction::Forwards,
        count: 1,
    };
    let mut reading = client
        .read(options)
        .await
        .map_err(|error| error.to_string())?;
    match reading.next().await.map_err(|error| error.to_string())? {
        Some(annals_client::Item::Event(read))
            if read.original().is_some_and(|read| read.id == event.id) =>
        {
            Ok(())
        }
        other => Err(format!("read {other:?}")),
    }
}
