//! Steps of runbooks that are repeated, skipped, reordered or abandoned.

use crate::testing::virtual_time::search::operator::Operator;

pub(super) async fn repeat_change(operator: &mut Operator) {
    if let Some(change) = operator.past_changes.last().cloned() {
        operator.request_change(&change).await.ok();
    }
}
