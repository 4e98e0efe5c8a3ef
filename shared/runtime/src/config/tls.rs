//! `[tls]`: how the listeners speak TLS. Without the table they speak plain HTTP.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::check::Checker;

/// `[tls]`: certificates are files, read again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TlsConfig {
    /// `certificate`: file with the listeners' certificate and what leads from it to its root, PEM. Required.
    pub certificate: PathBuf,
    /// `key`: file with its private key, PEM. Required.
    pub key: PathBuf,
    /// `client_ca`: file with the authorities that sign callers' certificates, PEM; `None` = callers are not asked for one.
    pub client_ca: Option<PathBuf>,
    /// `admin`: whether `admin_listen` speaks TLS, too. Default true.
    pub admin: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RawTls {
    certificate: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    admin: Option<bool>,
}

impl RawTls {
    /// Whether callers may show certificates.
    pub fn knows_callers(&self) -> bool {
        self.client_ca.is_some()
    }

    pub fn check(self, check: &mut Checker) -> TlsConfig {
        for (field, path) in [("certificate", &self.certificate), ("key", &self.key)] {
            if path.as_os_str().is_empty() {
                check.note(format!("tls.{field}"), "is required: the path of a PEM file");
            }
        }
        TlsConfig { certificate: self.certificate, key: self.key, client_ca: self.client_ca, admin: self.admin.unwrap_or(true) }
    }
}
