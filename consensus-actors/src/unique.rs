//! Unique values, such as one account for each email address.
//!
//! Host a family of [`Claim`]s whose keys are the values. Claim and release a value in the
//! transaction that changes its owner, so that the two can never disagree:
//!
//! ```no_run
//! use consensus_actors::{Family, Result, prelude::*, unique::Claim};
//! # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! # #[replica(keyed = String)]
//! # struct User { email: String }
//! # #[replicated]
//! # impl User {
//! #     #[command(tx)]
//! #     fn set_email(&mut self, email: String) { self.email = email; }
//! # }
//! # fn main() {}
//!
//! async fn change_email(users: Family<User>, emails: Family<Claim>) -> Result {
//!     let change = users.transaction().call(users.at("ada").set_email("new@example.com".into()));
//!     let change = change.call(emails.at("old@example.com").release("ada".into()));
//!     change.call(emails.at("new@example.com").claim("ada".into())).commit().await?;
//!     Ok(())
//! }
//! ```

use consensus_core::Cx;
use consensus_macros::{Replicated, replicated};
use serde::{Deserialize, Serialize};

/// The owner of one value, which is the key of this state. A free value has no state.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub struct Claim {
    owner: Option<String>,
}

/// Why a [`Claim`] refuses a transaction. It does not name the owner, so users may see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClaimError {
    /// Another owner has the value.
    #[error("the value is taken; choose another one")]
    Taken,
    /// The owner no longer has the value that it was to release.
    #[error("the owner does not have this value; read its present one, and try again")]
    NotOwned,
}

#[replicated(pub)]
impl Claim {
    /// Gives the value to `owner`, unless another owner has it.
    #[command(tx)]
    fn claim(&mut self, owner: String) -> Result<(), ClaimError> {
        if self.owner.as_ref().is_some_and(|present| *present != owner) {
            return Err(ClaimError::Taken);
        }
        self.owner = Some(owner);
        Ok(())
    }

    /// Frees the value if `owner` has it. Otherwise it refuses, and so aborts an outdated change.
    #[command(tx)]
    fn release(&mut self, owner: String, cx: &mut Cx<Self>) -> Result<(), ClaimError> {
        if self.owner != Some(owner) {
            return Err(ClaimError::NotOwned);
        }
        cx.delete();
        Ok(())
    }

    /// Returns who has the value.
    #[query]
    fn owner(&self) -> Option<String> {
        self.owner.clone()
    }
}
