//! The two files of an import: its progress, and its refused lines.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use consensus_core::Outcome;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::{Import, Unfinished, destination::Destination, input::Line, sender::Mode};
use crate::{
    base::error::{Code, Error, Result},
    storage::operator_files::{SECRET, write_file},
    surroundings::hash_file,
};

/// If this machine's clock has gone back further, the age of a round is unknown.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5);

const SKIPPED: &str = "an interrupted import may have applied this line; check its state";

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) accepted: u64,
    pub(super) refused: u64,
    /// The refused lines that may have taken effect.
    pub(super) doubtful: u64,
}

impl Tally {
    pub(super) fn lines(self) -> u64 {
        self.accepted + self.refused
    }

    pub(super) fn add(&mut self, round: &[Line]) {
        let refused = round.iter().filter(|line| line.call.is_err()).count();
        self.refused += refused as u64;
        self.doubtful +=
            round.iter().filter(|line| line.outcome == Outcome::Unknown).count() as u64;
        self.accepted += (round.len() - refused) as u64;
    }
}

/// The content of the progress file.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Progress {
    /// The SHA-256 of the input.
    input: String,
    /// All else that a later run must have in common with this one.
    task: serde_json::Value,
    fingerprints: Vec<String>,
    /// The outcomes of all lines up to this one are known.
    last_done_line: u64,
    tally: Tally,
    /// Whether the command of any done line may have run.
    has_run: bool,
    /// The length of the file of refused lines at that point.
    refused_bytes: u64,
    sent: Option<Sent>,
}

/// The lines after the done ones that may have been sent.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Sent {
    last_line: u64,
    /// None of them was sent earlier.
    since: SystemTime,
    /// The shortest lifetime that their idempotency keys are known to have had.
    key_lifetime: Duration,
}

impl Sent {
    /// The rest of the lifetime is for the last attempt, and for differences between clocks.
    fn repeatable_until(&self) -> SystemTime {
        self.since + self.key_lifetime / 4 * 3
    }
}

pub(super) struct Job<'a> {
    options: &'a Import,
    progress: Progress,
    /// Its lock keeps a second importer out.
    refused: File,
    key_lifetime: Duration,
}

fn path_with(options: &Import, extension: &str) -> PathBuf {
    let mut path = options.job.as_ref().unwrap_or(&options.file).clone().into_os_string();
    path.push(extension);
    path.into()
}

pub(super) fn refused_path(options: &Import) -> PathBuf {
    path_with(options, ".refused")
}

impl<'a> Job<'a> {
    pub(super) fn open(options: &'a Import, destination: &Destination) -> Result<Self> {
        let refused_path = refused_path(options);
        let refused =
            open_locked(&refused_path).map_err(|error| Error::of_file(&refused_path, error))?;
        let format = &options.format;
        let fresh = Progress {
            input: hash_file(&options.file)
                .map_err(|error| Error::of_file(&options.file, error))?,
            task: json!({
                "cluster": destination.cluster,
                "node": destination.only_node,
                "group": options.group,
                "command": options.command,
                "--key-field": format.key_field,
                "--ignore": format.ignore,
                "--null": format.null,
                "--encoding": format.encoding.map(|encoding| encoding.name()),
                "--repeatable": options.repeatable,
            }),
            fingerprints: destination.fingerprints.clone(),
            ..Progress::default()
        };
        let path = path_with(options, ".progress");
        let progress = match fs::read(&path) {
            Ok(saved) => {
                continued(&saved, &fresh).map_err(|reason| Error::of_file(&path, reason))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => fresh,
            Err(error) => return Err(Error::of_file(&path, error)),
        };
        // A crash may have left the refusals of a round that is now repeated.
        if progress.sent.is_some() || progress.last_done_line == 0 {
            refused.set_len(progress.refused_bytes.min(refused.metadata()?.len()))?;
        }
        Ok(Self { options, progress, refused, key_lifetime: destination.key_lifetime })
    }

    pub(super) fn last_done_line(&self) -> u64 {
        self.progress.last_done_line
    }

    pub(super) fn tally(&self) -> Tally {
        self.progress.tally
    }

    pub(super) fn has_begun(&self) -> bool {
        self.progress.last_done_line > 0 || self.progress.sent.is_some()
    }

    /// Records that a round is about to be sent, and returns how to send it.
    pub(super) fn begin_round(&mut self, round: &mut [Line]) -> Result<Mode> {
        let now = SystemTime::now();
        let last_line = round.last().expect("a round has lines").number;
        let mut sent = Sent { last_line, since: now, key_lifetime: self.key_lifetime };
        let mut until = sent.repeatable_until();
        if let Some(earlier) = self.progress.sent {
            for line in round
                .iter_mut()
                .filter(|line| line.number <= earlier.last_line && line.call.is_ok())
            {
                line.outcome = Outcome::Unknown;
            }
            sent = Sent {
                last_line: last_line.max(earlier.last_line),
                since: earlier.since,
                key_lifetime: self.key_lifetime.min(earlier.key_lifetime),
            };
            let are_keys_kept =
                now < sent.repeatable_until() && now + CLOCK_ERROR_MAX >= sent.since;
            if are_keys_kept || self.options.repeatable {
                until = sent.repeatable_until();
            } else {
                self.decide_on_expired(round, earlier.last_line)?;
            }
        }
        self.progress.sent = Some(sent);
        self.save()?;
        if self.options.repeatable {
            return Ok(Mode::Repeatable);
        }
        Ok(Mode::Once { key_prefix: self.key_prefix(), until })
    }

    fn decide_on_expired(&self, round: &mut [Line], last_sent_line: u64) -> Result {
        let Some(choice) = self.options.unfinished else {
            let message = format!(
                "the lines {} to {last_sent_line} may have been applied, and their idempotency keys \
                 may have expired; check their states, and add --unfinished skip or --unfinished repeat",
                round[0].number
            );
            return Err(Error::new(Code::OrderRefused, message).having(Outcome::Unknown));
        };
        for line in round {
            if choice == Unfinished::Skip && line.outcome == Outcome::Unknown {
                line.call = Err(SKIPPED.to_owned());
            }
        }
        Ok(())
    }

    /// It depends on no path and no random number. So a run that has lost its progress file, or that
    /// reads a copy of the input, uses the same idempotency keys.
    fn key_prefix(&self) -> String {
        let name = self.options.job.as_deref().and_then(Path::file_name).unwrap_or_default();
        let identity = json!([name.to_string_lossy(), self.options.command, self.progress.input]);
        hex::encode(&Sha256::digest(identity.to_string())[..10])
    }

    pub(super) fn end_round(&mut self, round: &[Line]) -> Result {
        self.write_refused(round)
            .map_err(|error| Error::of_file(&refused_path(self.options), error))?;
        let last_line = round.last().expect("a round has lines").number;
        self.progress.last_done_line = last_line;
        self.progress.tally.add(round);
        self.progress.has_run |= round.iter().any(|line| line.outcome != Outcome::NotApplied);
        self.progress.sent.take_if(|sent| sent.last_line <= last_line);
        self.save()
    }

    fn write_refused(&mut self, round: &[Line]) -> io::Result<()> {
        let mut refusals = Vec::new();
        for Line { number, text, call, outcome } in round {
            if let Err(reason) = call {
                let text = text.trim_end_matches(['\r', '\n']);
                let mut refusal = json!({ "line": number, "reason": reason, "text": text });
                if *outcome == Outcome::Unknown {
                    refusal["may_have_effect"] = true.into();
                }
                writeln!(refusals, "{refusal}")?;
            }
        }
        if !refusals.is_empty() {
            self.refused.write_all(&refusals)?;
            self.refused.sync_data()?;
            self.progress.refused_bytes = self.refused.metadata()?.len();
        }
        Ok(())
    }

    fn save(&self) -> Result {
        let json = serde_json::to_string_pretty(&self.progress).map_err(io::Error::from)?;
        write_file(&path_with(self.options, ".progress"), &json, SECRET)
    }
}

/// Returns the saved progress, if it is that of the same import.
fn continued(saved: &[u8], fresh: &Progress) -> Result<Progress, String> {
    const ADVICE: &str = "a new --job applies all lines, also those that were applied already";
    let saved: Progress = serde_json::from_slice(saved)
        .map_err(|error| format!("it is no progress file ({error}); {ADVICE}"))?;
    // If no command has run, the corrected import can begin anew.
    if !saved.has_run && saved.sent.is_none() {
        return Ok(fresh.clone());
    }
    if saved.input != fresh.input {
        return Err(format!(
            "the input has changed since its import began; put the original back, and import \
             corrected lines from a file of their own; {ADVICE}"
        ));
    }
    for (name, value) in fresh.task.as_object().into_iter().flatten() {
        let former = &saved.task[name];
        if former != value {
            return Err(format!("this import began with {name} {former}, so keep that; {ADVICE}"));
        }
    }
    let are_comparable = !saved.fingerprints.is_empty() && !fresh.fingerprints.is_empty();
    if are_comparable && !saved.fingerprints.iter().any(|known| fresh.fingerprints.contains(known))
    {
        return Err(
            "the cluster was restored or created anew, and may lack lines that are done; see \
                    docs/import.md#after-a-crash"
                .to_owned(),
        );
    }
    Ok(saved)
}

fn open_locked(path: &Path) -> io::Result<File> {
    let file = File::options().append(true).create(true).mode(SECRET).open(path);
    let file =
        file.map_err(|error| io::Error::other(format!("{error}; name another path with --job")))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("this import is running; wait for its end"))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}
