//! The boundary to C. All `unsafe` code of this crate is here.

/// Loads the library from `file` and calls `aha_aiondb_enter`.
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
pub(crate) fn enter_aiondb(file: &str) -> Result<(), String> {
    use std::ffi::{c_char, c_int, c_void, CStr, CString};

    /// The AHA_INTERFACE for which this crate is written.
    const INTERFACE: c_int = 0;
    const RTLD_NOW: c_int = 2;

    #[link(name = "dl")]
    unsafe extern "C" {
        fn dlopen(file: *const c_char, flags: c_int) -> *mut c_void;
        fn dlsym(library: *mut c_void, name: *const c_char) -> Option<unsafe extern "C" fn()>;
        fn dlerror() -> *const c_char;
    }

    let name = CString::new(file).map_err(|_| "the name of the library contains a zero byte")?;
    // SAFETY: name is a C string.
    let library = unsafe { dlopen(name.as_ptr(), RTLD_NOW) };
    if library.is_null() {
        // SAFETY: after a failure dlerror returns a C string, which is valid until the next call.
        let why = unsafe { CStr::from_ptr(dlerror()) }.to_string_lossy();
        return Err(format!("load the library: {why}: install it, or set AIONDB_HA_LIBRARY to its path"));
    }
    let other = || format!("{file} does not have the interface {INTERFACE}: install the library of this release");
    // SAFETY: library is open, and each name ends with a zero byte.
    let function = |name: &[u8]| unsafe { dlsym(library, name.as_ptr().cast()) }.ok_or_else(other);
    let (interface, enter) = (function(b"aha_interface\0")?, function(b"aha_aiondb_enter\0")?);
    // SAFETY: the header declares this function with this type in all versions. It has no arguments.
    if unsafe { std::mem::transmute::<unsafe extern "C" fn(), unsafe extern "C" fn() -> c_int>(interface)() }
        != INTERFACE
    {
        return Err(other());
    }
    // SAFETY: the header of this interface declares the function without arguments and without a result.
    unsafe { enter() };
    Ok(())
}

/// Fails, so that a server still builds and runs alone on a system without the library.
#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
pub(crate) fn enter_aiondb(_file: &str) -> Result<(), String> {
    Err("a node needs 64-bit Linux".to_owned())
}
