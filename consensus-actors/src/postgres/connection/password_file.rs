//! Reads libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Once};

#[derive(Default)]
pub(super) struct PasswordFile(String);

impl PasswordFile {
    /// As in libpq, a file counts as empty if it is missing, or if other users have access to it.
    pub(super) fn read(path: &Path) -> Self {
        static WARNING: Once = Once::new();
        let Ok(metadata) = fs::metadata(path) else { return Self::default() };
        if !metadata.is_file() || metadata.permissions().mode() & 0o077 != 0 {
            WARNING.call_once(|| {
                tracing::warn!(
                    ?path,
                    "the password file is ignored; make it a file with mode 0600"
                );
            });
            return Self::default();
        }
        Self(String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned())
    }

    /// Returns the password in the first line that matches the host, port, database and user.
    pub(super) fn find(&self, wanted_fields: [&str; 4]) -> Option<String> {
        self.0.trim_start_matches('\u{feff}').lines().find_map(|mut line| {
            for wanted in wanted_fields {
                let (field, rest) = read_field(line);
                if field != wanted && !line.starts_with("*:") {
                    return None;
                }
                line = rest?;
            }
            Some(read_field(line).0)
        })
    }
}

/// Returns the first field of a line, and what follows its colon.
fn read_field(line: &str) -> (String, Option<&str>) {
    let mut field = String::new();
    let mut rest = line.chars();
    while let Some(letter) = rest.next() {
        match letter {
            ':' => return (field, Some(rest.as_str())),
            '\\' => field.push(rest.next().unwrap_or('\\')),
            _ => field.push(letter),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: any user finds exactly its own password. Method: seeded fields with special characters.
    #[test]
    fn escaped_fields_are_read_back() {
        let letters = [':', '\\', '*', '#', ' ', 'é'];
        for seed in 0..2_000 {
            let draw = |at: u8| twox_hash::XxHash3_64::oneshot_with_seed(seed, &[at]) as usize;
            let [user, password] = [0..3, 3..8].map(|places| {
                String::from_iter(places.map(|at| letters[draw(at) % letters.len()]))
            });
            let escaped = |text: &str| text.replace('\\', "\\\\").replace(':', "\\:");
            let line = format!("h:*:db:{}:{}", escaped(&user), escaped(&password));
            let file = PasswordFile(format!("#{line}x\n{password}\n{line}\r\n{line}y"));
            assert_eq!(file.find(["h", "1", "db", &user]), Some(password), "{line}");
            assert_eq!(file.find(["h", "1", "db", "other"]), None, "{line}");
        }
    }
}
