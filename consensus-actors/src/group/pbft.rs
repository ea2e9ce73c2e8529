//! PBFT's roles as actors.

use consensus_core::{
    Input,
    pbft::{self, Config, Control, Pbft, Request, Role, Signer, State},
    server::ProtocolOutput,
};

use crate::group::role::{Hosted, HostedLog, RoleActor, RoleContext};

/// The actor of the replica that proposes.
pub(crate) type Primary = RoleActor<Pbft, pbft::Primary>;

/// The actor of a replica that votes on the primary's proposals.
pub(crate) type Backup = RoleActor<Pbft, pbft::Backup>;

/// The actor of a replica that waits for the next view.
pub(crate) type ViewChanging = RoleActor<Pbft, pbft::ViewChanging>;

impl Hosted for Pbft {
    fn start(role: Role, context: Box<RoleContext<Self>>, first: bool) {
        match role {
            Role::Primary(role) => Primary::launch(role, context, first),
            Role::Backup(role) => Backup::launch(role, context, first),
            Role::ViewChanging(role) => ViewChanging::launch(role, context, first),
        }
    }

    fn take_notices(state: &mut State) -> Vec<ProtocolOutput> {
        state
            .take_notices()
            .into_iter()
            .map(|notice| ProtocolOutput::Notice(Box::new(notice)))
            .collect()
    }
}

impl HostedLog for Pbft {
    fn signer(config: &Config) -> Option<Signer> {
        Some(config.signer().clone())
    }

    fn signed_request(request: Request) -> Input<Self> {
        Input::Control(Control::Request(request))
    }
}
