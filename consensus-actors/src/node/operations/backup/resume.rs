//! Lets the timers, sinks and singletons of a restored cluster go on.
//!
//! A region that is split off inherits the suspension of its source. So the regions of a family are
//! resumed again and again, until each key was in a region that was resumed while it had that key.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Outcome,
    effects::{EffectCommand, EffectQuery},
    regions::root_of,
    sorted::{self, SortedMap},
    spans::{Ownership, Phase, Span},
};
use tokio::time::Instant;

use crate::{
    answers::Affected,
    base::error::{Code, Error, Result},
    group::{calls::call::Call, hosted::Group},
    node::operations::polling::{self, Round},
};

/// For how long further rounds begin while keys move, and the pause between two rounds.
const MOVES_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(50);

/// The keys of a group, and the epoch since which it has them.
#[derive(PartialEq)]
struct SettledSpan {
    span: Span,
    epoch: u64,
}

/// Resumes the suspended groups among those that `list_groups` returns, and reports how many were
/// suspended and how many were not.
///
/// With `has_whole_families`, that list has all regions of its families, and rounds are repeated
/// until the resumed regions cover all keys. Otherwise they need not cover them, so there is only
/// one round.
pub(crate) async fn resume(
    list_groups: impl Fn() -> Result<Vec<Arc<Group>>>,
    has_whole_families: bool,
) -> Result<Affected> {
    let until = Instant::now() + MOVES_TIMEOUT;
    let mut changed = 0;
    let resumed = polling::until(until, PAUSE, async || {
        let groups = list_groups()?;
        let mut resumed_spans = SortedMap::<&str, Vec<Span>>::new();
        for group in groups.iter().filter(|group| !group.is_eventual() && group.is_routed()) {
            let before = settled_span(group).await?;
            changed += resume_group(group).await?;
            let after = settled_span(group).await?;
            let spans = resumed_spans.entry(root_name(group)).or_default();
            // A span counts only if the group has had it all the time while it was resumed.
            if before == after
                && let Some(settled) = after
            {
                spans.push(settled.span);
            }
        }
        let is_done = !has_whole_families || resumed_spans.into_values().all(covers_all_keys);
        let unchanged = (groups.len() as u64).saturating_sub(changed);
        Ok(if is_done { Round::Done(Affected { changed, unchanged }) } else { Round::Waiting(()) })
    });
    resumed.await?.done().ok_or_else(|| {
        let message = "regions are being split or merged, and may still be suspended; call \
                       again, if necessary after `regions pause`";
        Error::new(Code::Deadline, message).having(Outcome::Unknown)
    })
}

fn root_name(group: &Group) -> &str {
    if group.is_placed() { root_of(&group.name).0 } else { &group.name }
}

/// Resumes a group if it is suspended. Returns 1 if it was, and otherwise 0.
async fn resume_group(group: &Group) -> Result<u64> {
    // Only a suspended group has no fencing tokens.
    let query = EffectQuery::Token(String::new());
    let token = Call::<Option<u64>>::of_effect_query(group.sink(), &query).await?;
    if token.is_some() {
        return Ok(0);
    }
    Call::<u64>::of_effect_command(group.sink(), &EffectCommand::Resume).await
}

/// Returns the keys of a group, which `resume` compares before and after resuming it to detect a
/// split or merge. Returns `None` if the group has no keys, or has frozen some to hand them to
/// another region: that one may have copied the suspension, so they do not count as resumed.
async fn settled_span(group: &Group) -> Result<Option<SettledSpan>> {
    let ownership = if group.is_placed() {
        Call::<Option<Ownership>>::of_effect_query(group.sink(), &EffectQuery::Ownership).await?
    } else {
        None
    };
    Ok(match ownership {
        // A group that never had a hand-over has all keys.
        None => Some(SettledSpan { span: Span::default(), epoch: 0 }),
        Some(Ownership { phase: Phase::Frozen(_), .. }) => None,
        Some(Ownership { span, epoch, .. }) => span.map(|span| SettledSpan { span, epoch }),
    })
}

/// Returns whether the spans together leave no key out. A gap among the resumed spans means that a
/// region may still be suspended. A span without an end reaches to the last key.
pub(in crate::node) fn covers_all_keys(mut spans: Vec<Span>) -> bool {
    sorted::sort_by(&mut spans, |one, other| one.start.cmp(&other.start));
    let mut covered_until = String::new();
    for Span { start, end } in spans {
        if start > covered_until {
            return false;
        }
        let Some(end) = end else { return true };
        covered_until = covered_until.max(end);
    }
    false
}
