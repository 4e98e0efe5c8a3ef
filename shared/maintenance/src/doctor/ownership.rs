//! The checks of `dedup doctor` that need all homes: the ownership map (which homes hold each prefix), unfinished moves of a prefix by
//! `dedup reshard`, and the prefixes that topics name.

use std::collections::BTreeSet;

use dedup_core::{HomeTable, RecordedMove};
use dedup_store::ownership::Survey;

use super::Finding;
use crate::topics::TopicRouting;

/// Compares the homes, as `survey` has read them, with each other and with the configuration.
pub async fn probe_ownership(survey: &Survey, table: &HomeTable) -> Vec<Finding> {
    table.follow_moves(&survey.map);
    let mismatches = table.mismatches(&survey.map);
    let mut findings: Vec<Finding> = mismatches.iter().map(|why| Finding::fail(why.to_string(), "correct the configuration")).collect();
    for (prefix, homes) in survey.map.prefixes().into_iter().filter(|(prefix, _)| table.check_prefix(prefix, &survey.map).is_ok()) {
        let unused = if table.homes_of(prefix).is_ok() { "" } else { "; this configuration does not serve it" };
        findings.push(Finding::ok(format!(
            "prefix {prefix} is in {} (version {}){unused}",
            homes.join(", "),
            survey.map.version_of(prefix)
        )));
    }
    for name in table.iter().map(|(_, home)| &home.name) {
        match survey.suspension(name) {
            Some(why) => {
                let loss = survey.loss(name).map(|loss| format!("; in this database, {loss}")).unwrap_or_default();
                findings.push(Finding::fail(format!("home {name} must not decide, because {why}{loss}"), why.advice(name)));
            }
            None => {
                let advice = format!("check these keys in your application; to acknowledge the loss, run `dedup recover --home {name}`");
                findings.extend(survey.loss(name).map(|loss| Finding::warn(format!("home {name}: {loss}"), advice)));
                let moves = survey.state(name).into_iter().flat_map(|state| &state.moves);
                findings.extend(moves.filter(|recorded| !recorded.is_finished()).map(|recorded| unfinished_move(survey, name, recorded)));
            }
        }
    }
    findings.extend(survey.unreachable.keys().map(|name| {
        Finding::warn(format!("the map of home {name} was not compared, and may be newer"), "repeat this check when that home is usable")
    }));
    findings.extend(unserved_topics(survey, table).await.unwrap_or_else(|why| vec![Finding::fail(why, "check the Postgres log")]));
    findings
}

fn unfinished_move(survey: &Survey, home: &str, recorded: &RecordedMove) -> Finding {
    let RecordedMove { state, details } = recorded;
    let (prefix, is_switched) = (&details.prefix, survey.map.moves().iter().any(|moved| moved.run == details.run));
    Finding::warn(
        format!(
            "the move of prefix {prefix} from {} to {} is unfinished in home {home} ({state})",
            details.source,
            details.homes.join(", ")
        ),
        format!(
            "unless it is still running, repeat `dedup reshard --prefix {prefix}`{}",
            if is_switched { "" } else { " with the move's configuration, or add --cancel; archiving and forget jobs wait for it" }
        ),
    )
}

async fn unserved_topics(survey: &Survey, table: &HomeTable) -> Result<Vec<Finding>, String> {
    let mut unserved = BTreeSet::new();
    for (_, topics) in survey.topics().await? {
        let topics = TopicRouting::parse_all(&topics).map_err(|error| format!("cannot read the topics: {error}"))?;
        unserved.extend(topics.iter().filter_map(|topic| topic.describe_unserved_prefix(table)));
    }
    let advice = "add the prefix and its home to the configuration, or delete the topic if it is no longer used";
    Ok(unserved.into_iter().map(|what| Finding::fail(what, advice)).collect())
}
