//! Why a run ends before its input does.

use std::io;

/// Why a run ends early.
#[derive(Debug)]
pub enum Stop {
    /// Asking again would not help.
    Fatal(anyhow::Error),
    /// The service refuses what the run asks; with the same options it would do so again.
    Refused(anyhow::Error),
    /// Input that cannot be taken; the same again would end the same.
    Input(String),
    /// The service has not answered for as long as we are patient.
    Gone(String),
    /// Nobody takes the output.
    Output(io::Error),
    /// A resumed run met what is archived: whose it was cannot be told.
    Archived,
    /// SIGINT (2) or SIGTERM (15).
    Signal(u8),
}

impl Stop {
    /// The exit code, as the help text and the page on the filter promise it.
    pub fn code(&self) -> u8 {
        match self {
            Self::Fatal(_) | Self::Refused(_) | Self::Input(_) | Self::Output(_) => 1,
            Self::Gone(_) => 4,
            Self::Archived => 5,
            Self::Signal(number) => 128 + number,
        }
    }

    /// Whether the same command with `--resume` can go on. `decided`: something was answered before; then what refuses now may be a matter of the
    /// service or the token, rather than of the options.
    pub fn can_resume(&self, decided: bool) -> bool {
        match self {
            Self::Archived | Self::Input(_) => false,
            Self::Refused(_) => decided,
            Self::Fatal(_) | Self::Gone(_) | Self::Output(_) | Self::Signal(_) => true,
        }
    }

    /// What to tell the user.
    pub fn why(&self) -> String {
        match self {
            Self::Fatal(error) | Self::Refused(error) => format!("{error:#}"),
            Self::Input(why) => why.clone(),
            Self::Gone(why) => format!("the service is unavailable: {why}"),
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
