//! Which of standard input and output were closed when the process was started (`dedup export >&-`).
//!
//! Before `main`, Rust's runtime replaces a closed standard stream with `/dev/null`. A command would then lose its output and still
//! succeed. The loader therefore calls a function that inspects the streams first. Registering it needs the workspace's only `unsafe`
//! attribute (decision 0017).

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::fcntl_getfd;
use rustix::stdio;

static STDIN: AtomicBool = AtomicBool::new(false);
static STDOUT: AtomicBool = AtomicBool::new(false);

/// Called by the loader. It may use nothing that Rust's runtime has to set up: two system calls and two stores.
#[expect(unsafe_code, reason = "a function pointer with C's calling convention is what the section holds")]
#[used]
#[unsafe(link_section = ".init_array")]
static LOOK: extern "C" fn() = look;

extern "C" fn look() {
    STDIN.store(fcntl_getfd(stdio::stdin()).is_err(), Ordering::Relaxed);
    STDOUT.store(fcntl_getfd(stdio::stdout()).is_err(), Ordering::Relaxed);
}

/// Whether standard input was closed.
#[must_use]
pub fn stdin_was_closed() -> bool {
    STDIN.load(Ordering::Relaxed)
}

/// Whether standard output was closed.
#[must_use]
pub fn stdout_was_closed() -> bool {
    STDOUT.load(Ordering::Relaxed)
}
