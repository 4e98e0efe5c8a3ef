//! Writes the output of `dedup filter` on its own thread, so that a slow consumer delays neither responses nor Ctrl-C.

use std::io::{self, Write};
use std::thread;

use tokio::sync::{mpsc, oneshot};

/// The number of buffers that may wait to be written.
const BUFFERS_WAITING: usize = 4;

/// The handle of the output thread.
#[derive(Debug)]
pub struct Output {
    buffers: mpsc::Sender<Vec<u8>>,
    result: oneshot::Receiver<io::Result<()>>,
}

impl Output {
    pub fn start(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (buffers, receiver) = mpsc::channel(BUFFERS_WAITING);
        let (result_sender, result) = oneshot::channel();
        thread::Builder::new().name("filter-output".to_owned()).spawn(move || result_sender.send(write_all(sink, receiver)).ok())?;
        Ok(Self { buffers, result })
    }

    /// Queues whole lines for writing. Returns false once the output has failed; [`Self::finish`] returns the error.
    pub async fn write(&self, text: Vec<u8>) -> bool {
        text.is_empty() || self.buffers.send(text).await.is_ok()
    }

    /// Waits until all queued lines are written.
    pub async fn finish(self) -> io::Result<()> {
        drop(self.buffers);
        self.result.await.unwrap_or_else(|_| Err(io::Error::other("the output thread exited unexpectedly")))
    }
}

fn write_all(mut sink: impl Write, mut buffers: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    while let Some(text) = buffers.blocking_recv() {
        sink.write_all(&text)?;
        // A last line without a terminator would otherwise stay in the line buffer.
        sink.flush()?;
    }
    Ok(())
}
