//! Reads a connection string. [`tokio_postgres`] reads all of it but the options for TLS.

use percent_encoding::percent_decode_str;
use tokio_postgres::{Config, config::SslMode};

use super::tls::{Check, TlsOptions};
use crate::base::postgres::full_message;

/// Returns the configuration, and the options for TLS if the text asks for it.
///
/// # Errors
/// The reason, which names the option at fault. It never has the text, because of the password.
pub(super) fn parse(text: &str) -> Result<(Config, Option<TlsOptions>), String> {
    let mut mode = None;
    let mut tls = TlsOptions::default();
    let rest = without_options(text, |name, value| {
        let place = match name {
            "sslmode" => &mut mode,
            "sslrootcert" => &mut tls.roots,
            "sslcert" => &mut tls.certificate,
            "sslkey" => &mut tls.key,
            _ => return false,
        };
        *place = Some(value);
        true
    });
    let mut config: Config = rest.parse().map_err(|error| full_message(&error))?;
    let has_roots = tls.roots.is_some();
    let (ssl_mode, check) = match mode.as_deref() {
        None if tls == TlsOptions::default() => return Ok((config, None)),
        Some("disable") => (SslMode::Disable, Check::Nothing),
        None if tls.roots.as_deref() == Some("system") => (SslMode::Require, Check::IssuerAndName),
        None | Some("allow" | "prefer") => (SslMode::Prefer, Check::Nothing),
        Some("require") if !has_roots => (SslMode::Require, Check::Nothing),
        Some("require" | "verify-ca") => (SslMode::Require, Check::Issuer),
        Some("verify-full") => (SslMode::Require, Check::IssuerAndName),
        Some(_) => {
            return Err("the option `sslmode` is none of disable, allow, prefer, require, \
                        verify-ca and verify-full"
                .to_owned());
        }
    };
    config.ssl_mode(ssl_mode);
    Ok((config, (ssl_mode != SslMode::Disable).then_some(TlsOptions { check, ..tls })))
}

/// Returns the text without the options for which `take` returns true.
fn without_options(text: &str, mut take: impl FnMut(&str, String) -> bool) -> String {
    if !text.starts_with("postgres://") && !text.starts_with("postgresql://") {
        let mut kept = String::new();
        let mut rest = text;
        while let Some((name, value, after)) = first_option(rest) {
            if !take(name, value) {
                kept = kept + " " + &rest[..rest.len() - after.len()];
            }
            rest = after;
        }
        return kept + " " + rest;
    }
    // A password may have a question mark.
    let host = text.find('@').unwrap_or_default();
    let Some(query) = text[host..].find('?').map(|at| host + at) else { return text.to_owned() };
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut options: Vec<&str> = text[query + 1..].split('&').collect();
    options.retain(|option| {
        option.split_once('=').is_none_or(|(name, value)| !take(name, decoded(value)))
    });
    format!("{}?{}", &text[..query], options.join("&"))
}

/// Returns the name and the value of the first `name=value` or `name='a value'`, and the rest.
fn first_option(text: &str) -> Option<(&str, String, &str)> {
    let (name, rest) = text.split_once('=')?;
    let rest = rest.trim_start();
    let is_quoted = rest.starts_with('\'');
    let mut value = String::new();
    let mut rest = rest[usize::from(is_quoted)..].chars();
    loop {
        match rest.next() {
            Some('\\') => value.extend(rest.next()),
            Some('\'') if is_quoted => break,
            Some(other) if is_quoted || !other.is_whitespace() => value.push(other),
            None if is_quoted => return None,
            Some(_) | None => break,
        }
    }
    Some((name.trim(), value, rest.as_str()))
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use super::*;

    // Goal: options for TLS are found among any others, in both forms, and no text makes the reader
    // panic. Method: seeded passwords and paths with the characters that the forms give a meaning.
    #[test]
    fn options_are_found_beside_any_password() {
        let pieces = ["'", "\\", " ", "=", "&", "?", "@", "%", "é", "a", " sslmode=disable "];
        for seed in 0..2_000 {
            let draw = |at: u8| twox_hash::XxHash3_64::oneshot_with_seed(seed, &[at]) as usize;
            let text = |from| String::from_iter((from..from + 5).map(|at| pieces[draw(at) % 11]));
            let password = text(0);
            let path = text(5);
            let quoted = |text: &str| text.replace('\\', "\\\\").replace('\'', "\\'");
            let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
            let a = quoted(&password);
            let b = quoted(&path);
            let c = encoded(&password);
            let d = encoded(&path);
            for whole in [
                format!("sslmode = verify-full password='{a}' sslrootcert='{b}'host=h"),
                format!("postgres://u:{c}@h/db?sslrootcert={d}&port=1&sslmode=verify-full"),
            ] {
                let (config, tls) = parse(&whole).unwrap();
                assert_eq!(config.get_password(), Some(password.as_bytes()), "{whole}");
                assert_eq!(
                    (config.get_ssl_mode(), config.get_hosts().len()),
                    (SslMode::Require, 1)
                );
                let tls = tls.unwrap();
                assert_eq!((tls.check, tls.roots.as_ref()), (Check::IssuerAndName, Some(&path)));
            }
            drop((parse(&password), parse(&format!("postgres://{password}{path}"))));
        }
    }

    // Goal: an error names the option at fault, and does not show the password.
    #[test]
    fn errors_name_the_option() {
        for option in ["sslmode", "port", "sslcrl"] {
            let error = parse(&format!("password=secret {option}=x")).unwrap_err();
            assert!(error.contains(&format!("`{option}`")) && !error.contains("secret"), "{error}");
        }
    }
}
