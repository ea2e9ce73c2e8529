//! Known bugs that a build with the feature `mutants` can put back, one at a time. They are the
//! counter-examples of the papers, and a few for each checker, which prove that it can fail.
//!
//! The code that prevents such a bug asks whether it was put back. Without the feature the answer
//! is a constant `false`, and nothing is stored.
//!
//! That is all that a bug may do among the correct code: switch off one term of a condition, or one
//! step. A bug that computes or does something else is a function in the file `wrong.rs` of the
//! same folder, and is called in one line of `mutant! { .. }`. A reader of the algorithm can skip
//! these lines. Without the feature, neither they nor those files are compiled.
//!
//! A function in `wrong.rs` is usually named after its bug. Unless that bug was put back, it does
//! nothing, and returns the correct value that it was given, `None` or `false`.
//! `.ci/check-mutants` checks the form of both kinds.
//!
//! Each part has an enum of bugs in a file `mutant.rs`, and `protocols/mutants.rs` lists them all.

/// The bug of kind `M` that was put back, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bugs<M> {
    #[cfg(feature = "mutants")]
    enabled: Option<M>,
    #[cfg(not(feature = "mutants"))]
    enabled: std::marker::PhantomData<M>,
}

impl<M> Default for Bugs<M> {
    fn default() -> Self {
        Self { enabled: Default::default() }
    }
}

impl<M: Copy + PartialEq> Bugs<M> {
    #[cfg(feature = "mutants")]
    pub(crate) fn only(mutant: M) -> Self {
        Self { enabled: Some(mutant) }
    }

    /// Returns whether `mutant` was put back.
    #[cfg(feature = "mutants")]
    pub(crate) fn has(self, mutant: M) -> bool {
        self.enabled == Some(mutant)
    }

    /// Returns false, since the feature `mutants` is off.
    #[cfg(not(feature = "mutants"))]
    #[inline(always)]
    pub(crate) const fn has(self, _: M) -> bool {
        false
    }
}

/// Compiles a statement that calls a function in `wrong.rs`.
#[cfg(feature = "mutants")]
macro_rules! mutant {
    ($($statement:tt)*) => { $($statement)*; };
}

/// Drops the statement, since the feature `mutants` is off.
#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($($statement:tt)*) => {};
}
pub(crate) use mutant;

/// Creates an enum of bugs: each variant with its name, the script or test that shows it, and the
/// rule that it breaks. `seldom` names those that a few thousand random runs do not show reliably.
macro_rules! mutants {
    (
        $(#[$attribute:meta])*
        pinned by $pinned_by:ident, $what:literal $(, seldom $($seldom:ident)|+)?;
        $($(#[$doc:meta])* $variant:ident = $name:literal, $pin:literal, $rule:literal;)+
    ) => {
        /// A known bug; each variant breaks one rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(
            not(feature = "mutants"),
            expect(unreachable_pub, reason = "it is public where it can be put back"),
            allow(dead_code, reason = "only `wrong.rs` asks for some bugs")
        )]
        $(#[$attribute])*
        pub enum Mutant {
            $($(#[$doc])* $variant,)+
        }

        #[cfg(feature = "mutants")]
        impl Mutant {
            /// All bugs, in the order of the code to which they belong.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the name that is used on a command line.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns the rule that is broken.
            pub fn rule(self) -> &'static str {
                match self {
                    $(Self::$variant => $rule,)+
                }
            }

            /// Returns whether a few thousand random runs do not show the bug reliably. Its script
            /// or test always shows it.
            pub fn is_seldom(self) -> bool {
                let seldom: &[Self] = &[$($(Self::$seldom),+)?];
                seldom.contains(&self)
            }

            #[doc = concat!("Returns ", $what, " that pins the rule.")]
            pub fn $pinned_by(self) -> &'static str {
                match self {
                    $(Self::$variant => $pin,)+
                }
            }
        }
    };
}
pub(crate) use mutants;
