//! Lets the timers, sinks and singletons of a restored cluster go on.

use std::sync::Arc;

use consensus_core::effects::{EffectCommand, EffectQuery};

use crate::{
    base::error::Result,
    group::{calls::call::Call, hosted::Group},
};

/// Resumes those of the groups that are suspended, and returns their number.
pub(crate) async fn resume(groups: &[Arc<Group>]) -> Result<u64> {
    let mut resumed = 0;
    for group in groups.iter().filter(|group| !group.is_eventual() && group.is_routed()) {
        // Only a suspended group has no fencing tokens.
        let query = EffectQuery::Token(String::new());
        let token = Call::<Option<u64>>::of_effect_query(group.sink(), &query).await?;
        if token.is_none() {
            resumed += Call::<u64>::of_effect_command(group.sink(), &EffectCommand::Resume).await?;
        }
    }
    Ok(resumed)
}
