//! Declares what the program's rule sees of each request that a node takes on its port for peers.

use serde::de::DeserializeOwned;

use self::Seen::{AtRoute, Calls, Keys, Nothing};
use super::routes::{self, ROUTES};
use crate::{
    group::calls::node_request::NodeRequest, net::access::Role, node::peer_questions::Question,
};

enum Seen {
    /// The request and its answer have no key and no content of a state.
    Nothing,
    /// The node shows each call to the rule. `tests/access.rs` tries these.
    Calls,
    /// The answer has only the keys that the caller may use. `tests/effects/splits.rs` tries that.
    Keys,
    /// A member sends it for a caller of this route, which has passed the role and the rule there.
    AtRoute(&'static str),
}

const OF_CLIENTS: &[(&str, Seen)] = &[
    ("Next", Calls),
    ("Transaction", Calls),
    ("Routes", Keys),
    ("NextIfShort", Calls),
    ("FrameworkVersion", Nothing),
    ("ScopedTransaction", Calls),
    ("RoutesNear", Keys),
    ("OpenMoment", Calls),
    ("ReadMoment", Calls),
    ("CloseMoment", Nothing),
    ("Total", Calls),
];

const OF_MEMBERS: &[(&str, Seen)] = &[
    ("Origins", Nothing),
    ("Decide", AtRoute("decide")),
    ("Diagnosis", AtRoute("findings")),
    ("Copies", AtRoute("backup")),
    ("Transactions", AtRoute("list_transactions")),
    ("Overview", Nothing),
    ("Directory", AtRoute("list_regions")),
    ("SagaErrors", AtRoute("list_sagas")),
    ("HasApproved", Nothing),
    ("NotRunning", Nothing),
    ("Survey", Nothing),
    ("AnnouncedChanges", Nothing),
    ("Repair", AtRoute("repair_replicas")),
    ("Phase1", Nothing),
    ("ProbeDisk", Nothing),
    ("Erase", AtRoute("erase")),
    ("Entries", AtRoute("follow_backup")),
    ("Marks", AtRoute("follow_backup")),
    ("BackupStored", AtRoute("record_backup")),
    ("Moment", AtRoute("open_moment")),
];

/// Returns the variants of an enum, which serde lists when it meets an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err().unwrap().to_string();
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

// Goal: no new request slips past the rule, and none serves a route that is open to any reader.
#[test]
fn each_request_between_nodes_is_declared() {
    let names = |table: &[(&'static str, Seen)]| Vec::from_iter(table.iter().map(|row| row.0));
    assert_eq!(variants::<NodeRequest>(), names(OF_CLIENTS));
    assert_eq!(variants::<Question>(), names(OF_MEMBERS));
    for (request, seen) in OF_MEMBERS {
        let AtRoute(name) = seen else { continue };
        let route = ROUTES.iter().find(|route| route.name == *name).expect(name);
        let is_guarded =
            route.role == Some(Role::Operate) || !matches!(route.seen, routes::Seen::Nothing);
        assert!(is_guarded, "{request}");
    }
}
