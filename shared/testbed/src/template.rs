//! A data directory that is initialised once per process and copied for each cluster. `initdb` takes a second, and a copy a tenth of that.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::process::{CommandSpec, run_tool};
use crate::user::{self, User};
use crate::watchdog::{ProcessKind, Watchdog};
use crate::{Error, programs};

const INITDB_TIMEOUT: Duration = Duration::from_secs(120);

static SHARED: Mutex<Option<Arc<Template>>> = Mutex::const_new(None);

/// A data directory on which no server runs, and its superuser's password.
#[derive(Debug)]
pub(crate) struct Template {
    watchdog: Arc<Watchdog>,
    pub(crate) data: PathBuf,
    pub(crate) password: String,
    pub(crate) user: Option<User>,
}

impl Template {
    /// Returns this process's template. The first call creates it.
    pub(crate) async fn get() -> Result<Arc<Self>, Error> {
        let mut shared = SHARED.lock().await;
        if let Some(template) = shared.as_ref() {
            return Ok(Arc::clone(template));
        }
        let template = Arc::new(Self::make().await?);
        *shared = Some(Arc::clone(&template));
        Ok(template)
    }

    async fn make() -> Result<Self, Error> {
        let initdb = programs::postgres("initdb")?;
        let user = user::for_stores()?;
        let watchdog = Arc::new(Watchdog::start()?);
        let password = hex(&rand::random::<[u8; 16]>());
        let data = watchdog.dir().join("template");
        let password_file = watchdog.dir().join("password");
        user::private_dir(&data, user)?;
        user::private_file(&password_file, &password, user)?;
        let spec = CommandSpec {
            name: "initdb".into(),
            kind: ProcessKind::Tool,
            program: initdb,
            args: arguments(&data, &password_file),
            env: Vec::new(),
            user,
            log: watchdog.dir().join("initdb.log"),
        };
        run_tool(&watchdog, &spec, INITDB_TIMEOUT).await?;
        Ok(Self { watchdog, data, password, user })
    }
}

/// Copies a data directory to `target`, owners and modes included.
pub(crate) async fn copy(source: &Path, target: &Path, watchdog: &Arc<Watchdog>) -> Result<(), Error> {
    let spec = CommandSpec {
        name: "cp".into(),
        kind: ProcessKind::Tool,
        program: "/bin/cp".into(),
        args: vec!["-a".into(), source.into(), target.into()],
        env: Vec::new(),
        user: None,
        log: target.with_extension("cp.log"),
    };
    run_tool(watchdog, &spec, INITDB_TIMEOUT).await
}

/// Removes the template that this process's testbeds share. Otherwise the watchdog removes it shortly after the process exits.
///
/// # Errors
/// If the directory could not be removed.
pub async fn discard() -> Result<(), Error> {
    let Some(template) = SHARED.lock().await.take() else {
        return Ok(());
    };
    template.watchdog.close()
}

/// Encodes bytes as lowercase hex.
pub(crate) fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a String cannot fail");
        text
    })
}

fn arguments(data: &Path, password_file: &Path) -> Vec<std::ffi::OsString> {
    let mut pwfile = std::ffi::OsString::from("--pwfile=");
    pwfile.push(password_file);
    let mut args: Vec<_> =
        ["--no-sync", "--encoding=UTF8", "--locale=C", "--auth=scram-sha-256", "--username=postgres"].map(Into::into).to_vec();
    args.extend([pwfile, "--pgdata".into(), data.into()]);
    args
}
