//! Tests how `dedup filter` turns a batch response into an outcome for each item, which is the check of one input line.

use super::*;

fn checker(has_region_flag: bool) -> Checker {
    let client = Client::new("http://127.0.0.1:1").expect("the URL is valid");
    Checker { client, topic: "t".to_owned(), retry: Duration::ZERO, has_region_flag, resumed: None }
}

fn problem(text: &str) -> String {
    format!(r#"{{"problem":{text}}}"#)
}

#[test]
fn only_retryable_items_stay_pending() {
    let busy = problem(r#"{"code":"key-busy","status":503,"retry_after_ms":100,"detail":"held"}"#);
    let long = problem(r#"{"code":"invalid-field","status":400,"pointer":"/key","detail":"key is too long"}"#);
    let body = format!(r#"{{"results":[{{"verdict":"duplicate"}},{busy},{long}]}}"#);
    let mut pending = vec![1, 4, 5];
    let mut outcomes = vec![Outcome::Undecided; 6];
    let failed =
        checker(true).read(body.as_bytes(), &mut pending, &mut outcomes).expect("no problem is fatal").expect("one item must be retried");
    assert_eq!((failed.why.as_str(), failed.retry_after_ms), ("key-busy: held", Some(100)));
    assert_eq!(pending, [4]);
    assert_eq!((&outcomes[1], &outcomes[4]), (&Outcome::Duplicate, &Outcome::Undecided));
    assert_eq!(outcomes[5], Outcome::Bad(LineError::Rejected("invalid-field: key is too long".into())));
    let rest = checker(true).read(br#"{"results":[{"verdict":"first"}]}"#, &mut pending, &mut outcomes).expect("no problem is fatal");
    assert!(rest.is_none() && pending.is_empty() && outcomes[4] == Outcome::First);
}

#[test]
fn an_unknown_region_is_the_lines_fault_only_if_the_line_named_it() {
    let body = format!(r#"{{"results":[{}]}}"#, problem(r#"{"code":"unknown-region","status":422,"pointer":"/key"}"#));
    let mut outcomes = vec![Outcome::Undecided];
    assert!(checker(false).read(body.as_bytes(), &mut vec![0], &mut outcomes).is_ok());
    assert!(matches!(outcomes[0], Outcome::Bad(_)));
    assert!(matches!(checker(true).read(body.as_bytes(), &mut vec![0], &mut outcomes), Err(StopReason::Rejected(_))));
}

#[test]
fn other_problems_and_invalid_responses_stop_the_run() {
    let missing = format!(r#"{{"results":[{}]}}"#, problem(r#"{"code":"topic-not-found","status":404}"#));
    let group = format!(r#"{{"results":[{}]}}"#, problem(r#"{"code":"invalid-field","status":400,"pointer":"/group"}"#));
    let read = |body: &str| checker(false).read(body.as_bytes(), &mut vec![0], &mut [Outcome::Undecided]);
    for body in [missing.as_str(), group.as_str()] {
        assert!(matches!(read(body), Err(StopReason::Rejected(_))), "{body}");
    }
    for body in [r#"{"results":[]}"#, r#"{"results":[{}]}"#, "<html>", ""] {
        assert!(matches!(read(body), Err(StopReason::Fatal(_))), "{body}");
    }
}

/// An archived record does not show which run created it. A resumed run therefore drops such a duplicate only if it predates the run.
#[test]
fn an_archived_key_stops_a_resumed_run() {
    let cold = |latest: &str| {
        format!(r#"{{"results":[{{"verdict":"duplicate","tier":"cold","first_seen_between":["2026-01-01T00:00:00.000Z","{latest}"]}}]}}"#)
    };
    let read = |resumed: Option<Option<&str>>, body: String| {
        let checker = Checker { resumed: resumed.map(|began| began.map(str::to_owned)), ..checker(false) };
        checker.read(body.as_bytes(), &mut vec![0], &mut [Outcome::Undecided]).map(drop)
    };
    let (before, after) = ("2026-01-02T00:00:00.000Z", "2026-01-03T10:00:00.000Z");
    let began = Some(Some("2026-01-03T00:00:00.000Z"));
    assert!(read(None, cold(after)).is_ok(), "a new run cannot have created an archived record");
    assert!(read(began, cold(before)).is_ok());
    assert!(matches!(read(began, cold(after)), Err(StopReason::Archived)));
    assert!(matches!(read(Some(None), cold(before)), Err(StopReason::Archived)), "the run id has no start time");
    assert!(read(began, r#"{"results":[{"verdict":"duplicate","tier":"warm"}]}"#.to_owned()).is_ok());
    assert!(matches!(read(None, r#"{"results":[{"verdict":"future_verdict"}]}"#.to_owned()), Err(StopReason::Fatal(_))));
}
