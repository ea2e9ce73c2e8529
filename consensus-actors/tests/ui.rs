//! The errors of the macros. Their message and their position are part of the interface.

// Goal: each mistake causes one error, which says what to do and points to the mistake.
// Method: each file below `tests/ui` must fail to compile with the output beside it.
#[test]
fn mistakes_are_explained() {
    let cases = trybuild::TestCases::new();
    cases.compile_fail("tests/ui/*/*.rs");
}
