//! Messages on standard error.
//!
//! These macros replace those of the standard library throughout the program. A message may quote a
//! name, an event or another system's error, so they escape terminal control characters. Line
//! breaks are kept. They do not panic if standard error is closed.

macro_rules! eprint {
    ($($argument:tt)+) => {
        annals_program::stderr::write(&annals_client::printable::lines(&format!($($argument)+)))
    };
}

macro_rules! eprintln {
    ($($argument:tt)+) => {
        eprint!("{}\n", format_args!($($argument)+))
    };
}
