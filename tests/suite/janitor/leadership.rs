//! The sessions of a dead machine end, and those of a live janitor do not.

use std::time::Duration;

use dedup_testbed::wait_until;
use tokio::process::Command;

use super::{execute, value};
use crate::cold::Cold;
use crate::harness::{dedup_command, run, stdout_of};

const LEADER: &str = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 4 AND granted";

async fn leader_session(cold: &Cold) -> i32 {
    cold.wait_for(&format!("SELECT EXISTS ({LEADER})")).await;
    value(cold, LEADER).await
}

/// A stopped process is harder to notice than a machine without power, because its kernel still answers TCP keepalives.
/// Seen to fail without the idle timeouts of the janitor's session, and with a pause that does not keep the session alive.
#[test]
fn slow_a_standby_replaces_a_silent_leader_but_an_idle_leader_stays() {
    run(async {
        let (silent, idle) = tokio::join!(Cold::start(""), Cold::with_pause(3_600_000, None, ""));
        let idle_leader = leader_session(&idle).await;
        idle.settled().await;
        let silent_leader = leader_session(&silent).await;
        let pid = silent.janitor().pid().to_string();
        stdout_of(Command::new("kill").args(["-STOP", &pid])).await;
        let mut standby = dedup_command();
        standby.args(["janitor", "--config"]).arg(silent.janitor().config_path());
        standby.env("DEDUP_JANITOR_PASSWORD", silent.region().postgres.password()).stdout(std::process::Stdio::null());
        let standby = standby.kill_on_drop(true).spawn().unwrap();

        wait_until("a new leader", Duration::from_secs(60), || async {
            let leader: Option<i32> = value(&silent, LEADER).await;
            if leader.is_some_and(|leader| leader != silent_leader) { Ok(()) } else { Err(format!("{leader:?}")) }
        })
        .await;
        assert_eq!(leader_session(&idle).await, idle_leader);
        assert_eq!(idle.janitor().said("janitor failed"), 0);

        stdout_of(Command::new("kill").args(["-CONT", &pid])).await;
        wait_until("the old leader to notice", Duration::from_secs(30), || async {
            if silent.janitor().said("janitor failed") > 0 { Ok(()) } else { Err(String::from("it has not")) }
        })
        .await;
        assert_eq!(silent.janitor().said("became leader"), 1);
        drop(standby);
        silent.testbed.stop().await.unwrap();
        idle.testbed.stop().await.unwrap();
    });
}

/// The trigger runs in the sessions of the instance and of the janitor.
#[test]
fn postgres_probes_the_machine_behind_each_session() {
    run(async {
        let cold = Cold::start("").await;
        let record = "CREATE TABLE public.sessions (login name, dead_after_s int, unacknowledged_ms int);
            CREATE FUNCTION public.record_session() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
              INSERT INTO public.sessions SELECT session_user, current_setting('tcp_keepalives_idle')::int
                  + current_setting('tcp_keepalives_interval')::int * current_setting('tcp_keepalives_count')::int,
                current_setting('tcp_user_timeout')::int;
              RETURN NULL; END $$;
            CREATE TRIGGER record BEFORE INSERT OR DELETE ON dedup.topic_use EXECUTE FUNCTION public.record_session()";
        execute(&cold, record).await;
        super::check_day(&cold, &super::long_topic(&cold).await, 0, "first").await;
        cold.wait_for("SELECT array_agg(DISTINCT login::text) = '{dedup_jan,dedup_svc}' FROM public.sessions").await;
        assert!(value::<bool>(&cold, "SELECT bool_and(dead_after_s = 30 AND unacknowledged_ms = 30000) FROM public.sessions").await);
        cold.testbed.stop().await.unwrap();
    });
}
