//! Signal handlers of a server run on its own stacks, also while it calls the library.

mod common;

use std::cell::Cell;
use std::ffi::{c_int, c_ulong};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use aiondb_ha::Node;
use common::{Memory, Settings};

unsafe extern "C" {
    fn signal(number: c_int, handler: extern "C" fn(c_int)) -> usize;
    fn pthread_self() -> c_ulong;
    fn pthread_kill(thread: c_ulong, number: c_int) -> c_int;
    fn _exit(status: c_int) -> !;
}

const SIGUSR1: c_int = 10;
const SIGNALS: usize = 1000;
const CALLS: usize = 1000;
/// How far a handler's frame may be below that of the test. It is less than the size of a thread's stack.
const MAX_DEPTH_BYTES: usize = 256 << 10;
/// The exit status after a handler has run on another stack, whose neighbors it may have overwritten.
const WRONG_STACK: c_int = 70;

static HANDLED: AtomicUsize = AtomicUsize::new(0);
thread_local!(static TEST_FRAME: Cell<usize> = const { Cell::new(0) });

extern "C" fn handler(number: c_int) {
    if TEST_FRAME.get().abs_diff(std::ptr::addr_of!(number) as usize) > MAX_DEPTH_BYTES {
        // SAFETY: a handler may call this function.
        unsafe { _exit(WRONG_STACK) };
    }
    HANDLED.fetch_add(1, SeqCst);
}

#[test]
fn handlers_run_on_the_stack_of_the_caller() {
    let settings = Settings::new("signals", 1);
    let node = Node::open(settings.of(1), Memory::new()).unwrap();
    TEST_FRAME.set(std::ptr::addr_of!(node) as usize);
    // SAFETY: the handler uses only atomic and constant thread-local variables.
    let caller = unsafe {
        signal(SIGUSR1, handler);
        pthread_self()
    };
    let calls = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            while HANDLED.load(SeqCst) < SIGNALS || calls.load(SeqCst) < CALLS {
                // SAFETY: the caller outlives this scope.
                assert_eq!(unsafe { pthread_kill(caller, SIGUSR1) }, 0);
                std::thread::yield_now();
            }
        });
        while !sender.is_finished() {
            node.status().unwrap();
            calls.fetch_add(1, SeqCst);
        }
    });
    node.close().unwrap();
}
