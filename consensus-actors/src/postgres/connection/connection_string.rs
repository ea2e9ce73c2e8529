//! Splits a connection string into its options, with the syntax of libpq.
//!
//! No error repeats the text, because that may contain a password.

use consensus_core::sorted::SortedMap;
use percent_encoding::percent_decode_str;

/// The values by the names of their options. A password in a URL need not be UTF-8.
pub(super) type Values = SortedMap<String, Vec<u8>>;

type Pair = (String, Vec<u8>);

/// The options whose values are lists, with an item for each host.
const LISTS: [&str; 3] = ["host", "hostaddr", "port"];

/// Reads `host=db user=bank`, a URL, or the bare name of a database.
pub(super) fn parse(text: &str) -> Result<Values, String> {
    let url = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
    let pairs = match url {
        Some(rest) => read_url(rest)?,
        None if text.contains('=') || text.trim().is_empty() => read_keywords(text)?,
        None if text.contains([':', '@']) => {
            return Err("a URL must begin with postgres:// or postgresql://".to_owned());
        }
        None => vec![("dbname".to_owned(), text.into())],
    };
    let mut values = Values::new();
    for (name, value) in &pairs {
        match (name.as_str(), value.as_slice()) {
            ("ssl", b"true") | ("requiressl", b"1") => {
                values.insert("sslmode".to_owned(), b"require".into())
            }
            ("requiressl", _) => values.insert("sslmode".to_owned(), b"prefer".into()),
            _ => values.insert(name.clone(), value.clone()),
        };
    }
    join_repeated_hosts(&pairs, &mut values);
    Ok(values)
}

/// In libpq, the last of two equal options counts. But `host=a host=b` names two hosts in
/// `tokio_postgres`, and programs rely on that. So the lists are joined if their lengths then fit.
fn join_repeated_hosts(pairs: &[Pair], values: &mut Values) {
    let lists = LISTS.map(|list| {
        let of_list = pairs.iter().filter(|(name, _)| name == list);
        Vec::from_iter(of_list.flat_map(|(_, value)| value.split(|byte| *byte == b',')))
    });
    let [hosts, addresses, ports] = lists.each_ref().map(Vec::len);
    let do_addresses_fit = hosts == 0 || addresses == 0 || hosts == addresses;
    let do_ports_fit = ports <= 1 || ports == hosts.max(addresses);
    if !do_addresses_fit || !do_ports_fit {
        return;
    }
    for (name, items) in LISTS.into_iter().zip(lists).filter(|(_, items)| !items.is_empty()) {
        let joined = items.join(&b',');
        if values.insert(name.to_owned(), joined.clone()) != Some(joined) {
            tracing::warn!(
                "a connection string repeats `{name}`; all values count here, but only the last in \
                 psql, so write one list with commas"
            );
        }
    }
}

fn read_keywords(mut text: &str) -> Result<Vec<Pair>, String> {
    const NO_EQUALS: &str = "an option lacks its `=`; put a value with spaces into single quotes";
    let mut pairs = Vec::new();
    while !text.trim().is_empty() {
        let (name, rest) = text.split_once('=').ok_or(NO_EQUALS)?;
        let name = name.trim();
        if name.contains(char::is_whitespace) {
            return Err(NO_EQUALS.to_owned());
        }
        let (value, rest) = read_value(rest.trim_start()).ok_or("a quote is not closed")?;
        pairs.push((name.to_owned(), value.into_bytes()));
        text = rest;
    }
    Ok(pairs)
}

/// Reads `value` or `'a value'`, and returns it with the rest of the text.
fn read_value(text: &str) -> Option<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let mut value = String::new();
    let mut rest = text[usize::from(is_quoted)..].chars();
    loop {
        match rest.next() {
            Some('\\') => value.extend(rest.next()),
            Some('\'') if is_quoted => break,
            Some(other) if is_quoted || !other.is_whitespace() => value.push(other),
            None if is_quoted => return None,
            Some(_) | None => break,
        }
    }
    Some((value, rest.as_str()))
}

/// Reads `USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?NAME=VALUE&NAME=VALUE`.
fn read_url(text: &str) -> Result<Vec<Pair>, String> {
    let (login, rest) =
        text.split_once('@').filter(|(head, _)| is_login(head)).unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) =
        servers.split(',').map(split_host_and_port).collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");

    let mut encoded = vec![("user", user), ("password", password), ("dbname", database)];
    encoded.push(("host", &hosts));
    encoded.retain(|(_, value)| !value.is_empty());
    if !servers.is_empty() {
        encoded.push(("port", &ports));
    }
    for option in query.split_terminator('&') {
        encoded.push(option.split_once('=').ok_or("an option in the URL lacks its `=`")?);
    }
    let decode = |(name, value)| {
        let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
        (name, percent_decode_str(value).collect())
    };
    Ok(encoded.into_iter().map(decode).collect())
}

/// Returns whether the text before a URL's first `@` is a user and a password. Unlike libpq,
/// `tokio_postgres` allows a `/` in a password.
fn is_login(head: &str) -> bool {
    let Some((before_slash, path)) = head.split_once('/') else { return true };
    let is_in_query = path.split_once('?').is_some_and(|(_, query)| query.contains('='));
    before_slash.contains(':') && !is_in_query
}

fn split_host_and_port(server: &str) -> Result<(&str, &str), &'static str> {
    let Some(bracketed) = server.strip_prefix('[') else {
        return Ok(server.split_once(':').unwrap_or((server, "")));
    };
    let without_port = || Some((bracketed.strip_suffix(']')?, ""));
    bracketed.split_once("]:").or_else(without_port).ok_or("an IPv6 address lacks its `]`")
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use super::*;

    // Goal: options are found among any others, in both forms, and no text makes the reader panic.
    // Method: seeded passwords and paths with the characters that the forms give a meaning.
    #[test]
    fn options_are_found_beside_any_password() {
        let pieces = Vec::from_iter("'|\\| |=|&|?|@|%|é|a|/|:|[|]|,| sslmode=disable ".split('|'));
        for seed in 0..2_000 {
            let draw = |at: u8| twox_hash::XxHash3_64::oneshot_with_seed(seed, &[at]) as usize;
            let piece = |at| pieces[draw(at) % pieces.len()];
            let password = String::from_iter((0..5).map(piece));
            let path = String::from_iter((5..10).map(piece));
            let quoted = |text: &str| text.replace('\\', "\\\\").replace('\'', "\\'");
            let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
            let keywords = format!(
                "sslmode = verify-full password='{}' sslrootcert='{}'host=h",
                quoted(&password),
                quoted(&path)
            );
            let url = format!(
                "postgres://u:{}@h/db?sslrootcert={}&port=1&sslmode=verify-full",
                encoded(&password),
                encoded(&path)
            );
            for whole in [keywords, url] {
                let values = parse(&whole).unwrap();
                let found = ["password", "sslrootcert", "sslmode", "host"]
                    .map(|name| str::from_utf8(values.get(name).unwrap()).unwrap());
                assert_eq!(found, [&password, &path, "verify-full", "h"], "{whole}");
            }
            drop((parse(&password), parse(&format!("postgres://{password}{path}"))));
        }
    }
}
