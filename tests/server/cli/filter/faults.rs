//! The filter, the service or the home fails during a run.

use dedup_testbed::Testbed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::runs::{BackgroundRun, command, events, file, filter, first_occurrences, id, run_id, topic};
use crate::support::harness::{options, run, shared};

/// The filter is killed twice with requests in flight. The resumed run prints exactly what an uninterrupted run would have printed, and a
/// new run then prints nothing.
#[test]
fn a_resumed_run_prints_what_an_uninterrupted_one_would_have() {
    run(async {
        let testbed = shared().await;
        let (topic, input) = (topic("resume"), events(30_000));
        let path = file(testbed, &topic, &input);
        let expected = first_occurrences(input.lines(), id);
        let mut args = vec!["--region", "eu", "--key", "/id", "--batch", "50", "--resume", "mine-1"];
        for share in [5, 2] {
            let mut killed = BackgroundRun::start(testbed, &topic, &path, &args);
            killed.wait_for_output(expected.len() / share).await;
            killed.child.kill().await.unwrap();
            let killed = killed.out();
            assert!(killed.len() < expected.len(), "the filter finished before it was killed");
            assert!(expected.starts_with(&killed), "the partial output is a prefix of the expected output");
        }
        let resumed = BackgroundRun::start(testbed, &topic, &path, &args).wait().await;
        assert_eq!(resumed.code, Some(0), "{}", resumed.err);
        assert!(resumed.out == expected, "{} bytes instead of {}: {}", resumed.out.len(), expected.len(), resumed.err);
        args.truncate(6);
        let new_run = BackgroundRun::start(testbed, &topic, &path, &args).wait().await;
        assert_eq!((new_run.code, new_run.out.as_str()), (Some(0), ""), "{}", new_run.err);
    });
}

/// The output is exact even if the service and Postgres are killed and restarted repeatedly during the run.
#[test]
fn slow_restarts_of_the_service_and_postgres_do_not_change_the_output() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let region = testbed.region("eu");
        let (topic, input) = (topic("dying"), events(60_000));
        let path = file(&testbed, &topic, &input);
        let expected = first_occurrences(input.lines(), id);
        let running = BackgroundRun::start(&testbed, &topic, &path, &["--region", "eu", "--key", "/id", "--batch", "50"]);
        for round in 1..=4 {
            running.wait_for_output(expected.len() * round / 6).await;
            if round % 2 == 1 {
                region.instances[0].kill9().await;
                region.instances[0].start().await.unwrap();
            } else {
                region.postgres.kill9().await;
                region.postgres.start().await.unwrap();
            }
        }
        let output = running.wait().await;
        assert_eq!(output.code, Some(0), "{}", output.err);
        assert!(output.out == expected, "{} bytes instead of {}: {}", output.out.len(), expected.len(), output.err);
        assert!(
            output.err.contains("retrying for up to") && output.err.contains("is available again"),
            "the faults interrupted the run: {}",
            output.err
        );
        testbed.stop().await.unwrap();
    });
}

/// If the service stays down beyond `--retry-seconds`, the run exits with code 4. It has printed a prefix of the expected output in whole
/// lines, and a working command to resume.
#[test]
fn an_unreachable_service_gives_exit_code_4_and_the_run_can_be_resumed() {
    run(async {
        let testbed = Testbed::start(options(&["eu"], 1)).await.unwrap();
        let instance = &testbed.region("eu").instances[0];
        let (topic, input) = (topic("gone"), events(30_000));
        let path = file(&testbed, &topic, &input);
        let expected = first_occurrences(input.lines(), id);
        let args = ["--region", "eu", "--key", "/id", "--batch", "50", "--retry-seconds", "1"];
        let running = BackgroundRun::start(&testbed, &topic, &path, &args);
        running.wait_for_output(expected.len() / 3).await;
        instance.kill9().await;
        let interrupted = running.wait().await;
        assert_eq!(interrupted.code, Some(4), "{}", interrupted.err);
        assert!(expected.starts_with(&interrupted.out) && interrupted.out.ends_with('\n') && interrupted.out.len() < expected.len());
        let run_id = run_id(&interrupted.err);
        assert!(
            interrupted.err.contains(&format!("to resume, run the same command on the same input with --resume {run_id}")),
            "{}",
            interrupted.err
        );
        // A service that is down from the start gives the same exit code.
        let unreachable = BackgroundRun::start(&testbed, "another", &path, &args).wait().await;
        assert_eq!((unreachable.code, unreachable.out.as_str()), (Some(4), ""), "{}", unreachable.err);
        instance.start().await.unwrap();
        let resumed = BackgroundRun::start(&testbed, &topic, &path, &[&args[..], &["--resume", &run_id]].concat()).wait().await;
        assert_eq!(resumed.code, Some(0), "{}", resumed.err);
        assert!(resumed.out == expected, "{} bytes instead of {}: {}", resumed.out.len(), expected.len(), resumed.err);
        testbed.stop().await.unwrap();
    });
}

/// Archives do not store which run a key was granted to. A run that is resumed after its keys were archived therefore exits with code 5,
/// instead of silently omitting their lines.
#[test]
fn a_run_resumed_too_late_says_so() {
    run(async {
        let mut cold = crate::cold::Cold::start("warm_ms = 0\n").await;
        let topic = crate::support::api::topic_with(&cold.url(), "late", serde_json::json!({"window_ms": 30 * 86_400_000_i64})).await;
        let input: String = (0..50).map(|n| format!("eu:{n}\n")).collect();
        let first = filter(&cold.url(), &topic, &["--resume", "mine"], &input).await;
        assert_eq!((first.code, &first.out), (Some(0), &input), "{}", first.err);
        let first = filter(&cold.url(), &topic, &["--resume", "mine"], &input).await;
        assert_eq!((first.code, &first.out), (Some(0), &input), "resumed in time: {}", first.err);
        cold.forward(std::time::Duration::from_secs(86_400 + 1)).await;
        cold.wait_until_idle().await;
        assert_eq!(cold.archives().await, 1);
        let region = cold.region();
        region.instances[0].kill9().await;
        if let Some(redis) = &region.redis {
            redis.kill9().await;
            redis.start().await.unwrap();
        }
        region.instances[0].start().await.unwrap();
        let late = filter(&cold.url(), &topic, &["--resume", "mine"], &input).await;
        assert_eq!((late.code, late.out.as_str()), (Some(5), ""), "{}", late.err);
        assert!(late.err.contains("archived"), "{}", late.err);
        let new_run = filter(&cold.url(), &topic, &[], &input).await;
        assert!(new_run.code == Some(1) && new_run.err.contains("--abandon mine"), "the lost lines must be given up: {}", new_run.err);
        assert_eq!(filter(&cold.url(), &topic, &["--abandon", "mine"], &input).await.code, Some(0));
        cold.testbed.stop().await.unwrap();
    });
}

#[test]
fn after_a_full_disk_the_next_run_on_any_machine_fails_until_the_lost_lines_are_printed() {
    run(async {
        let (url, name) = (crate::support::harness::url("eu", 0).await, topic("full"));
        let input = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&input, "eu:a\neu:b\n").unwrap();
        let path = input.path().to_str().unwrap();
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let other_machine = tempfile::tempdir().unwrap();
        let mut failing = command(&crate::support::harness::url("us", 0).await, &name, &[path]);
        let failed = failing.env("HOME", other_machine.path()).stdout(full).spawn().unwrap().wait_with_output().await.unwrap();
        assert_eq!(failed.status.code(), Some(1));

        let again = filter(&url, &name, &[path], "").await;
        assert_eq!((again.code, again.out.as_str()), (Some(1), ""), "{again:?}");
        let run_id = again.err.split("--resume ").nth(1).and_then(|rest| rest.split(',').next()).unwrap();
        for (id, input, cause) in [
            (run_id, "", "ends before line 2"),
            (run_id, "eu:a\n", "ends before line 2"),
            (run_id, "eu:x\neu:y\neu:z\n", "starts with another key"),
            ("mistyped", "eu:a\neu:b\n", "stopped after it had recorded lines"),
        ] {
            let wrong = filter(&url, &name, &["--resume", id], input).await;
            assert!(wrong.code == Some(1) && wrong.err.contains(cause), "{input}: {wrong:?}");
        }
        assert_eq!(filter(&url, &name, &[path, "--resume", run_id], "").await.out, "eu:a\neu:b\n");
        let next = filter(&url, &name, &[path], "").await;
        assert_eq!((next.code, next.out.as_str()), (Some(0), ""), "{next:?}");
    });
}

#[test]
fn a_run_that_waits_for_input_does_not_block_another() {
    run(async {
        let (url, name) = (crate::support::harness::url("eu", 0).await, topic("concurrent"));
        let mut waiting = command(&url, &name, &[]).spawn().unwrap();
        waiting.stdin.as_mut().unwrap().write_all(b"eu:a\n").await.unwrap();
        waiting.stdout.as_mut().unwrap().read_exact(&mut [0; 5]).await.unwrap();
        let other = filter(&url, &name, &[], "eu:a\neu:b\n").await;
        assert_eq!((other.code, other.out.as_str()), (Some(0), "eu:b\n"), "{other:?}");
        assert!(waiting.wait().await.unwrap().success());
    });
}
