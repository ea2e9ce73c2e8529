//! Tests that Basic Paxos and Fast Paxos have in common.

/// Makes two tests of each function, one for each protocol. The functions take the protocol's role
/// as a type parameter.
macro_rules! under_both {
    ($($test:ident),+ $(,)?) => {
        mod by_paxos {
            $(#[test]
            fn $test() {
                super::$test::<consensus_core::paxos::Role>();
            })+
        }

        mod by_fast_paxos {
            $(#[test]
            fn $test() {
                super::$test::<consensus_core::fast_paxos::Role>();
            })+
        }
    };
}
