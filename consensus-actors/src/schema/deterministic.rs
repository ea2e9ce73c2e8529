//! The types that a replicated state may contain.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
    marker::PhantomData,
    num::{NonZeroI32, NonZeroI64, NonZeroU32, NonZeroU64},
    sync::Arc,
    time::Duration,
};

use consensus_core::{
    WallTime,
    clocks::HybridTime,
    eventual::{AddWinsMap, AddWinsSet, Counter, LastWrite, Siblings, VersionContext, Versions},
};

/// A type that behaves the same on every replica: the same operations give the same value, the same
/// order of iteration and the same encoding.
///
/// Derive it for your own types: `#[derive(Deterministic)]` requires it of every field.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not known to behave alike on every replica",
    label = "not replicable",
    note = "derive `Deterministic` for it if it is yours, or mark the field `#[replica(trust = \
    \"why it cannot differ\")]`"
)]
pub trait Deterministic {
    /// Returns whether the type has a field under `trust`. An implementation by hand counts as one.
    /// So do `Box`, `Arc` and `Cow`, because their content may be a trait object.
    #[doc(hidden)]
    fn may_differ(seen: &mut SeenTypes) -> bool
    where
        Self: Sized,
    {
        let _ = seen;
        true
    }
}

// Applications use it as the supertrait of trait objects.
const _: Option<&dyn Deterministic> = None;

/// The types that a search has visited, so that it ends for a type that contains itself.
pub type SeenTypes = BTreeSet<&'static str>;

macro_rules! deterministic {
    ($($kind:ty),* $(,)?) => { $(impl Deterministic for $kind {
            fn may_differ(_: &mut SeenTypes) -> bool {
                false
            }
        })* };
}

deterministic!(
    (),
    bool,
    char,
    u8,
    u16,
    u32,
    u64,
    u128,
    i8,
    i16,
    i32,
    i64,
    i128,
    String,
    Duration,
    WallTime,
    NonZeroI32,
    NonZeroI64,
    NonZeroU32,
    NonZeroU64,
    bytes::Bytes,
    Counter,
    HybridTime,
    VersionContext,
);

macro_rules! deterministic_of {
    ($($kind:ident<$($of:ident),*>),* $(,)?) => {
        $(impl<$($of: Deterministic),*> Deterministic for $kind<$($of),*> {
            fn may_differ(seen: &mut SeenTypes) -> bool {
                $($of::may_differ(seen))||*
            }
        })*
    };
}

deterministic_of!(
    Vec<T>, VecDeque<T>, Option<T>, Result<T, E>, BTreeMap<K, V>, BTreeSet<T>,
    LastWrite<T>, Versions<T>, Siblings<T>,
);

impl<T: Deterministic + Ord> Deterministic for AddWinsSet<T> {
    fn may_differ(seen: &mut SeenTypes) -> bool {
        T::may_differ(seen)
    }
}

impl<K: Deterministic + Ord, V: Deterministic> Deterministic for AddWinsMap<K, V> {
    fn may_differ(seen: &mut SeenTypes) -> bool {
        K::may_differ(seen) || V::may_differ(seen)
    }
}

impl<T: Deterministic + ?Sized> Deterministic for Box<T> {}

impl<T: Deterministic + ?Sized> Deterministic for Arc<T> {}

impl Deterministic for str {}

impl<T: Deterministic> Deterministic for [T] {}

impl<T: Deterministic, const N: usize> Deterministic for [T; N] {
    fn may_differ(seen: &mut SeenTypes) -> bool {
        T::may_differ(seen)
    }
}

impl<T: Deterministic + ToOwned + ?Sized> Deterministic for Cow<'_, T> {}

impl<T: ?Sized> Deterministic for PhantomData<T> {
    fn may_differ(_: &mut SeenTypes) -> bool {
        false
    }
}

macro_rules! deterministic_tuple {
    ($($of:ident),*) => { impl<$($of: Deterministic),*> Deterministic for ($($of,)*) {
            fn may_differ(seen: &mut SeenTypes) -> bool {
                $($of::may_differ(seen))||*
            }
        } };
}

deterministic_tuple!(A);
deterministic_tuple!(A, B);
deterministic_tuple!(A, B, C);
deterministic_tuple!(A, B, C, D);
deterministic_tuple!(A, B, C, D, E);
deterministic_tuple!(A, B, C, D, E, F);
deterministic_tuple!(A, B, C, D, E, F, G);
deterministic_tuple!(A, B, C, D, E, F, G, H);
