//! Releases that change the fields of a state.

use consensus_core::{
    Cx, Interface, StateMachine,
    eventual::{
        AddWinsMap, Counter, FieldError, FieldReader, FieldWriter, LastWrite, Machine, Mergeable,
        Versions,
    },
    internal::{FieldTypes, check_field_types},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::cluster::{Cart, Cluster, Command::Note};

/// A release of [`Cart`] that has only the note, with another type or another name.
#[derive(Clone, Default, Serialize, Deserialize)]
struct OnlyNote<T, const IS_RENAMED: bool = false>(T);

impl<T, const IS_RENAMED: bool> StateMachine for OnlyNote<T, IS_RENAMED>
where
    T: Clone + Default + Serialize + DeserializeOwned + Send + 'static,
{
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, _: &mut Cx, (): ()) {}

    fn answer(&self, (): ()) {}
}

impl<T: Mergeable, const IS_RENAMED: bool> Mergeable for OnlyNote<T, IS_RENAMED> {
    fn load(field: &FieldReader<'_>) -> Result<Self, FieldError> {
        field.field(if IS_RENAMED { "remark" } else { "note" }).map(Self)
    }

    fn store(&self, _: &mut FieldWriter<'_>) -> Result<(), FieldError> {
        Ok(())
    }
}

/// Starts a node that has stored a note with each release in turn. Returns the first refusal.
fn deploy(releases: &[Machine]) -> Result<FieldTypes, String> {
    let mut cluster = Cluster::new();
    cluster.write(1, Note(7));
    releases.iter().try_fold(FieldTypes::default(), |earlier, release| {
        cluster.start(1, *release);
        check_field_types(&cluster.replicas[&1], &earlier)
    })
}

// Goal: a release may add a field, be rolled back, and use a type that reads the stored values.
#[test]
fn harmless_changes_are_accepted() {
    let without_note = Machine::of::<Cart<false>>();
    let with_note = Machine::of::<Cart>();
    let widened = Machine::of::<OnlyNote<LastWrite<u64>>>();
    deploy(&[without_note, with_note, without_note, with_note, widened, with_note]).unwrap();
}

// Goal: a release is refused if it would miss stored data, or could not read it.
#[test]
fn renamed_and_retyped_fields_are_refused() {
    let first = Machine::of::<Cart>();
    let without_note = Machine::of::<Cart<false>>();
    let versions = Machine::of::<OnlyNote<Versions<u32>>>();
    let texts = Machine::of::<OnlyNote<LastWrite<String>>>();
    let renamed = Machine::of::<OnlyNote<LastWrite<u32>, true>>();
    let map_of_counters = Machine::of::<OnlyNote<AddWinsMap<u32, Counter>>>();
    let map_of_values = Machine::of::<OnlyNote<AddWinsMap<u32, LastWrite<i64>>>>();
    for (releases, words) in [
        (vec![first, versions], "`note` is stored as `LastWrite`"),
        (vec![first, without_note, versions], "`note` is stored as `LastWrite`"),
        (vec![first, texts], "cannot read the stored values"),
        (vec![first, renamed], "rename = \"note\""),
        (vec![map_of_counters, map_of_values], "`note.*` is stored as `Counter`"),
    ] {
        let refusal = deploy(&releases).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
}
