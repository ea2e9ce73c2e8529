//! "Did you mean" suggestions: finds the known name that is most similar to an unknown one.

/// Returns `; did you mean ..?` if one of `known` is similar, else an empty string.
pub fn did_you_mean<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    nearest(name, known).map(|known| format!("; did you mean {known:?}?")).unwrap_or_default()
}

/// Returns the most similar of `known`, if one is similar enough.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // One typing error is accepted for every three characters, and at least one.
    let near = (name.chars().count() / 3).max(1);
    let measured = known.map(|known| (strsim::damerau_levenshtein(name, known), known));
    measured.filter(|(distance, _)| *distance <= near).min().map(|(_, nearest)| nearest)
}

/// Joins names with commas for a message. Returns `none` if there are no names.
pub(crate) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a name with a typing error gets a suggestion, and a very different name gets none.
    #[test]
    fn typing_errors_are_recognized() {
        let meant = |name| did_you_mean(name, ["get", "scan", "delete"].into_iter());
        assert_eq!(meant("gte"), "; did you mean \"get\"?");
        assert_eq!(meant("dellet"), "; did you mean \"delete\"?");
        assert_eq!(meant("put"), "");
    }
}
