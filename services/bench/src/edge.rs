//! `dedup bench edge`: what TLS and signed tokens (JWT) cost.
//!
//! Two instances of one region share Postgres and Redis: one is asked in plain HTTP by anybody, the other by TLS with a token at each request.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dedup_testbed::{Options, Testbed};
use serde_json::json;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::http::Door;
use crate::load;
use crate::report::{Extra, median, say_extra};
use crate::warm::{TOPIC, make_topic};
use crate::workload::{Keys, Load};

/// What `dedup bench edge` takes.
#[derive(Debug, clap::Args)]
pub struct EdgeArgs {
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Number of measurement pairs, each with and without TLS and JWT
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=101))]
    pairs: u64,
}

const LOADS: [(&str, Load); 3] = [
    ("edge_duplicates_single", Load { keys: Keys::Known, batch: 1, connections: 64 }),
    ("edge_first_single", Load { keys: Keys::New, batch: 1, connections: 64 }),
    ("edge_first_batch", Load { keys: Keys::New, batch: 256, connections: 16 }),
];

/// Measures; what it starts is gone afterwards.
pub async fn measure(args: &EdgeArgs) -> anyhow::Result<Vec<Extra>> {
    let folder = tempfile::tempdir()?;
    let (connector, token) = identity(folder.path())?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let mut options = Options::new(std::env::current_exe()?);
    options.regions = vec!["eu".into()];
    options.instances = 2;
    options.extra_tables = "[log]\nlevel = \"warn\"\n".into();
    let settings = [
        ("DEDUP_ADMIN_LISTEN", "127.0.0.1:0".to_owned()),
        ("DEDUP_TLS__CERTIFICATE", path("certificate.pem")),
        ("DEDUP_TLS__KEY", path("key.pem")),
        ("DEDUP_TLS__ADMIN", "false".to_owned()),
        ("DEDUP_JWT__ISSUER", "bench".to_owned()),
        ("DEDUP_JWT__AUDIENCE", "dedup".to_owned()),
        ("DEDUP_JWT__JWKS", path("keys.json")),
    ];
    options.instance_env = settings.map(|(name, value)| ("eu-2".to_owned(), name.to_owned(), value)).to_vec();
    let testbed = Testbed::start(options).await.context("cannot start the benchmark servers")?;
    let [plain, guarded] = [0, 1].map(|n| testbed.region("eu").instances[n].port());
    make_topic(&testbed.region("eu").instances[0].url()).await?;
    let guarded = Door { port: guarded, tls: Some(connector), more: format!("authorization: Bearer {token}\r\n") };
    let outcome = compare(&Door::from(plain), &guarded, args).await;
    testbed.stop().await?;
    outcome
}

async fn compare(plain: &Door, guarded: &Door, args: &EdgeArgs) -> anyhow::Result<Vec<Extra>> {
    let mut extras = Vec::new();
    for (name, load) in LOADS {
        for door in [plain, guarded] {
            load::prepare_known(door.clone(), TOPIC).await?;
            load::run(door.clone(), TOPIC, "eu", load, 1, rand::random()).await?;
        }
        let (mut ratios, mut rates) = (Vec::new(), [Vec::new(), Vec::new()]);
        for _ in 0..args.pairs {
            let mut rate = [0.0; 2];
            for (door, rate) in [plain, guarded].into_iter().zip(&mut rate) {
                *rate = load::run(door.clone(), TOPIC, "eu", load, args.seconds, rand::random()).await?.keys_per_s;
            }
            ratios.push(rate[1] / rate[0]);
            rates[0].push(rate[0]);
            rates[1].push(rate[1]);
        }
        let [plain, guarded] = &mut rates;
        let note = format!(
            "{:.0} keys/s with TLS and JWT, {:.0} keys/s without; medians of {} interleaved pairs of {} s",
            median(guarded),
            median(plain),
            args.pairs,
            args.seconds
        );
        let extra = Extra { name, value: median(&mut ratios), unit: "×", note };
        say_extra(&extra);
        extras.push(extra);
    }
    Ok(extras)
}

fn openssl(folder: &Path, args: &[&str]) -> anyhow::Result<Vec<u8>> {
    let output = Command::new("openssl").args(args).current_dir(folder).output().context("cannot run openssl")?;
    ensure!(output.status.success(), "openssl {}: {}", args[0], String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Makes the service's certificate and an issuer's key; answers who trusts the one, and a token signed by the other.
fn identity(folder: &Path) -> anyhow::Result<(TlsConnector, String)> {
    let settings = "[req]\ndistinguished_name = name\n[name]\n[more]\nsubjectAltName = DNS:localhost\nbasicConstraints = CA:FALSE\n";
    std::fs::write(folder.join("openssl.cnf"), settings)?;
    let curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=localhost"];
    let files = ["-keyout", "key.pem", "-out", "certificate.pem", "-config", "openssl.cnf", "-extensions", "more"];
    openssl(folder, &[&["req", "-x509"][..], &curve, &files].concat())?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(folder.join("certificate.pem"))?)?;
    let client = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();

    openssl(folder, &["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", "issuer.pem"])?;
    let modulus = String::from_utf8(openssl(folder, &["rsa", "-in", "issuer.pem", "-noout", "-modulus"])?)?;
    let digits = modulus.trim().strip_prefix("Modulus=").context("no modulus in the output of openssl")?;
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16);
    let modulus = (0..digits.len()).step_by(2).map(byte).collect::<Result<Vec<u8>, _>>()?;
    let base64 = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let keys = json!({"keys": [{"kty": "RSA", "kid": "bench", "n": base64(&modulus), "e": "AQAB"}]});
    std::fs::write(folder.join("keys.json"), keys.to_string())?;

    let ends = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)? + Duration::from_secs(86_400);
    let claims = json!({"iss": "bench", "aud": "dedup", "sub": "bench", "exp": ends.as_secs(), "dedup_role": "use", "dedup_topics": "*"});
    let head = json!({"alg": "RS256", "typ": "JWT", "kid": "bench"});
    let text = format!("{}.{}", base64(head.to_string().as_bytes()), base64(claims.to_string().as_bytes()));
    std::fs::write(folder.join("text"), &text)?;
    let signature = openssl(folder, &["dgst", "-sha256", "-sign", "issuer.pem", "text"])?;
    Ok((TlsConnector::from(Arc::new(client)), format!("{text}.{}", base64(&signature))))
}
