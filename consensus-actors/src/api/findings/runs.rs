//! The findings about runs of workflows that need an operator.

use consensus_core::scan::PAGE_KEYS_MAX;

use super::Findings;
use crate::answers::HaltedRuns;

pub(super) fn check(
    HaltedRuns { workflow, stuck, held, unstarted }: &HaltedRuns,
    out: &mut Findings,
) {
    if *stuck > 0 {
        out.add(
            format!("the workflow {workflow} has {}", runs(*stuck, "stuck")),
            format!("`workflow list {workflow} --status stuck` shows what each one needs"),
        );
    }
    if *held > 0 {
        out.add(
            format!("the workflow {workflow} has {} after a restore", runs(*held, "held")),
            format!(
                "follow docs/workflows.md#after-a-restore, then `workflow release {workflow} --all`"
            ),
        );
    }
    if *unstarted > 0 {
        out.add(
            format!("signals have waited for over an hour for {} of {workflow}", runs(*unstarted, "missing")),
            format!("`workflow list {workflow} --status unstarted` shows the keys; start or `abandon` each"),
        );
    }
}

fn runs(count: usize, status: &str) -> String {
    match count {
        1 => format!("a {status} run"),
        PAGE_KEYS_MAX.. => format!("at least {count} {status} runs"),
        _ => format!("{count} {status} runs"),
    }
}
