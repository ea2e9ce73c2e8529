//! Exclusive roles: structs of which a process has one at a time.
//!
//! A role holds only its own data, and shares a `State` with the other roles. [`advance`] passes an
//! input to a role. It applies the rules for all roles (a higher term makes a follower) and the
//! loop of [`Next::Redeliver`]. The core's enum and the actors both call it, so they cannot differ.

use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effects, Input, Process, Status},
    },
};

/// The next role of a process after an input.
#[derive(Debug)]
pub enum Next<P: Seated> {
    /// The process keeps its role.
    Stay,
    /// The input was consumed, and the process changes to this role.
    Become(P::Role),
    /// The process changes to this role, which must consume the input.
    Redeliver(P::Role, Input<P>),
}

/// A process whose roles exclude each other.
pub trait Seated: Process {
    /// The data that the roles share. It moves from one role to the next.
    type State: Send + 'static;
    /// The closed enum of roles.
    type Role: Step<Self> + std::fmt::Debug + Send + 'static;

    /// Splits the process into the shared data and the role.
    fn into_parts(self) -> (Self::State, Self::Role);

    /// Applies the rules for all roles. Returns the role that must consume the input instead of the
    /// present one, if any.
    fn preempt(
        state: &mut Self::State,
        now: Time,
        input: &Input<Self>,
        out: &mut Effects<Self>,
    ) -> Option<Self::Role>;

    /// Returns the status for operators. `role` is the name of the present role.
    fn status(state: &Self::State, role: &'static str) -> Status;

    /// Returns whether the process needs no ticks until it gets another input.
    fn is_idle(state: &Self::State) -> bool {
        let _ = state;
        false
    }
}

/// A role, or the enum of all of them.
pub trait Step<P: Seated> {
    /// Returns the role's name as in the paper, in lower case.
    fn name(&self) -> &'static str;

    /// Consumes one input.
    fn step(
        &mut self,
        state: &mut P::State,
        now: Time,
        input: Input<P>,
        out: &mut Effects<P>,
    ) -> Next<P>;

    /// Returns up to which index each follower is known to have the log, if this role knows.
    fn followers(&self, _state: &P::State) -> Vec<(NodeId, Index)> {
        Vec::new()
    }

    /// Ends the role, and answers or drops its open requests.
    fn retire(&mut self, state: &mut P::State, out: &mut Effects<P>);
}

/// One role of a protocol, convertible from and into the enum of all.
pub trait Role<P: Seated>:
    Step<P> + Into<P::Role> + TryFrom<P::Role, Error: Into<P::Role>> + Send + 'static
{
}

/// Implements the role traits for an enum of roles, and the conversions between each role and the
/// enum.
macro_rules! exclusive_roles {
    ($process:ty, $all:ident { $($role:ident),+ $(,)? }) => {
        impl $crate::contract::role::Step<$process> for $all {
            fn name(&self) -> &'static str {
                match self {
                    $(Self::$role(role) => role.name(),)+
                }
            }

            fn step(
                &mut self,
                state: &mut <$process as $crate::contract::role::Seated>::State,
                now: $crate::base::time::Time,
                input: $crate::contract::process::Input<$process>,
                out: &mut $crate::contract::process::Effects<$process>,
            ) -> $crate::contract::role::Next<$process> {
                match self {
                    $(Self::$role(role) => role.step(state, now, input, out),)+
                }
            }

            fn followers(
                &self,
                state: &<$process as $crate::contract::role::Seated>::State,
            ) -> Vec<($crate::contract::membership::voters::NodeId, $crate::contract::log::Index)> {
                match self {
                    $(Self::$role(role) => role.followers(state),)+
                }
            }

            fn retire(
                &mut self,
                state: &mut <$process as $crate::contract::role::Seated>::State,
                out: &mut $crate::contract::process::Effects<$process>,
            ) {
                match self {
                    $(Self::$role(role) => role.retire(state, out),)+
                }
            }
        }

        $(
            impl From<$role> for $all {
                fn from(role: $role) -> Self {
                    Self::$role(role)
                }
            }

            impl TryFrom<$all> for $role {
                type Error = $all;

                fn try_from(role: $all) -> Result<Self, $all> {
                    match role {
                        $all::$role(role) => Ok(role),
                        other => Err(other),
                    }
                }
            }

            impl $crate::contract::role::Role<$process> for $role {}
        )+
    };
}
pub(crate) use exclusive_roles;

/// Passes `input` to `role`. Returns the next role if the input has ended the present one. It may
/// be of the same kind.
pub fn advance<P: Seated, R: Step<P>>(
    role: &mut R,
    state: &mut P::State,
    now: Time,
    input: Input<P>,
    out: &mut Effects<P>,
) -> Option<P::Role> {
    let next = match P::preempt(state, now, &input, out) {
        Some(successor) => Next::Redeliver(successor, input),
        None => role.step(state, now, input, out),
    };
    match next {
        Next::Stay => None,
        Next::Become(successor) => {
            role.retire(state, out);
            Some(successor)
        }
        Next::Redeliver(mut successor, input) => {
            role.retire(state, out);
            let after = advance(&mut successor, state, now, input, out);
            Some(after.unwrap_or(successor))
        }
    }
}
