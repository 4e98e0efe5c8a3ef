//! The listeners' certificate and client CAs, reloaded when their files change. Open connections are unaffected by a reload.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::config::TlsConfig;

/// An error in one of the `[tls]` files.
#[derive(Debug, thiserror::Error)]
#[error("{}: {message}", file.display())]
pub struct TlsError {
    file: PathBuf,
    message: String,
}

/// The certificate, private key and client CAs that are currently in use.
#[derive(Debug)]
pub struct Certificates {
    config: TlsConfig,
    current: RwLock<ParsedFiles>,
    /// The contents of the files at the last check, even if they were invalid.
    seen: Mutex<Option<Files>>,
}

/// The contents of the certificate file, the key file and the optional client CA file.
#[derive(PartialEq)]
struct Files(Vec<Vec<u8>>);

impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Files([REDACTED])")
    }
}

#[derive(Clone, Debug)]
struct ParsedFiles {
    key: Arc<CertifiedKey>,
    not_after: Duration,
    /// Verifies client certificates.
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl Certificates {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is missing or invalid, or the key does not match the certificate.
    pub fn read(config: &TlsConfig) -> Result<Arc<Self>, TlsError> {
        let files = Files::read(config)?;
        let parsed_files = files.parse(config)?;
        Ok(Arc::new(Self { config: config.clone(), current: RwLock::new(parsed_files), seen: Mutex::new(Some(files)) }))
    }

    /// Reloads the files if they have changed, and returns whether it did.
    ///
    /// # Errors
    /// The files are invalid, possibly because they are being replaced. The previous certificates stay in use, and the same contents are
    /// reported only once.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let files = match Files::read(&self.config) {
            Ok(files) if seen.as_ref() == Some(&files) => return Ok(false),
            Ok(files) => files,
            Err(error) => return if seen.take().is_some() { Err(error) } else { Ok(false) },
        };
        let parsed_files = files.parse(&self.config);
        *seen = Some(files);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = parsed_files?;
        Ok(true)
    }

    /// Returns a listener's TLS configuration, which always uses the current certificates.
    #[must_use]
    pub fn server_config(self: &Arc<Self>) -> ServerConfig {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default protocol versions");
        let current = Arc::new(CurrentCertificates(Arc::clone(self)));
        if self.config.client_ca.is_none() {
            return builder.with_no_client_auth().with_cert_resolver(current);
        }
        let mut config = builder.with_client_cert_verifier(current.clone()).with_cert_resolver(current);
        // A resumed session would reuse a client certificate without verifying it again.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config
    }

    /// Returns the certificate's expiry as the time since 1970.
    #[must_use]
    pub fn not_after(&self) -> Duration {
        self.current().not_after
    }

    /// Returns the time until the certificate expires, or zero if it has expired.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "certificate validity always uses the local clock")]
    pub fn time_left(&self) -> Duration {
        self.not_after().saturating_sub(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }

    fn current(&self) -> ParsedFiles {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Files {
    fn read(config: &TlsConfig) -> Result<Self, TlsError> {
        let read = |path: &PathBuf| std::fs::read(path).map_err(|error| file_error(path, format!("cannot read the file: {error}")));
        [&config.certificate, &config.key].into_iter().chain(&config.client_ca).map(read).collect::<Result<_, _>>().map(Self)
    }

    fn parse(&self, config: &TlsConfig) -> Result<ParsedFiles, TlsError> {
        let chain = certificates(&self.0[0], &config.certificate)?;
        let not_after = Certificate::from_der(&chain[0])
            .map_err(|error| file_error(&config.certificate, format!("invalid certificate: {error}")))?
            .tbs_certificate
            .validity
            .not_after
            .to_unix_duration();
        // The parser's error is dropped, because it may quote the key.
        let key =
            PrivateKeyDer::from_pem_slice(&self.0[1]).map_err(|_| file_error(&config.key, "no valid PEM private key found".into()))?;
        let key = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| {
            file_error(&config.key, format!("private key does not match the certificate or has an unsupported type: {error}"))
        })?;
        let client_verifier = match (&config.client_ca, self.0.get(2)) {
            (Some(path), Some(pem)) => Some(verifier(certificates(pem, path)?, path)?),
            _ => None,
        };
        Ok(ParsedFiles { key: Arc::new(key), not_after, client_verifier })
    }
}

fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(|| file_error(path, "no valid PEM certificate found".into()))
}

fn verifier(authorities: Vec<CertificateDer<'static>>, path: &Path) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority).map_err(|error| file_error(path, format!("invalid CA certificate: {error}")))?;
    }
    // A caller without a certificate may still have a bearer token.
    let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).allow_unauthenticated().build();
    built.map_err(|error| file_error(path, error.to_string()))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn file_error(file: &Path, message: String) -> TlsError {
    TlsError { file: file.to_owned(), message }
}

/// Returns the DNS names and URIs among the subject alternative names of a verified certificate.
#[must_use]
pub fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = Certificate::from_der(certificate).ok();
    let names = parsed.and_then(|parsed| parsed.tbs_certificate.get::<SubjectAltName>().ok().flatten()).map(|(_, names)| names.0);
    let text = |name| match name {
        GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => Some(name.to_string()),
        _ => None,
    };
    names.into_iter().flatten().filter_map(text).collect()
}

/// Supplies the current certificate and client verifier to each handshake.
#[derive(Debug)]
struct CurrentCertificates(Arc<Certificates>);

impl ResolvesServerCert for CurrentCertificates {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current().key)
    }
}

impl CurrentCertificates {
    fn client_verifier(&self) -> Arc<dyn ClientCertVerifier> {
        self.0.current().client_verifier.expect("the verifier is installed only with client CAs")
    }
}

impl ClientCertVerifier for CurrentCertificates {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Sends no hints, so that clients present whichever certificate they have.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.client_verifier().verify_client_cert(end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.client_verifier().verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.client_verifier().verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.client_verifier().supported_verify_schemes()
    }
}
