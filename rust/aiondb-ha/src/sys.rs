//! The boundary to C. All `unsafe` code of this crate is here.
//!
//! The types and functions are those of `aiondb_ha.h`, which documents who owns what.

use std::ffi::{c_char, c_int, c_long, c_void, CStr, CString};
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::database::{
    self, Call, Database, Demotion, Failure, Level, Position, Promotion, Segment, WriteQuorum, WriteStopper,
};
use crate::lease::{self, Words};
use crate::{Epoch, Error, ErrorKind, NodeId};

#[cfg(not(all(target_os = "linux", target_pointer_width = "64")))]
compile_error!("aiondb-ha needs 64-bit Linux");

/// The AHA_INTERFACE for which this crate is written.
const INTERFACE: c_int = 0;

/// The codes of the C interface, from AHA_FAILED = 1.
const KINDS: [ErrorKind; 12] = [
    ErrorKind::Failed,
    ErrorKind::Invalid,
    ErrorKind::NotPrimary,
    ErrorKind::LeaseExpired,
    ErrorKind::NoQuorum,
    ErrorKind::NotLeader,
    ErrorKind::OutcomeUnknown,
    ErrorKind::Refused,
    ErrorKind::WrongRevision,
    ErrorKind::Timeout,
    ErrorKind::Closed,
    ErrorKind::Starting,
];

fn kind_of(code: c_int) -> ErrorKind {
    usize::try_from(code - 1).ok().and_then(|i| KINDS.get(i)).copied().unwrap_or(ErrorKind::Failed)
}

fn code_of(kind: ErrorKind) -> c_int {
    KINDS.iter().position(|k| *k == kind).map_or(1, |i| i as c_int + 1)
}

#[repr(C)]
struct Buffer {
    data: *mut c_char,
    size: usize,
}

#[repr(C)]
struct RawSegment {
    epoch: u64,
    end: u64,
}

#[repr(C)]
struct RawCall {
    timeout_ns: i64,
    canceled: *const AtomicU32,
    reason: *mut c_char,
    reason_size: usize,
}

#[repr(C)]
struct RawPromotion {
    node: u64,
    epoch: u64,
    lineage: *const RawSegment,
    lineage_size: usize,
    quorum_nodes: *const u64,
    quorum_nodes_size: usize,
    quorum_copies: usize,
}

#[repr(C)]
struct RawDemotion {
    epoch: u64,
    primary: u64,
    address: *const c_char,
    lineage: *const RawSegment,
    lineage_size: usize,
    established: c_int,
}

type Ctx = *const Context;

#[repr(C)]
struct RawConfig {
    size: usize,
    settings: *const c_char,
    settings_size: usize,
    ctx: Ctx,
    lease: *const Words,
    position: unsafe extern "C" fn(Ctx, *mut RawCall, *mut u64, *mut u64) -> c_int,
    fence: unsafe extern "C" fn(Ctx, *mut RawCall, u64) -> c_int,
    promote: unsafe extern "C" fn(Ctx, *mut RawCall, *const RawPromotion) -> c_int,
    demote: unsafe extern "C" fn(Ctx, *mut RawCall, *const RawDemotion) -> c_int,
    stop_writes: Option<unsafe extern "C" fn(Ctx, *mut RawCall) -> c_int>,
    resume_writes: Option<unsafe extern "C" fn(Ctx)>,
    write_in_flight: Option<unsafe extern "C" fn(Ctx) -> i64>,
    log: unsafe extern "C" fn(Ctx, c_int, *const c_char, usize),
}

/// What callbacks need. It lives until the node is closed.
struct Context {
    db: Arc<dyn Database>,
    lease: lease::Page,
}

unsafe extern "C" {
    fn dlopen(file: *const c_char, flags: c_int) -> *mut c_void;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    fn dlerror() -> *const c_char;
    fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int;
}

#[repr(C)]
struct Timespec {
    seconds: i64,
    nanoseconds: c_long,
}

/// Returns the time since the machine booted, suspensions included, in ns.
pub(crate) fn boot_time() -> u64 {
    const CLOCK_BOOTTIME: c_int = 7;
    let mut now = Timespec { seconds: 0, nanoseconds: 0 };
    // SAFETY: now is a valid timespec of a 64-bit system.
    if unsafe { clock_gettime(CLOCK_BOOTTIME, &mut now) } != 0 {
        return u64::MAX; // every lease has expired
    }
    now.seconds as u64 * 1_000_000_000 + now.nanoseconds as u64
}

/// The functions of the library.
struct Library {
    open: unsafe extern "C" fn(*const RawConfig, *mut u64, *mut Buffer) -> c_int,
    close: unsafe extern "C" fn(u64, *mut Buffer) -> c_int,
    acknowledging: unsafe extern "C" fn(u64, u64) -> c_int,
    database_failed: unsafe extern "C" fn(u64, u64, *const c_char) -> c_int,
    propose: unsafe extern "C" fn(u64, i64, *const c_char, usize, *mut Buffer) -> c_int,
    propose_if: unsafe extern "C" fn(u64, i64, *const c_char, usize, u64, *mut Buffer) -> c_int,
    read: unsafe extern "C" fn(u64, i64, c_int, c_int, *const c_char, usize, *mut Buffer) -> c_int,
    status: unsafe extern "C" fn(u64, *mut Buffer) -> c_int,
    events: unsafe extern "C" fn(u64, u64, i64, *mut Buffer) -> c_int,
    switchover: unsafe extern "C" fn(u64, i64, u64, *mut Buffer) -> c_int,
    wait_for_failure: unsafe extern "C" fn(u64, i64, *mut Buffer) -> c_int,
    free: unsafe extern "C" fn(*mut Buffer),
}

static LIBRARY: OnceLock<Library> = OnceLock::new();

/// Loads the library from `file` unless one is loaded. It is never unloaded.
pub(crate) fn load(file: &str) -> Result<(), Error> {
    if LIBRARY.get().is_none() {
        _ = LIBRARY.set(open_library(file)?); // another thread may have been faster
    }
    Ok(())
}

fn library() -> Result<&'static Library, Error> {
    LIBRARY.get().ok_or_else(|| Error::new(ErrorKind::Closed, "no node was opened in this process"))
}

/// Returns the handle of a library with the interface of this crate.
fn open_file(file: &str) -> Result<*mut c_void, Error> {
    const RTLD_NOW: c_int = 2;
    let name = CString::new(file).map_err(|_| Error::invalid("the name of the library contains a zero byte"))?;
    // SAFETY: name is a C string. The constructors of the library start the Go runtime on threads that
    // block signals, so that the handlers of the server never run on them.
    let handle = unsafe { dlopen(name.as_ptr(), RTLD_NOW) };
    if handle.is_null() {
        return Err(Error::invalid(format!(
            "load the library: {}: build it with `make lib`, and set AIONDB_HA_LIBRARY to its path",
            // SAFETY: after a failure dlerror returns a C string, which is valid until the next call.
            unsafe { CStr::from_ptr(dlerror()) }.to_string_lossy()
        )));
    }
    // SAFETY: the header declares this function with this type in all versions. It has no arguments.
    let version = unsafe { function::<unsafe extern "C" fn() -> c_int>(handle, file, "aha_interface")?() };
    if version != INTERFACE {
        return Err(Error::invalid(format!(
            "{file} has interface {version}, this crate needs {INTERFACE}: install the library of this release"
        )));
    }
    Ok(handle)
}

/// Loads the library from `file` and calls `aha_aiondb_enter`.
pub(crate) fn enter_aiondb(file: &str) -> Result<(), Error> {
    let handle = open_file(file)?;
    // SAFETY: the header declares this function with this type. It has no arguments.
    unsafe { function::<unsafe extern "C" fn()>(handle, file, "aha_aiondb_enter")?() };
    Ok(())
}

fn open_library(file: &str) -> Result<Library, Error> {
    let handle = open_file(file)?;
    // SAFETY: the fields have the types that the header of this interface version declares.
    let library = unsafe {
        Library {
            open: function(handle, file, "aha_open")?,
            close: function(handle, file, "aha_close")?,
            acknowledging: function(handle, file, "aha_acknowledging")?,
            database_failed: function(handle, file, "aha_database_failed")?,
            propose: function(handle, file, "aha_propose")?,
            propose_if: function(handle, file, "aha_propose_if")?,
            read: function(handle, file, "aha_read")?,
            status: function(handle, file, "aha_status")?,
            events: function(handle, file, "aha_events")?,
            switchover: function(handle, file, "aha_switchover")?,
            wait_for_failure: function(handle, file, "aha_wait_for_failure")?,
            free: function(handle, file, "aha_free")?,
        }
    };
    Ok(library)
}

/// Returns a function of the library.
///
/// # Safety
///
/// F must be the type of a pointer to that function.
unsafe fn function<F>(library: *mut c_void, file: &str, name: &str) -> Result<F, Error> {
    let symbol = CString::new(name).unwrap_or_default();
    // SAFETY: library is open, and symbol is a C string.
    let found = unsafe { dlsym(library, symbol.as_ptr()) };
    if found.is_null() {
        return Err(Error::invalid(format!("{file} has no function {name}: install the library of this release")));
    }
    assert_eq!(std::mem::size_of::<F>(), std::mem::size_of_val(&found));
    // SAFETY: the caller guarantees the type.
    Ok(unsafe { std::mem::transmute_copy(&found) })
}

/// An open node. Dropping it closes it.
pub(crate) struct Handle {
    node: u64,
    library: &'static Library,
    context: *const Context, // from Box::into_raw
}

// SAFETY: the functions of the library may be called from any thread, also at the same time. Context is
// Send and Sync, because Database and Page are.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

impl Handle {
    pub(crate) fn open(settings: &str, db: Arc<dyn Database>) -> Result<(Handle, lease::Page), Error> {
        let library = library()?;
        let lease = lease::Page::default();
        let stops = db.write_stopper().is_some();
        let watches = db.write_watcher().is_some();
        let context: Ctx = Box::into_raw(Box::new(Context { db, lease: lease.clone() }));
        let config = RawConfig {
            size: std::mem::size_of::<RawConfig>(),
            settings: settings.as_ptr().cast(),
            settings_size: settings.len(),
            ctx: context,
            lease: Arc::as_ptr(&lease.0),
            position,
            fence,
            promote,
            demote,
            stop_writes: stops.then_some(stop_writes),
            resume_writes: stops.then_some(resume_writes),
            write_in_flight: watches.then_some(write_in_flight),
            log,
        };
        let mut node = 0;
        // SAFETY: config is complete. What it points to lives until this call returns, and context, with the
        // lease in it, until the node is closed.
        match answer(library, |out| unsafe { (library.open)(&config, &mut node, out) }) {
            Ok(_) => Ok((Handle { node, library, context }, lease)),
            Err(error) => {
                // SAFETY: context comes from Box::into_raw, and after a failure no callback uses it.
                drop(unsafe { Box::from_raw(context.cast_mut()) });
                Err(error)
            }
        }
    }

    pub(crate) fn close(self) -> Result<(), Error> {
        std::mem::ManuallyDrop::new(self).end()
    }

    /// Closes the node. The caller never uses it again.
    fn end(&self) -> Result<(), Error> {
        // SAFETY: the node is open, because only this function closes it, and it is called once.
        let result = answer(self.library, |out| unsafe { (self.library.close)(self.node, out) });
        // SAFETY: context comes from Box::into_raw, and no callback uses it after the node is closed.
        drop(unsafe { Box::from_raw(self.context.cast_mut()) });
        result.map(|_| ())
    }

    pub(crate) fn propose(&self, limit: Duration, command: &str, revision: Option<u64>) -> Result<String, Error> {
        let (text, size, limit) = (command.as_ptr().cast(), command.len(), nanoseconds(limit));
        // SAFETY: command lives until the call returns.
        answer(self.library, |out| unsafe {
            match revision {
                None => (self.library.propose)(self.node, limit, text, size, out),
                Some(revision) => (self.library.propose_if)(self.node, limit, text, size, revision, out),
            }
        })
    }

    /// Reads the replicated state. Without a limit it reads what this node has.
    pub(crate) fn read(&self, limit: Option<Duration>, kind: c_int, prefix: &[u8]) -> Result<String, Error> {
        let (text, size, stale) = (prefix.as_ptr().cast(), prefix.len(), c_int::from(limit.is_none()));
        let limit = nanoseconds(limit.unwrap_or_default());
        // SAFETY: prefix lives until the call returns.
        answer(self.library, |out| unsafe { (self.library.read)(self.node, limit, kind, stale, text, size, out) })
    }

    pub(crate) fn status(&self) -> Result<String, Error> {
        // SAFETY: there are no pointers but out.
        answer(self.library, |out| unsafe { (self.library.status)(self.node, out) })
    }

    pub(crate) fn events(&self, after: u64, wait: Duration) -> Result<String, Error> {
        let wait = i64::try_from(wait.as_nanos()).unwrap_or(i64::MAX);
        // SAFETY: there are no pointers but out.
        answer(self.library, |out| unsafe { (self.library.events)(self.node, after, wait, out) })
    }

    pub(crate) fn wait_for_failure(&self, wait: Duration) -> Result<String, Error> {
        // SAFETY: there are no pointers but out.
        answer(self.library, |out| unsafe { (self.library.wait_for_failure)(self.node, nanoseconds(wait), out) })
    }

    pub(crate) fn switchover(&self, limit: Duration, to: u64) -> Result<String, Error> {
        // SAFETY: there are no pointers but out.
        answer(self.library, |out| unsafe { (self.library.switchover)(self.node, nanoseconds(limit), to, out) })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        _ = self.end();
    }
}

/// Returns a time limit as the library wants it: 0 stands for its default, so none is 0.
fn nanoseconds(limit: Duration) -> i64 {
    i64::try_from(limit.as_nanos()).unwrap_or(i64::MAX).max(1)
}

/// Calls a function that answers in a buffer, and returns the text or the error.
fn answer(library: &Library, call: impl FnOnce(*mut Buffer) -> c_int) -> Result<String, Error> {
    let mut buffer = Buffer { data: std::ptr::null_mut(), size: 0 };
    let code = call(&mut buffer);
    // SAFETY: the library has filled the buffer with size bytes at data, or left it empty.
    let text = String::from_utf8_lossy(unsafe { slice(buffer.data.cast::<u8>(), buffer.size) }).into_owned();
    // SAFETY: the text was copied, and nothing else refers to the buffer.
    unsafe { (library.free)(&mut buffer) };
    if code == 0 {
        Ok(text)
    } else {
        Err(Error::new(kind_of(code), text))
    }
}

pub(crate) fn acknowledging(node: u64, epoch: u64) {
    if let Ok(library) = library() {
        // SAFETY: there are no pointers, and a node that is closed is allowed.
        unsafe { (library.acknowledging)(node, epoch) };
    }
}

pub(crate) fn database_failed(node: u64, epoch: u64, reason: &str) {
    let reason = CString::new(reason.replace('\0', " ")).unwrap_or_default();
    if let Ok(library) = library() {
        // SAFETY: reason is a C string until the call returns, and a node that is closed is allowed.
        unsafe { (library.database_failed)(node, epoch, reason.as_ptr()) };
    }
}

/// Returns the size elements at data, which may be null if there are none.
///
/// # Safety
///
/// They must be initialized and unchanged for 'a.
unsafe fn slice<'a, T>(data: *const T, size: usize) -> &'a [T] {
    if size == 0 {
        return &[];
    }
    // SAFETY: the caller guarantees it.
    unsafe { std::slice::from_raw_parts(data, size) }
}

/// Calls the database, and returns its code. A failure or a panic is explained in call.
///
/// # Safety
///
/// The arguments must be those of a callback.
unsafe fn run(ctx: Ctx, call: *mut RawCall, f: impl FnOnce(&Context, &Call<'_>) -> Result<(), Failure>) -> c_int {
    // SAFETY: the library passes the context of Handle::open, which lives until the node is closed, and a
    // call that belongs to this callback until it returns.
    let (context, raw) = unsafe { (&*ctx, &mut *call) };
    let deadline = u64::try_from(raw.timeout_ns).ok().map(|ns| Instant::now() + Duration::from_nanos(ns));
    // SAFETY: as above; the library only stores to canceled atomically.
    let call = Call { deadline, canceled: unsafe { &*raw.canceled } };
    // A panic must not unwind into C. The database decides whether its own state survives one.
    let (kind, reason) = match catch_unwind(AssertUnwindSafe(|| f(context, &call))) {
        Ok(Ok(())) => return 0,
        Ok(Err(failure)) => database::explain(&failure),
        Err(panic) => (ErrorKind::Failed, format!("the callback panicked: {}", panic_text(&*panic))),
    };
    let size = reason.len().min(raw.reason_size.saturating_sub(1));
    // SAFETY: reason has room for reason_size bytes, of which size and a zero byte are written.
    unsafe {
        std::ptr::copy_nonoverlapping(reason.as_ptr().cast(), raw.reason, size);
        *raw.reason.add(size) = 0;
    }
    code_of(kind)
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
        (Some(text), _) => text,
        (_, Some(text)) => text,
        _ => "without a text",
    }
}

/// # Safety
///
/// As for [`slice`].
unsafe fn lineage(data: *const RawSegment, size: usize) -> Vec<Segment> {
    // SAFETY: the caller guarantees it.
    let segments = unsafe { slice(data, size) };
    segments.iter().map(|s| Segment { epoch: Epoch::new(s.epoch), end: s.end }).collect()
}

// SAFETY of the callbacks: the library calls them as the header says, with valid pointers that belong to
// the callback until it returns.

unsafe extern "C" fn position(ctx: Ctx, call: *mut RawCall, timeline: *mut u64, lsn: *mut u64) -> c_int {
    let f = |c: &Context, call: &Call<'_>| {
        let Position { timeline: epoch, lsn: end } = c.db.position(call)?;
        // SAFETY: see above.
        unsafe { (*timeline, *lsn) = (epoch.get(), end) };
        Ok(())
    };
    // SAFETY: see above.
    unsafe { run(ctx, call, f) }
}

unsafe extern "C" fn fence(ctx: Ctx, call: *mut RawCall, epoch: u64) -> c_int {
    // SAFETY: see above.
    unsafe { run(ctx, call, |c, call| c.db.fence(call, Epoch::new(epoch))) }
}

unsafe extern "C" fn promote(ctx: Ctx, call: *mut RawCall, raw: *const RawPromotion) -> c_int {
    let f = |c: &Context, call: &Call<'_>| {
        // SAFETY: see above.
        let (raw, nodes) = unsafe { (&*raw, slice((*raw).quorum_nodes, (*raw).quorum_nodes_size)) };
        let promotion = Promotion {
            epoch: Epoch::new(raw.epoch),
            // SAFETY: see above.
            lineage: unsafe { lineage(raw.lineage, raw.lineage_size) },
            quorum: WriteQuorum { nodes: nodes.iter().map(|&id| NodeId::new(id)).collect(), copies: raw.quorum_copies },
            lease: c.lease.clone(),
            node: raw.node,
        };
        c.db.promote(call, promotion)
    };
    // SAFETY: see above.
    unsafe { run(ctx, call, f) }
}

unsafe extern "C" fn demote(ctx: Ctx, call: *mut RawCall, raw: *const RawDemotion) -> c_int {
    let f = |c: &Context, call: &Call<'_>| {
        // SAFETY: see above.
        let (raw, address) = unsafe { (&*raw, CStr::from_ptr((*raw).address)) };
        let demotion = Demotion {
            epoch: Epoch::new(raw.epoch),
            primary: (raw.primary != 0).then_some(NodeId::new(raw.primary)),
            address: address.to_string_lossy().into_owned(),
            // SAFETY: see above.
            lineage: unsafe { lineage(raw.lineage, raw.lineage_size) },
            established: raw.established != 0,
        };
        c.db.demote(call, demotion)
    };
    // SAFETY: see above.
    unsafe { run(ctx, call, f) }
}

unsafe extern "C" fn stop_writes(ctx: Ctx, call: *mut RawCall) -> c_int {
    // SAFETY: see above.
    unsafe { run(ctx, call, |c, call| c.db.write_stopper().map_or(Ok(()), |s| s.stop_writes(call))) }
}

/// Calls a callback that cannot fail. If it panics, the result is the default.
///
/// # Safety
///
/// ctx must be that of a callback.
unsafe fn run_simple<T: Default>(ctx: Ctx, f: impl FnOnce(&dyn Database) -> T) -> T {
    // SAFETY: the library passes the context of Handle::open, which lives until the node is closed.
    let context = unsafe { &*ctx };
    catch_unwind(AssertUnwindSafe(|| f(&*context.db))).unwrap_or_default()
}

unsafe extern "C" fn resume_writes(ctx: Ctx) {
    // SAFETY: see above.
    unsafe { run_simple(ctx, |db| db.write_stopper().into_iter().for_each(WriteStopper::resume_writes)) }
}

unsafe extern "C" fn write_in_flight(ctx: Ctx) -> i64 {
    // SAFETY: see above.
    let since = unsafe { run_simple(ctx, |db| db.write_watcher().and_then(|w| w.write_in_flight())) };
    since.map_or(0, |start| nanoseconds(start.elapsed()))
}

unsafe extern "C" fn log(ctx: Ctx, level: c_int, text: *const c_char, size: usize) {
    let level = match level {
        1 => Level::Trace,
        2 => Level::Debug,
        3 => Level::Info,
        4 => Level::Warn,
        _ => Level::Error,
    };
    // SAFETY: see above.
    unsafe { run_simple(ctx, |db| db.log(level, &String::from_utf8_lossy(slice(text.cast(), size)))) }
}
