//! Opening a store.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rocksdb::Cache;
use tokio::sync::watch;

use crate::disk::directory::Directory;
use crate::disk::options::Options;
use crate::error::OpenError;
use crate::memory::list_watch::ListWatches;
use crate::state::State;
use crate::store::clock::Clock;
use crate::store::{Inner, Store};
use crate::writes::apply::Writer;
use crate::writes::resent::Resent;

/// See [`Store::open`].
pub(crate) fn open(data: &Path, options: Options) -> Result<Store, OpenError> {
    let directory = Directory::new(data)?;
    let cache = Cache::new_lru_cache(options.block_cache_bytes);
    let watches = Arc::new(ListWatches::default());
    let (number, state) = match directory.current()? {
        Some(number) => (
            number,
            open_current(&directory, number, &options, &cache, &watches)?,
        ),
        None => (FIRST, open_first(&directory, &options, &cache, &watches)?),
    };
    // Only now: the current state is open, so that no other process has it open.
    for other in directory
        .states()?
        .into_iter()
        .filter(|other| *other != number)
    {
        directory.remove(other)?;
    }
    directory.remove_unfinished_copies()?;
    let unreadable = |source| OpenError::Unreadable {
        directory: directory.state(number),
        source,
    };
    let remembered = state.read_remembered().map_err(unreadable)?;
    let resent = Resent::load(&state.database).map_err(unreadable)?;
    let resent = watch::Sender::new(resent);
    let (tail, _) = watch::channel(state.tail());
    let registers = watch::Sender::new(state.totals().registers);
    let projections = watch::Sender::new(state.totals().projections);
    let clock = Clock::new();
    clock.note(state.totals().newest_time, &state.totals().registers);
    Ok(Store {
        inner: Arc::new(Inner {
            directory,
            options,
            cache,
            state: ArcSwap::from_pointee(state),
            writer: Mutex::new(Writer::new(remembered, resent.subscribe())),
            tail,
            registers,
            projections,
            resent,
            compacting: Mutex::new(()),
            archive: OnceLock::new(),
            watches,
            clock,
        }),
    })
}

/// The number of the state that a new store starts with.
pub(crate) const FIRST: u64 = 1;

fn open_current(
    directory: &Directory,
    number: u64,
    options: &Options,
    cache: &Cache,
    watches: &Arc<ListWatches>,
) -> Result<State, OpenError> {
    let path = directory.state(number);
    // RocksDB would make an empty one in its place.
    if !path.is_dir() {
        return Err(OpenError::Missing { directory: path });
    }
    State::open(path, options, cache, watches)
}

/// Opens the first state of a directory without a pointer file. Either the store is new, or its
/// creation was interrupted before anything was applied. A state with data but no pointer is an
/// error, because the current state cannot be determined.
fn open_first(
    directory: &Directory,
    options: &Options,
    cache: &Cache,
    watches: &Arc<ListWatches>,
) -> Result<State, OpenError> {
    let pointer_lost = || OpenError::Pointer {
        path: directory.pointer(),
    };
    match directory.states()?.as_slice() {
        [] | [FIRST] => {}
        _ => return Err(pointer_lost()),
    }
    let state = State::open(directory.state(FIRST), options, cache, watches)?;
    if state.mark().is_some() {
        return Err(pointer_lost());
    }
    directory.point_to(FIRST)?;
    Ok(state)
}
