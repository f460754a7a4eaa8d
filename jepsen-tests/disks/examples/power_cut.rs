//! Cuts the power of a node: `power_cut DIRECTORY [ext4|xfs [SEED [APPENDS
//! [MOMENTS [IMAGES]]]]]`. With `LYING=1` in the environment its disk lies
//! about syncs, and the run must find losses.
//!
//! `SEEDED_BUG` is passed on to the node. `JEPSEN_ANNALS_BINARY` must then name a build from
//! `jepsen-tests/seeded-bugs`.

use std::path::PathBuf;
use std::process::Command;

use annals_disks::power_cut::{self, Plan};
use annals_disks::power_loss::Filesystem;
use annals_disks::{io_error, node};
use anyhow::{Context as _, Result, ensure};

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = PathBuf::from(arguments.next().context("which directory?")?);
    let filesystem = match arguments.next().as_deref() {
        Some("xfs") => Filesystem::Xfs,
        Some(_) | None => Filesystem::Ext4,
    };
    let mut number = |default: u64| arguments.next().map_or(Ok(default), |text| text.parse());
    let seed = number(1)?;
    let appends = number(200)?;
    let moments = number(10)?;
    let images = number(4)?;
    std::fs::create_dir_all(&directory)?;
    let lying = std::env::var_os("LYING").is_some();
    let wrapper = if lying {
        io_error::lying_sync(&directory.join("trace"))
    } else {
        Vec::new()
    };
    let small = [
        ("memory_bytes", "36700160"), // the minimum: a memtable of 64 KiB
        ("log_keep_entries", "20"),
        ("log_keep_bytes", "65536"),
    ];
    let binary = node::binary()?;
    let mut env = Vec::new();
    if let Ok(bug) = std::env::var("SEEDED_BUG") {
        // A normal build would ignore the variable.
        let version = Command::new(&binary).arg("--version").output()?.stdout;
        ensure!(
            String::from_utf8_lossy(&version).contains("+seeded-bugs"),
            "{} has no seeded bugs: build one with `jepsen-tests/seeded-bugs/patches build`",
            binary.display()
        );
        env.push(("SEEDED_BUG".to_owned(), bug));
    }
    let plan = Plan {
        binary,
        filesystem,
        appends,
        event_bytes: 2_000,
        at_once: 8,
        pauses: 3,
        moments,
        images,
        seed,
        settings: small
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec(),
        env,
        wrapper,
    };
    let report = power_cut::run(&plan, &directory)?;
    println!("{}", serde_json::to_string_pretty(&report)?);
    let bad =
        report.failures.len() + report.rejected.len() + usize::from(report.acked_without_power);
    ensure!((bad == 0) != lying, "{bad} images are not as they must be");
    Ok(())
}
