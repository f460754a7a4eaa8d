//! Messages on standard error.
//!
//! These macros replace those of the standard library in the whole program. A message may quote a name, an event or
//! the error of another system, so they escape the characters on which a terminal would act. Line breaks are kept.

macro_rules! eprint {
    ($($argument:tt)+) => {
        std::eprint!("{}", annals_client::printable::lines(&format!($($argument)+)))
    };
}

macro_rules! eprintln {
    ($($argument:tt)+) => {
        std::eprintln!("{}", annals_client::printable::lines(&format!($($argument)+)))
    };
}
