//! What `std` lacks: a lock on a file, and the signals that end the process.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

unsafe extern "C" {
    fn flock(file: c_int, operation: c_int) -> c_int;
    fn signal(number: c_int, handler: extern "C" fn(c_int)) -> usize;
}

/// Locks a file until it is closed. It fails if another process has locked it.
pub fn lock(file: &File) -> io::Result<()> {
    const EXCLUSIVE_AT_ONCE: c_int = 2 | 4;
    // SAFETY: the file is open.
    match unsafe { flock(file.as_raw_fd(), EXCLUSIVE_AT_ONCE) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether this process has been asked to end.
pub static ENDING: AtomicBool = AtomicBool::new(false);

extern "C" fn end(_: c_int) {
    ENDING.store(true, SeqCst);
}

/// Makes SIGINT and SIGTERM set `ENDING`.
pub fn catch_signals() {
    for number in [2, 15] {
        // SAFETY: the handler only stores to an atomic variable, which a handler may do.
        unsafe { signal(number, end) };
    }
}
