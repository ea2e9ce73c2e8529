//! Checks whether this node has all definitions that unfinished sagas need. It logs missing
//! definitions. If the leader lacks a definition and this node lacks none, it makes this node the
//! leader.

use std::{sync::Arc, time::Duration};

use consensus_core::{CommitToken, GroupId, Index, NodeId, sorted::SortedSet};
use tokio::time::sleep;

use super::{
    coordinator::NodeContext,
    definition::Definitions,
    store::{Answer, Need, Query, SagaStore},
};
use crate::{
    base::error::{Code, Result},
    group::hosted::Group,
    replicated::client::Client,
};

/// The pause between two checks.
const PERIOD: Duration = Duration::from_secs(10);
/// The pause before a failed check is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Checks the definitions repeatedly, until the node stops.
pub(super) struct DefinitionCheck {
    node: NodeId,
    name: Arc<str>,
    client: Client<SagaStore>,
    group: Arc<Group>,
    definitions: Arc<Definitions>,
    /// The missing definitions that were logged already.
    logged: SortedSet<u128>,
    /// Whether a query to the group has succeeded. Before that, this node's replica may lag behind
    /// the group.
    has_synced: bool,
}

impl DefinitionCheck {
    pub(super) fn new(context: &NodeContext) -> Self {
        Self {
            node: context.node,
            name: Arc::clone(&context.name),
            client: context.client.clone(),
            group: Arc::clone(&context.group),
            definitions: Arc::clone(&context.definitions),
            logged: SortedSet::new(),
            has_synced: false,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let pause = match self.needs().await {
                Ok(needs) => {
                    self.has_synced = true;
                    self.check(&needs).await;
                    PERIOD
                }
                Err(error) if error.code() == Code::Stopping => return,
                Err(_) => RETRY_PAUSE,
            };
            sleep(pause).await;
        }
    }

    /// Returns the definitions that sagas need. The first query goes to the group. Later ones read
    /// this node's own replica, which costs no message.
    async fn needs(&self) -> Result<Vec<Need>> {
        let mut call = self.client.answer(&Query::Needs);
        if self.has_synced {
            call = call.after(CommitToken::new(GroupId::named(&self.name), Index::ZERO));
        }
        Ok(match call.await? {
            Answer::Needs(needs) => needs,
            Answer::Records(_) | Answer::News(_) | Answer::Rows(_) | Answer::Row(_) => Vec::new(),
        })
    }

    /// Logs missing definitions. Takes the lead if another node lacks a definition and this node
    /// lacks none.
    async fn check(&mut self, needs: &[Need]) {
        let missing = missing(needs, &self.definitions);
        for need in &missing {
            if self.logged.insert(need.digest) {
                tracing::error!(group = %self.name, "{}", warning(need));
            }
        }
        let leads = self.group.status().leader == Some(self.node);
        if missing.is_empty() && !leads && needs.iter().any(|need| need.is_unknown) {
            tracing::info!(
                group = %self.name,
                "becomes leader, because the leader lacks saga definitions that this node has"
            );
            if let Err(error) = self.client.transfer(Some(self.node.number())).await {
                tracing::debug!(group = %self.name, "cannot become leader yet: {error}");
            }
        }
    }
}

/// Returns the needed definitions that are not registered.
fn missing<'a>(needs: &'a [Need], definitions: &Definitions) -> Vec<&'a Need> {
    needs.iter().filter(|need| definitions.find(need.digest).is_none()).collect()
}

fn warning(Need { digest, definition, sagas, .. }: &Need) -> String {
    format!(
        "{sagas} sagas that have not ended need {definition} (digest {digest:032x}), which is not \
         registered on this node; register that type and version here until these sagas have \
         ended, or they are stuck whenever this node leads"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the warning about a missing definition names it, how many sagas need it, and what to
    // do.
    #[test]
    fn missing_definition_is_named() {
        let need =
            Need { digest: 7, definition: "order version 1".into(), sagas: 3, is_unknown: false };
        let needs = [need];
        let missing = missing(&needs, &Definitions::default());
        let text = warning(missing[0]);
        for part in ["3 sagas", "order version 1", "register"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
