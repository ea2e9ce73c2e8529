//! Conversions between names of types, modules, methods and messages, and checks of names on the
//! wire.

use syn::Ident;

/// Returns `name` in snake case: `KvStore` becomes `kv_store`, `HTTPLog` becomes `http_log`.
pub(crate) fn snake_case(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut snake = String::with_capacity(name.len() + 4);
    for (at, &letter) in letters.iter().enumerate() {
        if letter.is_uppercase() {
            let before = at.checked_sub(1).and_then(|at| letters.get(at));
            let after = letters.get(at + 1);
            let starts_word = before
                .is_some_and(|letter| letter.is_lowercase() || letter.is_numeric())
                || before.is_some_and(|letter| letter.is_uppercase())
                    && after.is_some_and(|letter| letter.is_lowercase());
            if starts_word {
                snake.push('_');
            }
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// Returns `name` in kebab case: `PlaceOrder` becomes `place-order`.
pub(crate) fn kebab_case(name: &str) -> String {
    snake_case(name).replace('_', "-")
}

/// Returns `name` in camel case: `add_all` becomes `AddAll`.
pub(crate) fn camel_case(name: &str) -> String {
    let mut camel = String::with_capacity(name.len());
    for word in name.split('_') {
        let mut letters = word.chars();
        if let Some(first) = letters.next() {
            camel.extend(first.to_uppercase());
            camel.push_str(letters.as_str());
        }
    }
    camel
}

/// Returns a field's `name` converted by a rule of serde's `rename_all`, or `None` for an unknown
/// rule.
pub(crate) fn renamed(name: &str, rule: &str) -> Option<String> {
    let pascal = || -> String {
        let words = name.split('_').map(|word| {
            let (first, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
            first.to_ascii_uppercase() + rest
        });
        words.collect()
    };
    Some(match rule {
        "lowercase" | "snake_case" => name.to_owned(),
        "UPPERCASE" | "SCREAMING_SNAKE_CASE" => name.to_ascii_uppercase(),
        "PascalCase" => pascal(),
        "camelCase" => {
            let pascal = pascal();
            let (first, rest) = pascal.split_at(pascal.chars().next().map_or(0, char::len_utf8));
            first.to_ascii_lowercase() + rest
        }
        "kebab-case" => name.replace('_', "-"),
        "SCREAMING-KEBAB-CASE" => name.to_ascii_uppercase().replace('_', "-"),
        _ => return None,
    })
}

/// Returns `name` as an identifier with the span of `like`. Returns `None` if it is a keyword or
/// not an identifier.
pub(crate) fn identifier(name: &str, like: &Ident) -> Option<Ident> {
    let mut ident: Ident = syn::parse_str(name).ok()?;
    ident.set_span(like.span());
    Some(ident)
}

/// Returns the reason why `name` is not allowed on the wire, in the configuration and in URLs, if
/// there is one.
pub(crate) fn wire_problem(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        return Some("a name must not be empty");
    }
    if !name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
        return Some("a name starts with a letter");
    }
    if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_' || letter == '-')
    {
        return Some("a name has only letters of the English alphabet, digits, `_` and `-`");
    }
    None
}

/// Returns the name in `known` that is most similar to `word`, if one is similar enough for a
/// suggestion.
pub(crate) fn closest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|candidate| (strsim::damerau_levenshtein(word, candidate), *candidate))
        .filter(|(distance, candidate)| *distance <= (candidate.len() / 3).clamp(1, 3))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the default name of a state is its type's name in snake case, also with acronyms and
    // digits.
    #[test]
    fn snake_case_splits_words_and_acronyms() {
        let cases = [
            ("Counter", "counter"),
            ("KvStore", "kv_store"),
            ("HTTPLog", "http_log"),
            ("Kv2Store", "kv2_store"),
            ("already_snake", "already_snake"),
            ("X", "x"),
        ];
        for (name, snake) in cases {
            assert_eq!(snake_case(name), snake);
        }
    }

    // Goal: fields are renamed by the rules in serde's documentation.
    #[test]
    fn fields_are_renamed_by_rule() {
        let cases = [
            ("lowercase", "open_until"),
            ("UPPERCASE", "OPEN_UNTIL"),
            ("PascalCase", "OpenUntil"),
            ("camelCase", "openUntil"),
            ("snake_case", "open_until"),
            ("SCREAMING_SNAKE_CASE", "OPEN_UNTIL"),
            ("kebab-case", "open-until"),
            ("SCREAMING-KEBAB-CASE", "OPEN-UNTIL"),
        ];
        for (rule, name) in cases {
            assert_eq!(renamed("open_until", rule).as_deref(), Some(name));
        }
        assert_eq!(renamed("open_until", "Title Case"), None);
    }

    // Goal: a message is named after its method.
    #[test]
    fn camel_case_joins_words() {
        for (name, camel) in [("add", "Add"), ("add_all", "AddAll"), ("_reset__now", "ResetNow")] {
            assert_eq!(camel_case(name), camel);
        }
    }

    // Goal: a similar word is suggested, a different one is not.
    #[test]
    fn closest_suggests_only_near_misses() {
        let known = ["protocol", "name", "floats", "crate"];
        assert_eq!(closest("protcol", &known), Some("protocol"));
        assert_eq!(closest("nmae", &known), Some("name"));
        assert_eq!(closest("float", &known), Some("floats"));
        assert_eq!(closest("snapshot", &known), None);
    }

    // Goal: names in URLs and environment variables need no escaping.
    #[test]
    fn wire_names_are_plain() {
        for name in ["add", "add-all", "_add2", "Add"] {
            assert_eq!(wire_problem(name), None);
        }
        for name in ["", "2add", "add all", "größe", "a/b"] {
            assert!(wire_problem(name).is_some(), "{name} should be refused");
        }
    }
}
