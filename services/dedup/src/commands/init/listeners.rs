//! How the new deployment's instances are reached.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use dedup_runtime::config::TlsConfig;
use dedup_runtime::tls::Certificates;

/// The listeners' options of `dedup init`.
#[derive(Debug, clap::Args)]
pub struct ListenerArgs {
    /// PEM file with the certificate chain for the API. It must name every service machine
    #[arg(long, value_name = "FILE", requires = "key")]
    pub certificate: Option<PathBuf>,
    /// PEM file with the certificate's private key
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Serve the API without TLS, so that tokens travel in clear. Use it only behind a load balancer with TLS, on a private network
    #[arg(long, conflicts_with = "certificate")]
    pub plain_http: bool,
    /// Address of the console, and of the health checks and metrics, which need no token
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:9090")]
    admin_listen: SocketAddr,
}

/// The validated options.
pub struct Listeners {
    /// `None` for plain HTTP.
    pub pem: Option<Pem>,
    pub admin: SocketAddr,
}

/// The contents of the certificate's files.
pub struct Pem {
    pub certificate: String,
    pub key: String,
}

impl ListenerArgs {
    pub fn has_choice(&self) -> bool {
        self.plain_http || self.certificate.is_some()
    }

    /// Reads the certificate. Fails if there is none, unless plain HTTP was chosen.
    pub fn read(self) -> anyhow::Result<Listeners> {
        ensure!(
            self.has_choice(),
            "without TLS, tokens would travel in clear; pass --certificate and --key, or --plain-http if a load balancer encrypts the traffic"
        );
        let read_pem = |(certificate, key): (PathBuf, PathBuf)| {
            Certificates::read(&TlsConfig { certificate: certificate.clone(), key: key.clone(), client_ca: None, admin: false })?;
            let text = |path: PathBuf| std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()));
            anyhow::Ok(Pem { certificate: text(certificate)?, key: text(key)? })
        };
        Ok(Listeners { pem: self.certificate.zip(self.key).map(read_pem).transpose()?, admin: self.admin_listen })
    }
}
