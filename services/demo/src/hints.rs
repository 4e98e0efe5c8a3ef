//! What to try while the demo runs and afterwards, and what to do where it does not start.

use std::convert::Infallible;
use std::time::Duration;

use dedup_testbed::{Error, Region, Testbed};

use crate::screen::say;
use crate::topics::Topic;

/// Where the regions are, and three things to try.
pub fn print(testbed: &Testbed, stays: bool) {
    if let Some(region) = testbed.regions().first() {
        say(&format!("Look at it here:   {}/console\n", region.instances[0].url()));
    }
    for region in testbed.regions() {
        say(&format!("{}   {}/docs", region.name, region.instances[0].url()));
        say(&format!("     psql \"{}\"", region.postgres.dsn("postgres")));
        if let Some(redis) = &region.redis {
            say(&format!("     redis-cli -u {}", redis.url()));
        }
    }
    let [home, .., other] = testbed.regions() else {
        return;
    };
    say("\nTry, in another terminal:\n");
    say("1. Am I the first to handle this key? Ask once, ask again, ask in another region:");
    for region in [home, home, other] {
        say(&format!("   {}", question(region, &format!("{}:hello-1", home.name))));
    }
    let Some(redis) = &home.redis else {
        return;
    };
    say(&format!("2. Take the Redis of {} away. Its repeats are then told by memory and Postgres; no answer changes:", home.name));
    say(&format!("   kill -9 {}", redis.pid()));
    say(&format!("3. Take the Postgres of {0} away. Keys of {0} get 503, but for known duplicates; all other keys go on:", other.name));
    say(&format!("   kill -9 {}", other.postgres.pid()));
    if !stays {
        say("(The demo ends after a while; with --seconds 0 it goes on until Ctrl-C.)");
    }
    say("");
}

fn question(region: &Region, key: &str) -> String {
    format!(
        "curl -s -w '\\n' {}/v1/topics/{}/checks -H 'content-type: application/json' -d '{{\"key\":\"{key}\"}}'",
        region.instances[0].url(),
        Topic::Emails.name(),
    )
}

/// What to try next.
pub fn afterwards() {
    say("\nThree things to try next:");
    say("  make run                          three regions that keep their data, on ports 8080 to 8082");
    say("  make demo ARGS=\"--incident\"      clients that retry heavily for a minute, and the alert that fires");
    say("  make chaos                        everything is broken once; was any key first twice?\n");
}

/// Says from time to time that it takes unusually long; never ends.
pub async fn while_it_takes_long() -> Infallible {
    const AFTER: Duration = Duration::from_secs(20);
    let mut waited = AFTER;
    loop {
        tokio::time::sleep(AFTER).await;
        let folder = std::env::temp_dir();
        say(&format!(
            "  ... {} s so far, where five are usual: is the processor busy, or the disk of {} slow? (TMPDIR=… names another folder.)",
            waited.as_secs(),
            folder.display()
        ));
        waited += AFTER;
    }
}

/// What can be done about the usual reasons; the error itself shows the end of the server's log.
pub fn remedy(error: Error) -> anyhow::Error {
    let text = error.to_string();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let folder = std::env::temp_dir();
    let advice = if has(&["No space left on device"]) {
        Some(format!("there is too little room in {}: make some (1 GB is enough), or name another folder by TMPDIR=…", folder.display()))
    } else if has(&["Permission denied", "permission denied"]) {
        Some(format!(
            "{} must be a folder that other users may enter, since Postgres runs as the user `postgres` where you are root; TMPDIR=… names another",
            folder.display()
        ))
    } else if has(&["Cannot allocate memory", "could not map anonymous shared memory", "out of memory"]) {
        Some("there is too little memory: 1 GB is enough, and --instances 1 takes less".to_owned())
    } else {
        None
    };
    let error = anyhow::Error::new(error);
    match advice {
        Some(advice) => error.context(advice),
        None => error,
    }
}
