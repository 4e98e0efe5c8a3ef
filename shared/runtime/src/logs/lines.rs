//! Lines on their way to standard error.
//!
//! A log may be a pipe whose reader is gone or asleep, or a file on a full disk. So lines are written by a thread of their own, from a queue that
//! is bounded in lines and bytes; what does not fit and what cannot be written is dropped and counted. (`tracing-appender` does the same, but
//! bounds no bytes, counts no failed writes, and when its queue is full at the end prints to standard output, which may be the same pipe.)

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use tracing_subscriber::fmt::MakeWriter;

/// Bounds of what waits.
const LINES_MAX: usize = 4096;
const BYTES_MAX: usize = 4 << 20;

static WAITING_LINES: AtomicUsize = AtomicUsize::new(0);
static WAITING_BYTES: AtomicUsize = AtomicUsize::new(0);
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Where the subscriber writes: each call of [`Write::write`] is one whole line.
#[derive(Clone, Debug)]
pub(super) struct Lines(Option<SyncSender<Vec<u8>>>);

/// Starts the thread. Where there can be none, all lines are dropped.
pub(super) fn start() -> Lines {
    let (sender, lines) = sync_channel(LINES_MAX);
    let started = thread::Builder::new().name("log".to_owned()).spawn(move || write(&lines, io::stderr));
    Lines(started.is_ok().then_some(sender))
}

pub(super) fn dropped() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Waits until nothing waits any more, but not for ever.
pub(super) fn wait(at_most: Duration) {
    let until = Instant::now() + at_most;
    while WAITING_LINES.load(Ordering::Acquire) > 0 && Instant::now() < until {
        thread::sleep(Duration::from_millis(2));
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // Counted first: whoever waits must not miss a line that was handed over.
        WAITING_LINES.fetch_add(1, Ordering::AcqRel);
        let before = WAITING_BYTES.fetch_add(line.len(), Ordering::AcqRel);
        let fits = before + line.len() <= BYTES_MAX;
        if !(fits && self.0.as_ref().is_some_and(|queue| queue.try_send(line.to_vec()).is_ok())) {
            over(line.len());
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

/// A line waits no longer.
fn over(bytes: usize) {
    WAITING_BYTES.fetch_sub(bytes, Ordering::AcqRel);
    WAITING_LINES.fetch_sub(1, Ordering::AcqRel);
}

fn write<W: Write>(lines: &Receiver<Vec<u8>>, sink: impl Fn() -> W) {
    let mut told = 0;
    // Whether half a line stands there.
    let mut torn = false;
    for line in lines {
        let mut sink = sink();
        let mut rest = line.as_slice();
        let end_of_torn = if torn { put(&mut sink, &mut b"\n".as_slice()) } else { Ok(()) };
        let written = end_of_torn.and_then(|()| {
            torn = false;
            put(&mut sink, &mut rest)
        });
        over(line.len());
        if written.is_err() {
            torn |= rest.len() < line.len();
            DROPPED.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        let dropped = dropped();
        if dropped > told {
            tracing::warn!(lines = dropped - told, "dropped log lines: stderr was too slow or not writable");
            told = dropped;
        }
    }
}

/// As [`Write::write_all`], but what is left can be seen.
fn put(sink: &mut impl Write, rest: &mut &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        match sink.write(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => *rest = rest.get(n..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    sink.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Refuses, takes half a line, then takes all.
    struct Moody<'a>(&'a std::cell::RefCell<(usize, Vec<u8>)>);

    impl Write for Moody<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (calls, text) = &mut *self.0.borrow_mut();
            *calls += 1;
            match *calls {
                1 | 3 => Err(io::ErrorKind::WouldBlock.into()),
                2 => {
                    text.extend_from_slice(&bytes[..bytes.len() / 2]);
                    Ok(bytes.len() / 2)
                }
                _ => {
                    text.extend_from_slice(bytes);
                    Ok(bytes.len())
                }
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A line that cannot be written is dropped and counted, and spoils no other. Seen to fail without the line break after a torn line.
    #[test]
    fn what_cannot_be_written_is_dropped_and_counted() {
        let (queue, lines) = sync_channel(LINES_MAX);
        let mut out = Lines(Some(queue));
        for line in ["one\n", "two\n", "three\n", "four\n"] {
            out.write_all(line.as_bytes()).expect("it never fails");
        }
        let before = dropped();
        let sink = std::cell::RefCell::new((0, Vec::new()));
        drop(out);
        write(&lines, || Moody(&sink));
        let text = String::from_utf8_lossy(&sink.borrow().1).into_owned();
        assert_eq!(text, "tw\nthree\nfour\n");
        assert_eq!(dropped() - before, 2);
        // What waits is bounded in bytes and lines.
        let (queue, lines) = sync_channel(LINES_MAX);
        let mut out = Lines(Some(queue));
        let before = dropped();
        let long = vec![b'x'; 1 << 20];
        for _ in 0..10 {
            out.write_all(&long).expect("it never fails");
        }
        assert_eq!(dropped() - before, 6);
        drop(out);
        write(&lines, io::sink);
        let (queue, _lines) = sync_channel(LINES_MAX);
        let mut out = Lines(Some(queue));
        let before = dropped();
        for _ in 0..LINES_MAX + 10 {
            out.write_all(b"x\n").expect("it never fails");
        }
        assert_eq!(dropped() - before, 10);
    }
}
