//! States that merges have made large.

use consensus_core::{
    Cx, Interface, StateMachine,
    eventual::{
        AddWinsSet, Failure, FieldError, FieldReader, FieldWriter, Level, Machine, Mergeable,
    },
};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Command, command, request};

/// A hundred items are almost as much as a command may store.
const ITEM_BYTES: usize = 3_500;

/// A cart with few but long items.
#[derive(Clone, Default, Serialize, Deserialize)]
struct LongItems(AddWinsSet<String>);

impl StateMachine for LongItems {
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, cx: &mut Cx, command: Command) {
        let text_of = |item: u32| format!("{item:0ITEM_BYTES$}");
        if let Command::Take(item) = command {
            assert!(self.0.remove(cx, &text_of(item)));
        }
        if let Command::Exchange(first, count) = command {
            for old in Vec::from_iter(self.0.iter().take(count as usize).cloned()) {
                self.0.remove(cx, &old);
            }
            for item in first..first + count {
                self.0.insert(cx, text_of(item));
            }
        }
    }

    fn answer(&self, (): ()) {}
}

impl Mergeable for LongItems {
    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        field.field("items").map(Self)
    }

    fn store(&self, field: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        field.field("items", &self.0)
    }
}

// Goal: commands that do not make a state larger cannot make its merges too large either.
// Method: each node replaces the same hundred items while it is cut off, in two partitions.
#[test]
fn merges_never_outgrow_the_journal() {
    // The files have room for four such writes, but not for five.
    let mut cluster = Cluster::with_journal_files_of(1_536 << 10);
    for partition in 1..=2 {
        cluster.isolated = [1, 2, 3].into();
        for node in 1..=3 {
            // A restarted node is a new writer, whose own part of the state is empty.
            cluster.start(node, Machine::of::<LongItems>());
            let first_item = 1_000 * partition + 100 * node as u32;
            let exchange = command(Command::Exchange(first_item, 100));
            cluster.call(node, request(exchange, Level::One)).ok();
        }
        cluster.isolated.clear();
        cluster.run(12);
        assert_eq!(cluster.replicas[&1].status().unmerged_key, None, "a merge is refused");
    }
    let refused = cluster.call(1, request(command(Command::Exchange(1, 1)), Level::One));
    assert!(matches!(refused, Err(Failure::TooLarge(_))), "{refused:?}");
    cluster.call(1, request(command(Command::Take(1_300)), Level::All)).unwrap();
}
