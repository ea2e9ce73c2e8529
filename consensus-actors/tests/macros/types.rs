//! Types that are deterministic by derive, or that the user has marked as trusted.

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
enum Tree<T> {
    #[default]
    Leaf,
    Node(Box<(Self, Self)>, T),
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(floats)]
struct Forest {
    trees: Vec<Tree<u8>>,
    height: Vec<f64>,
    #[replica(trust = "only looked up, never iterated")]
    index: std::collections::HashMap<String, u64>,
    nothing: std::marker::PhantomData<std::time::Instant>,
}

#[replicated]
impl Forest {
    #[query]
    fn size(&self) -> u64 {
        self.trees.len() as u64
    }
}

// The user's own types are deterministic by derive, also recursive ones. Other types have to be
// marked as trusted.
#[test]
fn determinism_is_derived_and_trusted() {
    fn deterministic<T: Deterministic>() {}
    deterministic::<Tree<Vec<String>>>();
    let tree = Tree::Node(Box::new((Tree::Leaf, Tree::Leaf)), 1_u8);
    assert!(matches!(tree, Tree::Node(_, 1)));
    let Forest { trees, height, index, nothing: _ } = Forest::default();
    assert!(trees.is_empty() && height.is_empty() && index.is_empty());
}

/// A state with a field that can have a value which cannot be stored. The author has accepted that.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[allow(deprecated)]
struct Seen {
    flag: Option<()>,
}

#[replicated]
#[allow(deprecated)]
impl Seen {
    #[command]
    fn set(&mut self, flag: Option<()>) {
        self.flag = flag;
    }
}

// The warning about such types can be turned off. This crate denies warnings.
#[test]
fn warning_about_unstorable_values_can_be_allowed() {
    let mut seen = Seen::default();
    seen.set(Some(()));
    assert_eq!(seen.flag, Some(()));
}
