//! Connection strings, certificates, host lists and poolers.

use std::time::Duration;

use dedup_testbed::{Mode, Options, Pooling, Proxy, Testbed};
use serde_json::json;
use tokio::process::Command;

use super::{dedup, direct, expect, one_home, reload};
use crate::homes::tls::{Authority, restart_with, serve_tls};
use crate::support::api::{check, claim, complete, topic};
use crate::support::harness::{dedup_command, run};

/// Starts a home that accepts only TLS for the service. Returns it with the path of its CA's certificate.
async fn tls_home(authority: &Authority, method: &str) -> (Testbed, String) {
    let testbed = Testbed::start(Options { borrows_homes: false, ..one_home(0) }).await.unwrap();
    let postgres = &testbed.region("eu").postgres;
    let (data, root) = (testbed.dir().join("eu/postgres"), testbed.dir().join("eu/postgres/root.pem"));
    std::fs::write(&root, authority.pem()).unwrap();
    let hba = std::fs::read_to_string(data.join("pg_hba.conf")).unwrap();
    std::fs::write(data.join("pg_hba.conf"), format!("hostnossl all dedup_svc all reject\nhostssl all dedup_svc all {method}\n{hba}"))
        .unwrap();
    postgres.connect("postgres").await.batch_execute("ALTER SYSTEM SET ssl_ca_file = 'root.pem'").await.unwrap();
    serve_tls(postgres, authority.certificate("db.test")).await;
    (testbed, root.display().to_string())
}

#[test]
fn providers_urls_and_tls_options_are_honoured() {
    run(async {
        let (testbed, root) = tls_home(&Authority::new(), "scram-sha-256").await;
        let port = testbed.region("eu").postgres.port();
        let other = testbed.dir().join("other.pem");
        std::fs::write(&other, Authority::new().pem()).unwrap();
        let url = |host: &str, query: &str| format!("postgresql://dedup_svc@{host}:{port}/dedup?hostaddr=127.0.0.1&{query}");
        for (postgres, succeeds, phrase) in [
            (
                url("db.test", &format!("sslmode=verify-full&sslrootcert={root}&target_session_attrs=primary&gssencmode=disable")),
                true,
                "0 errors",
            ),
            (url("db.test", &format!("sslmode=require&channel_binding=require&sslrootcert={root}")), true, "0 errors"),
            (url("db.test", &format!("sslmode=disable&sslrootcert={root}")), true, "sslmode=disable is ignored"),
            (url("other.test", &format!("sslmode=verify-ca&sslrootcert={root}")), true, "0 errors"),
            (url("localhost", "sslmode=require"), true, "0 errors"),
            (url("localhost", "sslmode=require&options=-c%20synchronous_commit%3Dlocal"), true, "synchronous_commit on"),
            (url("localhost", "sslmode=require&options=-c%20synchronous_commit%3Dremote_apply"), true, "synchronous_commit remote_apply"),
            (url("localhost", "sslmode=prefer"), false, "no encryption"),
            (url("db.test", "sslmode=require"), false, "add sslrootcert=FILE"),
            (url("other.test", &format!("sslmode=require&sslrootcert={root}")), false, "subject alternative names"),
            (url("db.test", &format!("sslmode=verify-ca&sslrootcert={}", other.display())), false, "certificate"),
            (url("db.test", "sslrootcert=missing.pem"), false, "cannot read sslrootcert missing.pem"),
            (url("db.test", "sslcrl=list.pem"), false, "`sslcrl` is not supported"),
        ] {
            expect(&mut dedup(&testbed, &postgres, "", &["doctor"]), succeeds, phrase).await;
        }
        let mut doctor = dedup(&testbed, &url("db.test", "sslmode=require"), "", &["doctor"]);
        expect(doctor.env("SSL_CERT_FILE", "missing.pem"), false, "check SSL_CERT_FILE").await;

        let server = testbed.region("eu").postgres.connect("postgres").await;
        let version: i32 = server.query_one("SELECT current_setting('server_version_num')::int", &[]).await.unwrap().get(0);
        let direct_tls = url("db.test", &format!("sslmode=require&sslnegotiation=direct&sslrootcert={root}"));
        expect(&mut dedup(&testbed, &direct_tls, "", &["doctor"]), version >= 170_000, "connection").await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn client_certificates_and_unusual_server_certificates() {
    run(async {
        let authority = Authority::new();
        let (testbed, root) = tls_home(&authority, "cert").await;
        let (postgres, dir) = (&testbed.region("eu").postgres, testbed.dir());
        let (certificate, key) = authority.common_name_certificate("dedup_svc");
        std::fs::write(dir.join("client.pem"), certificate + &key).unwrap();
        let server = format!("host=db.test hostaddr=127.0.0.1 port={} user=dedup_svc dbname=dedup sslrootcert={root}", postgres.port());
        let client = format!("{server} sslcert={0} sslkey={0}", dir.join("client.pem").display());
        let doctor = |postgres: &str| dedup(&testbed, postgres, "", &["doctor"]);
        expect(&mut doctor(&server), false, "client certificate").await;
        expect(&mut doctor(&client), true, "0 errors").await;

        serve_tls(postgres, authority.common_name_certificate("project:instance")).await;
        expect(&mut doctor(&client), false, "use sslmode=verify-ca").await;
        expect(&mut doctor(&format!("{client} sslmode=verify-ca")), true, "0 errors").await;

        let script = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db.test -keyout key.pem -out own.pem";
        expect(Command::new("sh").args(["-c", script]).current_dir(dir), true, "").await;
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
        serve_tls(postgres, (read("own.pem"), read("key.pem"))).await;
        expect(&mut doctor(&client.replace(&root, dir.join("own.pem").to_str().unwrap())), false, "CA:FALSE").await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_silent_host_does_not_hide_the_next_one() {
    run(async {
        let testbed = Testbed::start(one_home(0)).await.unwrap();
        let port = testbed.region("eu").postgres.port();
        let silent = Proxy::start(port).await.unwrap();
        silent.set_mode(Mode::LoseBoth);
        let login = "user=dedup_svc dbname=dedup connect_timeout=2";
        let both = format!("host=127.0.0.1,127.0.0.1 port={},{port} {login}", silent.port());
        // The order of hosts is random.
        while silent.accepted() < 4 {
            expect(&mut dedup(&testbed, &both, "durable_storage = true", &["doctor"]), true, "0 errors").await;
        }
        let alone = format!("host=127.0.0.1 port={} {login}", silent.port());
        expect(&mut dedup(&testbed, &alone, "", &["doctor"]), false, &format!("within {:?}", Duration::from_secs(2))).await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn a_session_pooler_gets_the_session_settings() {
    run(async {
        for pooling in [Pooling::Session, Pooling::SessionIgnoringOptions] {
            let testbed = Testbed::start(Options { pooler: Some(pooling), ..one_home(1) }).await.unwrap();
            let (postgres, instance) = (&testbed.region("eu").postgres, &testbed.region("eu").instances[0]);
            // This fails every claim of a session that lacks the settings.
            let guard = "CREATE FUNCTION public.guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                  ASSERT current_setting('idle_in_transaction_session_timeout') = '10s';
                  ASSERT current_setting('synchronous_commit') = 'on';
                  ASSERT current_setting('client_min_messages') = 'warning'; RETURN NULL; END $$;
                ALTER ROLE dedup_svc SET client_min_messages = error;
                ALTER ROLE dedup_svc SET synchronous_commit = off;
                CREATE TRIGGER guard AFTER INSERT ON dedup.claims FOR EACH ROW EXECUTE FUNCTION public.guard()";
            postgres.connect("postgres").await.batch_execute(guard).await.unwrap();
            let (own, pooled) = (format!("port={}", postgres.port()), format!("port={}", postgres.port_for("dedup_caller")));
            expect(&mut dedup(&testbed, &direct(postgres).replace(&own, &pooled), "", &["doctor"]), true, "LISTEN works").await;
            restart_with(instance, &[(&own, pooled)]).await;
            let (url, name) = (instance.url(), topic(&instance.url(), "pooled").await);
            let token = claim(&url, &name, json!({"key": "eu:1"})).await.is("first").text("claim_token");
            assert_eq!(complete(&url, &token).await.status, 200);
            check(&url, &name, json!({"key": "eu:1"})).await.is("duplicate");
            testbed.stop().await.unwrap();
        }
    });
}

#[test]
fn a_transaction_pooler_is_rejected_before_any_setting_leaks() {
    run(async {
        for pooling in [Pooling::Transaction, Pooling::TransactionIgnoringOptions] {
            let testbed = Testbed::start(Options { pooler: Some(pooling), ..one_home(0) }).await.unwrap();
            let postgres = &testbed.region("eu").postgres;
            // The application leaves two server connections behind, each with a setting that dedup also uses.
            let applications = [postgres.connect("dedup_caller").await, postgres.connect("dedup_caller").await];
            for statement in ["BEGIN; SET jit = off; SET synchronous_commit = local", "COMMIT"] {
                for application in &applications {
                    application.batch_execute(statement).await.unwrap();
                }
            }
            let pooled = format!("host=127.0.0.1 port={} user=dedup_caller dbname=dedup", postgres.port_for("dedup_caller"));
            for command in ["doctor", "migrate"] {
                expect(&mut dedup(&testbed, &pooled, "", &[command]), false, "is a transaction pooler").await;
            }
            for application in &applications {
                let setting = application.query_typed_one("SHOW idle_in_transaction_session_timeout", &[]).await.unwrap();
                assert_eq!(setting.get::<_, &str>(0), "0");
                let setting = application.query_typed_one("SHOW synchronous_commit", &[]).await.unwrap();
                assert_eq!(setting.get::<_, &str>(0), "local");
            }
            testbed.stop().await.unwrap();
        }
    });
}

#[test]
fn several_hosts_without_a_synchronous_standby_are_refused() {
    run(async {
        let testbed = Testbed::start(one_home(1)).await.unwrap();
        let port = testbed.region("eu").postgres.port();
        let hosts = format!("host=127.0.0.1,127.0.0.1 port={port},{} user=dedup_svc dbname=dedup", dedup_testbed::free_port().unwrap());
        let mut serve = dedup(&testbed, &hosts, "", &["serve"]);
        expect(serve.env("DEDUP_LISTEN", "127.0.0.1:0"), false, "synchronous_standby_names is empty").await;
        let doctor = dedup(&testbed, &hosts, "durable_storage = true", &["doctor"]).output().await.unwrap();
        assert!(!String::from_utf8_lossy(&doctor.stdout).contains("synchronous_standby_names is empty"), "{doctor:?}");
    });
}

#[test]
fn durable_storage_waives_only_the_checks_of_the_disk() {
    run(async {
        let mut options = one_home(1);
        options.postgres_settings = ["fsync", "full_page_writes"].map(|name| (name.to_owned(), "off".to_owned())).to_vec();
        options.env.push(("DEDUP_HOMES__0__DURABLE_STORAGE".into(), "true".into()));
        let testbed = Testbed::start(options).await.unwrap();
        let (postgres, url) = (&testbed.region("eu").postgres, testbed.region("eu").instances[0].url());
        let name = topic(&url, "durable").await;
        check(&url, &name, json!({"key": "eu:1"})).await.is("first");
        let doctor = |settings| dedup(&testbed, &direct(postgres), settings, &["doctor"]);
        expect(&mut doctor(""), false, "set durable_storage = true").await;
        expect(&mut doctor("durable_storage = true"), true, "0 errors, 0 warnings").await;

        postgres.connect("postgres").await.batch_execute("ALTER SYSTEM SET synchronous_standby_names = '*'").await.unwrap();
        reload(postgres).await;
        expect(&mut doctor("durable_storage = true"), false, "split brain").await;
        testbed.stop().await.unwrap();
    });
}

#[test]
fn init_takes_urls_and_host_lists_and_never_shows_a_password() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let init = |to: &str, args: &[&str]| {
            let mut command = dedup_command();
            command.args(["init", "--plain-http", "--to", to]).args(args).current_dir(dir.path());
            command
        };
        let url = "eu=postgresql://doadmin:secretpw@db.example.net:25060/defaultdb?sslmode=require";
        let admin = "psql \"host=db.example.net port=25060 user=doadmin dbname=defaultdb sslmode=require\"";
        let printed = expect(&mut init("good", &["--region", url, "--region", "us=pg1:5432,pg2:5433"]), true, admin).await;
        let config = std::fs::read_to_string(dir.path().join("good/eu/eu.toml")).unwrap();
        assert!(config.contains("host=db.example.net port=25060 user=dedup_svc dbname=dedup sslmode=require"), "{config}");
        assert!(config.contains("host=pg1,pg2 port=5432,5433 "), "{config}");
        assert!(!format!("{printed}{config}").contains("secretpw"));
        for args in [
            &["--region", &url[3..]][..],
            &["--region", "eu=mysql://u:secretpw@db/x"],
            &["--region", "eu=u:secretpw@db"],
            &["--region", "eu=postgres://u:secretpw@db/x?foo=1"],
            &["--region", "eu=db", "--redis", "eu=redis://:secretpw@cache"],
        ] {
            let error = expect(&mut init("bad", args), false, "").await;
            assert!(!error.contains("secretpw") && !dir.path().join("bad").exists(), "{error}");
        }
    });
}
