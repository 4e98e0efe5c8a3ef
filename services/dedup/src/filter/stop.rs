//! The reasons why a run of `dedup filter` stops before the end of its input.

use std::io;

/// Why a run ends early.
#[derive(Debug)]
pub enum StopReason {
    /// An error that a retry would not fix.
    Fatal(anyhow::Error),
    /// The service rejected a request, and would do so again with the same options.
    Rejected(anyhow::Error),
    /// The input is invalid, so another run on it would fail in the same way.
    Input(String),
    /// The service was unavailable for longer than `--retry-seconds`.
    Unavailable(String),
    /// The output cannot be written.
    Output(io::Error),
    /// A resumed run found an archived key, and cannot determine which run recorded it.
    Archived,
    /// SIGINT (2) or SIGTERM (15).
    Signal(u8),
}

impl StopReason {
    /// Returns the exit code that the help text and the manual document.
    pub fn code(&self) -> u8 {
        match self {
            Self::Fatal(_) | Self::Rejected(_) | Self::Input(_) | Self::Output(_) => 1,
            Self::Unavailable(_) => 4,
            Self::Archived => 5,
            Self::Signal(number) => 128 + number,
        }
    }

    /// Returns whether the same command with `--resume` can continue the run. `decided` means that some lines already have a verdict. A
    /// rejection may then be due to the service or the token, rather than the options.
    pub fn can_resume(&self, decided: bool) -> bool {
        match self {
            Self::Archived | Self::Input(_) => false,
            Self::Rejected(_) => decided,
            Self::Fatal(_) | Self::Unavailable(_) | Self::Output(_) | Self::Signal(_) => true,
        }
    }

    /// Returns the message for the user.
    pub fn message(&self) -> String {
        match self {
            Self::Fatal(error) | Self::Rejected(error) => format!("{error:#}"),
            Self::Input(why) => why.clone(),
            Self::Unavailable(why) => format!("the service is unavailable: {why}"),
            Self::Output(error) => format!("cannot write the output: {error}"),
            Self::Archived => {
                "cannot resume: keys from the time of this run have been archived, so the service cannot tell which of them this run \
                 saw first. The output is correct but incomplete, and --resume cannot recover the rest"
                    .to_owned()
            }
            Self::Signal(_) => "stopped by a signal".to_owned(),
        }
    }
}
