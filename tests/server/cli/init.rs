//! `dedup init` takes the addresses of Postgres servers, and prints steps that lead to a working deployment.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use dedup_testbed::{Testbed, wait_until};
use tokio::process::Child;

use crate::homes::tls::Authority;
use crate::repository::documents::{blocks, root};
use crate::support::harness::{dedup_bin, options, run, timeouts};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// Runs `dedup init`, and returns whether it succeeded, its standard output and its standard error.
fn init(directory: &Path, args: &[&str]) -> (bool, String, String) {
    join(directory, args, "")
}

/// Like [`init`], for regions that join an existing deployment with this secret.
fn join(directory: &Path, args: &[&str], secret: &str) -> (bool, String, String) {
    let mut command = Command::new(dedup_bin());
    let output = command.arg("init").args(args).env("DEDUP_SECRET", secret).current_dir(directory).stdin(Stdio::null()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.success(), text(output.stdout), text(output.stderr))
}

/// Writes `tls.crt` and `tls.key` for `localhost`, and `ca.pem`.
fn write_certificate(directory: &Path) {
    let authority = Authority::new();
    let (certificate, key) = authority.certificate("localhost");
    for (name, text) in [("tls.crt", certificate), ("tls.key", key), ("ca.pem", authority.pem())] {
        fs::write(directory.join(name), text).unwrap();
    }
}

#[test]
fn tokens_travel_in_clear_and_the_admin_port_is_open_only_by_choice() {
    let directory = tempfile::tempdir().unwrap();
    write_certificate(directory.path());
    let config = |to: &str, args: &[&str]| {
        let (succeeded, _, error) = init(directory.path(), &[&["--region", "eu=pg", "--to", to], args].concat());
        assert_eq!(succeeded, directory.path().join(to).exists(), "{error}");
        fs::read_to_string(directory.path().join(to).join("eu/eu.toml")).map_err(|_| error)
    };
    assert!(config("none", &[]).unwrap_err().contains("--plain-http"));
    assert!(config("swapped", &["--certificate", "tls.key", "--key", "tls.crt"]).unwrap_err().contains("tls."));
    let plain = config("plain", &["--plain-http"]).unwrap();
    assert!(plain.contains("admin_listen = \"127.0.0.1:9090\"") && !plain.contains("[tls]"), "{plain}");
    let open = config("open", &["--certificate", "tls.crt", "--key", "tls.key", "--admin-listen", "0.0.0.0:9090"]).unwrap();
    assert!(open.contains("admin_listen = \"0.0.0.0:9090\"") && open.contains("admin = true"), "{open}");
}

/// The deployment guide shows exactly the steps that the command prints.
#[test]
fn the_guide_shows_the_printed_steps() {
    let page = fs::read_to_string(root().join("docs/operate/deploy.md")).unwrap();
    let blocks = blocks(&page);
    let index = blocks.iter().position(|block| block.text.starts_with("dedup init")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    write_certificate(directory.path());
    let args = blocks[index].text.replace("\\\n", " ");
    let (_, printed, error) = init(directory.path(), &args.split_whitespace().skip(2).collect::<Vec<_>>());
    assert_eq!(printed, blocks[index + 1].text, "{error}");
}

/// Invalid arguments are reported before any file is written, and existing secrets are never overwritten.
#[test]
fn existing_files_are_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    for (args, error) in [
        (&["--region", "EU=pg"][..], "EU"),
        (&["--region", "eu=pg", "--region", "eu=pg2"], "give each region a unique name"),
        (&["--region", "eu=pg:port"], "not a valid port"),
        (&["--region", "eu=pg", "--redis", "us=redis://r"], "unknown region us"),
        (&["--region", "eu=pg", "--redis", "eu=r:6379"], "redis.url"),
        (&[], "--region"),
    ] {
        let (succeeded, _, printed) = init(directory.path(), &[args, &["--plain-http"]].concat());
        assert!(!succeeded && printed.contains(error), "{args:?}: {printed}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "{args:?}");
    }
    assert!(init(directory.path(), &["--region", "eu=pg", "--plain-http"]).0);
    let secrets = || fs::read_to_string(directory.path().join("deployment/eu/eu.env")).unwrap();
    let before = secrets();
    assert!(!init(directory.path(), &["--region", "eu=pg", "--plain-http"]).0);
    assert_eq!(secrets(), before);

    let (secret, sa) = ("ab".repeat(32), directory.path().join("sa"));
    fs::create_dir(&sa).unwrap();
    assert!(!join(&sa, &["--region", "sa=pg", "--plain-http"], "abc").0, "an invalid secret is rejected");
    assert!(join(&sa, &["--region", "sa=pg", "--plain-http"], &secret).0);
    assert!(fs::read_to_string(sa.join("deployment/sa/sa.env")).unwrap().contains(&format!("DEDUP_SECRET={secret}\n")));
}

/// On a terminal, the command prompts for the values that no flag supplies.
#[test]
fn init_prompts_on_a_terminal() {
    let directory = tempfile::tempdir().unwrap();
    write_certificate(directory.path());
    let command = format!("{} init", dedup_bin().display());
    let mut script = Command::new("script");
    script.args(["-qec", &command, "/dev/null"]).current_dir(directory.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().unwrap();
    let input = "eu us\npg1,pg2:5433\nredis://r:1\npg.us\n\ntls.crt\ntls.key\n";
    std::io::Write::write_all(child.stdin.as_mut().unwrap(), input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let of = |region: &str| fs::read_to_string(directory.path().join(format!("deployment/{region}/{region}.toml"))).unwrap();
    assert!(of("us").contains("host=pg1,pg2 port=5433 ") && of("us").contains("host=pg.us port=5432 "), "{}", of("us"));
    assert!(of("eu").contains("redis://r:1") && !of("us").contains("[redis]") && of("us").contains("[tls]"), "{}", of("us"));
}

/// Emulates `systemctl enable --now NAME@REGION` by running the unit's program with the unit's environment.
fn start_unit(instance: &str, etc: &str) -> Child {
    let (template, region) = instance.split_once('@').unwrap();
    let unit = fs::read_to_string(root().join(format!("infra/systemd/{template}@.service"))).unwrap();
    let of = |name: &str| {
        let value = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap();
        value.replace("%i", region).replace("/etc/dedup", etc)
    };
    let environment = fs::read_to_string(of("EnvironmentFile")).unwrap();
    let program = of("ExecStart");
    let log = fs::File::create(format!("{etc}/{instance}.log")).unwrap();
    let mut command = tokio::process::Command::new(dedup_bin());
    command.args(program.split(' ').skip(1)).env_clear().envs(environment.lines().map(|line| line.split_once('=').unwrap()));
    command.envs(timeouts()).stderr(log).stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

/// Gives a region free ports, because all regions share one machine here. Returns its URL.
fn move_ports(etc: &str, region: &str) -> String {
    let free = || format!("127.0.0.1:{}", dedup_testbed::free_port().unwrap());
    let (address, admin, file) = (free(), free(), format!("{etc}/{region}.toml"));
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("0.0.0.0:8080", &address).replace("127.0.0.1:9090", &admin)).unwrap();
    format!("https://{}", address.replace("127.0.0.1", "localhost"))
}

/// Runs every printed step against three empty Postgres servers. Each region then serves the keys of all regions.
#[test]
fn the_steps_lead_to_three_regions() {
    run(async {
        let testbed = Testbed::start_stores(options(&REGIONS, 0)).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let (bin, etc) = (directory.path().join("bin"), directory.path().join("etc").display().to_string());
        fs::create_dir(&bin).unwrap();
        std::os::unix::fs::symlink(dedup_bin(), bin.join("dedup")).unwrap();
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
        let password = testbed.region("eu").postgres.password();
        let sh = |command: &str| {
            let mut sh = Command::new("sh");
            sh.args(["-c", command])
                .current_dir(directory.path())
                .env("PATH", &path)
                .env("PGPASSWORD", password)
                .env("SSL_CERT_FILE", "ca.pem");
            let output = sh.output().unwrap();
            let printed = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
            assert!(output.status.success(), "{command}\n{printed}");
            printed
        };

        write_certificate(directory.path());
        let mut args = ["--certificate", "tls.crt", "--key", "tls.key"].map(String::from).to_vec();
        for region in REGIONS {
            let port = testbed.region(region).postgres.port();
            // Undo the testbed's own setup.
            sh(&format!(
                "psql 'host=127.0.0.1 port={port} user=postgres dbname=postgres' -c 'DROP DATABASE dedup' -c 'DROP ROLE dedup_owner'"
            ));
            args.extend(["--region".to_owned(), format!("{region}=127.0.0.1:{port}")]);
        }
        let redis = testbed.region("eu").redis.as_ref().unwrap();
        args.extend(["--redis".to_owned(), format!("eu=redis://127.0.0.1:{}", redis.port())]);
        let (succeeded, steps, error) = init(directory.path(), &args.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(succeeded, "{error}");
        for file in ["ops.token", "eu/bootstrap.sql", "eu/owner.env", "eu/eu.env", "eu/eu.janitor.env", "eu/tls.key"] {
            let mode = fs::metadata(directory.path().join("deployment").join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file}");
        }
        let env = directory.path().join("deployment/eu/eu.env");
        let text = fs::read_to_string(&env).unwrap();
        fs::write(&env, text.replace("DEDUP_REDIS_PASSWORD=", &format!("DEDUP_REDIS_PASSWORD={}", redis.password()))).unwrap();

        sh(&format!("sed -i 's|/etc/dedup|{etc}|' deployment/*/*.toml"));

        let (mut units, mut urls) = (Vec::new(), Vec::new());
        for step in steps.lines().filter_map(|line| line.strip_prefix("   ")) {
            if let Some(instances) = step.strip_prefix("systemctl enable --now ") {
                let region = instances.rsplit('@').next().unwrap();
                urls.push(move_ports(&etc, region));
                units.extend(instances.split(' ').map(|instance| start_unit(instance, &etc)));
                wait_until("it is healthy", Duration::from_secs(60), || async {
                    let mut healthcheck = Command::new(dedup_bin());
                    let output = healthcheck.args(["healthcheck", "--config"]).arg(format!("{etc}/{region}.toml")).output().unwrap();
                    if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
                })
                .await;
            } else if !step.starts_with("groupadd") {
                // The suite `systemd` runs these steps with a real group.
                let step = step.replace("-g dedup-secrets", "").replace("/etc/systemd", "systemd").replace("/etc/dedup", &etc);
                sh(&step.replace("https://HOST:8080", urls.first().map_or("", String::as_str)));
            }
        }
        assert_eq!((urls.len(), units.len()), (3, 6), "{steps}");

        for (n, url) in urls.iter().enumerate() {
            let filter = format!(
                "printf 'eu:1\\nus:1\\nap:1\\n' | dedup filter --url {url} --token-file deployment/ops.token --topic orders 2>/dev/null"
            );
            assert_eq!(sh(&filter), if n == 0 { "eu:1\nus:1\nap:1\n" } else { "" });
        }
        for region in REGIONS {
            wait_until("its janitor leads", Duration::from_secs(20), || async {
                let log = fs::read_to_string(format!("{etc}/dedup-janitor@{region}.log")).unwrap();
                if log.contains("\"became leader\"") { Ok(()) } else { Err(log) }
            })
            .await;
        }
        for unit in &mut units {
            unit.kill().await.unwrap();
        }
        testbed.stop().await.unwrap();
    });
}
