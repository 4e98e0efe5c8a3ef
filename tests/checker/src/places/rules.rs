//! What holds between the homes that decided a key.

use super::{Places, Sorted, is_grant, topic};
use crate::history::{Kind, Out, Verdict};
use crate::keyed::Op;
use crate::linear::{Violation, broken, fences_rise, grants, is_question};

/// Within this the instances of a region hear who decides for a home that is away.
const HEARD_NS: u64 = 1_000_000_000;
/// What an instance says of a question that may have reached a home.
const IN_DOUBT: &str = "claim-outcome-unknown";

impl Places {
    /// Everything that is wrong with a key beside what its books show.
    pub(crate) fn violations(&self, key: &str, ops: &[Op], sorted: &Sorted<'_>, steady: bool) -> Vec<Violation> {
        let listed = self.conflicts.get(key).map_or(&[][..], Vec::as_slice);
        let mut wrong = self.pairs(ops, sorted, listed, steady);
        for (place, ops) in sorted.whole().filter(|(place, _)| !place.is_empty()) {
            wrong.extend(fences_rise(&ops));
            wrong.extend(self.left_behind(place, &ops, sorted, steady));
        }
        wrong.extend(stays_done(ops));
        if self.deciders_well {
            wrong.extend(ops.iter().filter_map(|op| self.made_provisional(op, ops)));
        }
        for op in ops {
            let Some(id) = op.answer().map(|a| a.conflict.as_str()).filter(|id| !id.is_empty()) else { continue };
            let side = (op.call.token_of.clone(), op.call.token.clone());
            if !listed.iter().any(|conflict| conflict.id == id && conflict.sides.contains(&side)) {
                wrong.push(broken("A3", format!("{} lost its lease to {id}, which is not listed or names others", op.call.token), &[op]));
            }
        }
        wrong
    }

    /// A1: what was granted in place of a home comes to its knowledge. A6: until then its region's instances do not ask that home for the key.
    fn left_behind(&self, place: &str, ops: &[Op], sorted: &Sorted<'_>, steady: bool) -> Vec<Violation> {
        let mut wrong = Vec::new();
        if ops.iter().any(|op| op.call.kind.forgets()) {
            return wrong;
        }
        let exact = sorted.places.get("").into_iter().flatten().filter(|op| is_grant(op));
        let exact: Vec<&Op> = exact.filter(|op| self.of_node.get(&op.call.node).is_some_and(|of| of == place)).collect();
        for grant in grants(ops).values().filter(|grant| !grant.firsts.is_empty()) {
            let arrival = sorted.arrival(place, grant.fence);
            if arrival == i64::MAX {
                wrong.push(broken("A1", format!("{} was granted in {place}, and its home never heard of it", grant.fence), &grant.firsts));
            }
            let again = exact.iter().copied().find(|op| {
                let fresh = op.answer().is_some_and(|a| !a.replayed && a.seen.is_some_and(|seen| seen < arrival));
                fresh && op.inv() > grant.ret.saturating_add(HEARD_NS)
            });
            if let Some(again) = again.filter(|_| steady && self.deciders_well) {
                let shown: Vec<&Op> = grant.firsts.iter().copied().chain([again]).collect();
                wrong.push(broken(
                    "A6",
                    format!("{place} had granted {} and not told yet, and the home was asked all the same", grant.fence),
                    &shown,
                ));
            }
        }
        wrong
    }

    /// A5: what an instance said may have reached the home is the home's to decide, until that has answered.
    ///
    /// It does not apply to `eventual` topics, where the receiving region always decides. A history shows the mode only in the name.
    fn made_provisional(&self, op: &Op, ops: &[Op]) -> Option<Violation> {
        if topic(op).ends_with("-eventual") {
            return None;
        }
        let answer = op.answer().filter(|a| !a.decided_in.is_empty() && is_question(op) && !op.call.request.is_empty())?;
        // (A later attempt that was refused tells nothing of an earlier one.)
        let tells = |o: &&Op| !matches!(o.out, Out::No(_));
        let same = |o: &&Op| o.call.request == op.call.request && o.call.node == op.call.node && o.back < op.inv() && tells(o);
        let doubt = ops.iter().filter(same).max_by_key(|o| o.back)?;
        if !matches!(&doubt.out, Out::Unknown(why) if why == IN_DOUBT) {
            return None;
        }
        // (Had the other home begun to decide by then, it may have been its outcome that was not known.)
        let asked = doubt.inv().saturating_sub(HEARD_NS)..=doubt.back;
        let began = self.decided.get(&(answer.decided_in.clone(), topic(op).to_owned()))?.iter().any(|at| asked.contains(at));
        let what = format!("{} may have reached its home, and {} decided it", op.call.request, answer.decided_in);
        (!began).then(|| broken("A5", what, &[doubt, op]))
    }
}

/// A4: what was done anywhere is done in the end, whoever else was granted the key.
fn stays_done(ops: &[Op]) -> Option<Violation> {
    let read = ops.iter().find(|op| op.call.kind == Kind::Read)?;
    let answer = read.answer().filter(|a| a.verdict != Verdict::Duplicate)?;
    let done = |op: &&Op| {
        let told = op.answer().is_some_and(|a| match a.verdict {
            Verdict::First => op.call.kind == Kind::Check && a.expires.is_none_or(|end| answer.seen.is_some_and(|now| now < end)),
            Verdict::Completed => true,
            _ => false,
        });
        told && op.ret < read.inv()
    };
    let forgotten = ops.iter().any(|op| op.call.kind.forgets() && op.maybe());
    let done = ops.iter().find(done).filter(|_| !forgotten)?;
    Some(broken("A4", format!("the key was done and is {:?} in the end", answer.verdict), &[done, read]))
}
