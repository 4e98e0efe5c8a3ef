//! Configuration loading: the shipped sample, error messages, and the redaction of secrets.

use dedup_runtime::config::{LimitsConfig, LogFormat, Role};
use dedup_runtime::{Config, Environment};
use secrecy::ExposeSecret;

const SAMPLE: &str = include_str!("../../../infra/dedup.toml");

const SMALL: &str = r#"
region = "eu"
[[homes]]
name = "eu"
region = "eu"
prefixes = ["eu"]
postgres = "host=localhost user=dedup dbname=dedup"
"#;

/// Returns an environment with these variables.
fn env(variables: &[(&str, &str)]) -> Environment {
    variables.iter().copied().collect()
}

fn errors(text: &str) -> String {
    Config::parse(text, &env(&[])).expect_err("the configuration is invalid").to_string()
}

#[test]
fn the_shipped_sample_is_read_and_equals_the_defaults() {
    let config = Config::parse(SAMPLE, &env(&[])).expect("the sample is valid");
    assert_eq!(config.process.instance, "eu-1");
    assert_eq!(config.process.listen.to_string(), "127.0.0.1:8080");
    assert_eq!(config.homes.len(), 2);
    assert_eq!(config.own_homes().count(), 1);
    assert_eq!(config.limits, LimitsConfig::default());

    let small = Config::parse(SMALL, &env(&[])).expect("the small text is valid");
    assert_eq!(config.process, small.process);
    assert_eq!(config.log, small.log);
    assert_eq!(config.log.format, LogFormat::Json);
    assert_eq!(config.local, small.local);
    assert_eq!(config.filters, small.filters);
    assert_eq!(format!("{:?}", config.janitor), format!("{:?}", small.janitor));
    assert_eq!(config.telemetry, small.telemetry);
    assert_eq!(config.homes[0].connections, small.homes[0].connections);
    assert_eq!(config.homes[0].queue_items, small.homes[0].queue_items);
}

#[test]
fn the_sample_shows_every_setting() {
    // The error of `deny_unknown_fields` lists every setting. Each must appear in the sample, at least as a comment.
    for table in [
        "",
        "[log]\n",
        "[limits]\n",
        "[local]\n",
        "[filters]\n",
        "[janitor]\n",
        "[[homes]]\n",
        "[redis]\n",
        "[tls]\n",
        "[[callers]]\n",
        "[jwt]\n",
        "[telemetry]\n",
    ] {
        let message = errors(&format!("{table}no_such_setting = 1\n"));
        for setting in message.split('`').skip(3).step_by(2) {
            assert!(
                SAMPLE.contains(&format!("{setting} = ")) || SAMPLE.contains(&format!("[{setting}]")),
                "{setting} is not in the sample"
            );
        }
    }
}

#[test]
fn all_unknown_settings_are_named_at_once_with_their_lines() {
    let message = errors(
        "region = \"eu\"\nregoin = \"eu\"\n[limits]\nkey_byte = 1\nkey_bytes = 100\nbatch = 2\n[nothing]\na = 1\nb = 2\n[[homes]]\nnaem = \"eu\"\n",
    );
    for named in ["regoin (line 2)", "limits.key_byte (line 4)", "limits.batch (line 6)", "nothing (line 7)", "homes[0].naem (line 11)"] {
        assert!(message.contains(named), "{named}: {message}");
    }
    assert_eq!(message.lines().count(), 5, "{message}");
}

#[test]
fn all_errors_are_reported_at_once_by_name() {
    let message = errors(
        r#"
        region = "EU!"
        listen = "0.0.0.0:8080"
        http_workers = -1
        [log]
        level = "inof"
        [limits]
        lease_ms_min = 5000
        lease_ms_max = 4000
        [[homes]]
        name = "eu"
        region = "EU!"
        prefixes = ["eu"]
        postgres = "host=localhost user=dedup dbname=dedup password=hunter2"
        [[homes]]
        name = "eu"
        region = "us"
        prefixes = ["us", "eu"]
        postgres = "postgres://localhost/dedup"
        connections = 99
        [redis]
        url = "redis://:hunter2@localhost:6379"
        "#,
    );
    for field in [
        "region:",
        "listen:",
        "http_workers:",
        "log.level:",
        "limits.lease_ms_min:",
        "homes[0].postgres:",
        "homes[1].name:",
        "homes[1].prefixes:",
        "homes[1].postgres:",
        "homes[1].connections:",
        "redis.url:",
    ] {
        assert!(message.lines().any(|line| line.starts_with(field)), "{field} is missing in:\n{message}");
    }
    assert!(message.contains("loopback only"), "{message}");
    assert!(message.contains("between 0 and 256"), "the allowed range is shown: {message}");
    assert!(!message.contains("hunter2"), "{message}");
}

#[test]
fn a_misspelt_setting_is_rejected_with_its_name_and_line() {
    let message = errors(&format!("{SMALL}conections = 4\n"));
    assert!(message.contains("homes[0].conections") && message.contains("line 8") && message.contains("`connections`"), "{message}");
    let message = errors("region = \"eu\"\nlisten = \"127.0.0.1:80\n");
    assert!(message.contains("line 2"), "{message}");
    let message = errors("region = 7");
    assert!(message.contains("region (line 1)") && message.contains("string"), "{message}");
}

#[test]
fn a_password_in_the_file_is_not_echoed() {
    let message = errors(&format!("{SMALL}password = \"hunter2\"\n"));
    assert!(message.contains("password") && !message.contains("hunter2"), "{message}");
}

#[test]
fn an_invalid_connection_string_is_an_error() {
    let message = errors(&SMALL.replace("host=localhost", "host=localhost port=x"));
    assert!(message.contains("homes[0].postgres: is not valid") && message.contains("port"), "{message}");
}

#[test]
fn missing_settings_are_reported_as_required() {
    let message = errors(&SMALL.replacen("name = \"eu\"", "", 1));
    assert!(message.contains("homes[0].name: is required"), "{message}");
    let message = errors(&format!("{SMALL}[[callers]]\n"));
    for field in ["callers[0].name: is required", "callers[0].role: is required", "callers[0].token_sha256: is required"] {
        assert!(message.contains(field), "{field} is missing in:\n{message}");
    }
}

#[test]
fn own_region_needs_a_home() {
    let message = errors(&SMALL.replacen("\"eu\"", "\"ap\"", 1));
    assert!(message.starts_with("homes: ") && message.contains("\"ap\""), "{message}");
    let message = errors("");
    assert!(message.starts_with("region: is required") && message.contains("homes: is required"), "{message}");
}

#[test]
fn a_non_loopback_address_needs_callers() {
    let entry = format!(
        "[[callers]]\nname = \"a\"\ntoken_sha256 = \"{}\"\nrole = \"operate\"\ntopics = [\"pay*\", \"orders\", \"machine/o*\"]\n",
        "ab".repeat(32)
    );
    let open = format!("listen = \"0.0.0.0:0\"\n{SMALL}");
    assert!(errors(&open).contains("without authentication the service binds to loopback only"));
    let config = Config::parse(&format!("{open}{entry}"), &env(&[])).expect("with a caller it may listen everywhere");
    let caller = &config.callers[0];
    assert!(Role::Use < caller.role && caller.role < Role::Admin);
    let allowed = |topic: &str| caller.topics.iter().any(|pattern| pattern.matches(topic));
    assert!(allowed("payments") && allowed("orders") && !allowed("orders2") && !allowed("x"));
    assert!(allowed("machine/order") && !allowed("machine/payments"), "a machine is granted by its whole name");
    let wrong = errors(&format!("{open}{}", entry.replace("machine/o*", "other/o*")));
    assert!(wrong.starts_with("callers[0].topics"), "{wrong}");
    assert!(!format!("{config:?}").contains("171"), "0xab = 171 would be the digest's bytes");
}

#[test]
fn two_callers_with_one_token_are_rejected() {
    let caller = |name: &str| format!("[[callers]]\nname = \"{name}\"\ntoken_sha256 = \"{}\"\nrole = \"use\"\n", "0f".repeat(32));
    let message = errors(&format!("{SMALL}{}{}", caller("a"), caller("b")));
    assert!(message.starts_with("callers[1].token_sha256"), "{message}");
}

#[test]
fn secrets_come_from_the_environment_and_stay_hidden() {
    let secret = "c0ffee00".repeat(8);
    let env = env(&[("DEDUP_SECRET", &secret), ("DEDUP_HOME_EU_2_PASSWORD", "open-sesame"), ("DEDUP_REDIS_PASSWORD", "swordfish")]);
    let text = format!("{}[redis]\nurl = \"redis://localhost:6379\"\n", SMALL.replace("name = \"eu\"", "name = \"eu-2\""));
    let config = Config::parse(&text, &env).expect("the text is valid");
    assert_eq!(config.secret.as_ref().expect("it is set").expose_bytes()[..2], [0xc0, 0xff]);
    assert_eq!(config.homes[0].password.as_ref().expect("it is set").expose_secret(), "open-sesame");
    let shown = format!("{config:?} {} {}", config.redacted_summary(), config.to_toml());
    for secret in ["c0ffee", "192, 255", "open-sesame", "swordfish"] {
        assert!(!shown.contains(secret), "{secret} shows in {shown}");
    }
}

#[test]
fn instances_that_share_a_file_are_named_by_the_environment() {
    let of = |name: &str| env(&[("DEDUP_INSTANCE", name)]);
    let text = format!("instance = \"eu-7\"\n{SMALL}");
    assert_eq!(Config::parse(&text, &env(&[])).expect("valid").process.instance, "eu-7");
    assert_eq!(Config::parse(&text, &of("dedup-5d4f-x2")).expect("valid").process.instance, "dedup-5d4f-x2");
    assert_eq!(Config::parse(&text, &of("")).expect("valid").process.instance, "eu-7", "empty counts as unset");
    assert!(Config::parse(SMALL, &of("a b")).expect_err("a space").to_string().contains("DEDUP_INSTANCE"));
}

#[test]
fn a_secret_of_the_wrong_length_names_its_variable() {
    let of = |value: &str| env(&[("DEDUP_SECRET", value)]);
    let message = Config::parse(SMALL, &of("c0ffee")).expect_err("it is too short").to_string();
    assert!(message.starts_with("DEDUP_SECRET: ") && !message.contains("c0ffee"), "{message}");
    assert!(Config::parse(SMALL, &of("")).expect("empty counts as unset").secret.is_none());
}

#[test]
fn the_file_is_read_from_disk() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), SMALL).expect("it can be written");
    assert!(Config::load(file.path(), &env(&[])).is_ok());
    let message = Config::load("no/such/file.toml", &env(&[])).expect_err("there is no such file").to_string();
    assert!(message.starts_with("no/such/file.toml: "), "{message}");
}

#[test]
fn quoted_connection_values_are_understood() {
    let with = |postgres: &str| Config::parse(&SMALL.replace("host=localhost user=dedup dbname=dedup", postgres), &env(&[]));
    assert!(with("host='/run/post gres' user = 'a\\\\'b' dbname=d").is_ok());
    assert!(with("host=h user=u dbname='password=x'").is_ok(), "a value is not a keyword");
    assert!(with("host=h user=u dbname='open").is_err());
    assert!(with("host=h user=u").is_err());
}

/// Every setting has a variable, including lists and their entries. Values other than strings use TOML syntax.
#[test]
fn any_setting_may_come_from_the_environment() {
    let digest = "ab".repeat(32);
    let config = Config::parse(
        "instance = \"eu-7\"\n[limits]\nbatch_items = 7",
        &env(&[
            ("DEDUP_REGION", "eu"),
            ("DEDUP_INSTANCE", "12"),
            ("DEDUP_ALLOWED_HOSTS", "[\"a\", \"b\"]"),
            ("DEDUP_LIMITS__BATCH_ITEMS", "10"),
            ("DEDUP_TELEMETRY__PROMETHEUS", "false"),
            ("DEDUP_HOMES", "[{name = \"eu\", region = \"eu\", prefixes = [\"eu\"], postgres = \"host=h user=u dbname=d\"}]"),
            ("DEDUP_HOMES__0__QUEUE_ITEMS", "500"),
            ("DEDUP_CALLERS__0__NAME", "a"),
            ("DEDUP_CALLERS__0__ROLE", "use"),
            ("DEDUP_CALLERS__0__TOKEN_SHA256", &digest),
            ("DEDUP_REDIS__URL", "redis://r"),
            ("DEDUP_REDIS_PASSWORD", "swordfish"),
            ("DEDUP_PORT_8080_TCP", "for another program"),
        ]),
    );
    let config = config.expect("it is valid");
    assert_eq!((config.process.instance.as_str(), config.process.allowed_hosts.len()), ("12", 2));
    assert_eq!((config.limits.batch_items, config.telemetry.prometheus, config.homes[0].queue_items), (10, false, 500));
    assert_eq!((config.callers.len(), config.redis.expect("Redis is configured").url.as_str()), (1, "redis://r"));

    let wrong = env(&[
        ("DEDUP_LIMITS__BATCH_ITMES", "10"),
        ("DEDUP_LIMITS__KEY_BYTES", "many"),
        ("DEDUP_HOMES__2__NAME", "us"),
        ("DEDUP_REGION__X", "us"),
    ]);
    let message = Config::parse(SMALL, &wrong).expect_err("four errors").to_string();
    for (variable, why) in [
        ("DEDUP_LIMITS__BATCH_ITMES: ", "`batch_items`"),
        ("DEDUP_LIMITS__KEY_BYTES: ", "i64"),
        ("DEDUP_HOMES__2__NAME: ", "the next free index is 1"),
        ("DEDUP_REGION__X: ", "string"),
    ] {
        assert!(message.lines().any(|line| line.starts_with(variable) && line.contains(why)), "{variable}{why} is missing in:\n{message}");
    }
    let message = Config::parse(SMALL, &env(&[("DEDUP_HOMES__0__CONNECTIONS", "99")])).expect_err("too many").to_string();
    assert!(message.starts_with("DEDUP_HOMES__0__CONNECTIONS: 99 is out of range"), "{message}");
}

#[test]
fn the_error_for_an_invalid_collector_url_omits_its_password() {
    let invalid = env(&[("DEDUP_TELEMETRY__OTLP_ENDPOINT", "grpc://me:swordfish@collector:4317")]);
    let message = Config::parse(SMALL, &invalid).expect_err("the scheme is wrong").to_string();
    assert!(message.contains("must be an HTTP or HTTPS URL") && !message.contains("swordfish"), "{message}");
}

/// The displayed settings parse to an equivalent configuration, apart from the hidden secrets.
#[test]
fn the_effective_settings_round_trip() {
    let more = format!("[[callers]]\nname = \"a\"\ntoken_sha256 = [\"{}\", \"{}\"]\nrole = \"use\"\n", "ab".repeat(32), "cd".repeat(32));
    let text = format!("{}\n{more}", SAMPLE.replace("# otlp_endpoint = \"http://", "otlp_endpoint = \"http://me:swordfish@"));
    let config = Config::parse(&text, &env(&[])).expect("valid");
    let shown = config.to_toml();
    assert!(!["abab", "cdcd", "swordfish"].iter().any(|secret| shown.contains(secret)), "{shown}");
    let whole = shown.replace("[\"(hidden)\", \"(hidden)\"]", &format!("\"{}\"", "ef".repeat(32)));
    let again = Config::parse(&whole, &env(&[])).unwrap_or_else(|error| panic!("{error}\n{shown}"));
    assert_eq!(config.needs_restart(&again), Vec::<String>::new());
    let other = text.replace("key_bytes = 512", "key_bytes = 99").replace("stalled_ms = 30000", "stalled_ms = 9000");
    let other = Config::parse(&other.replace("level = \"info\"", "level = \"warn\""), &env(&[])).expect("valid");
    assert_eq!(config.needs_restart(&other), ["limits.stalled_ms"]);
    let new = Config::parse(SMALL, &env(&[])).expect("valid").needs_restart(&config);
    for path in ["homes", "redis", "telemetry.otlp_endpoint"] {
        assert!(new.iter().any(|changed| changed == path), "{path} is new: {new:?}");
    }
}
