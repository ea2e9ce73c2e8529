//! The options of `#[saga]` and `#[step]`.

use proc_macro2::TokenStream;
use syn::{Attribute, Ident, ImplItem, ImplItemFn, ItemImpl, LitStr, Meta, Path};

use super::ast::Retry;
use crate::{crate_path, duration, error::Errors, names, options::Entry};

/// The default timeout of an attempt.
const TIMEOUT_MS: u64 = 5_000;

/// The options of `#[saga(..)]`.
pub(crate) struct Options {
    /// The saga's name, if it is not the type's.
    pub(crate) name: Option<String>,
    /// The version of the saga.
    pub(crate) version: u32,
    /// The time after which an undecided saga is undone.
    pub(crate) deadline_ms: Option<u64>,
    /// The method that returns the keys which the saga locks.
    pub(crate) holds: Option<Ident>,
    /// The lock file that the steps are compared with.
    pub(crate) lock: Option<LitStr>,
    /// The path of `consensus_actors`, if the attribute gives one.
    pub(crate) krate: Option<Path>,
}

impl Options {
    const KNOWN: [&str; 6] = ["name", "version", "deadline", "holds", "lock", "crate"];

    /// Parses the options in the attribute's parentheses.
    pub(crate) fn parse(tokens: TokenStream, errors: &mut Errors) -> Self {
        let mut options = Self {
            name: None,
            version: 1,
            deadline_ms: None,
            holds: None,
            lock: None,
            krate: None,
        };
        for entry in Entry::parse_all(tokens, errors) {
            match &*entry.key.to_string() {
                "name" => options.name = name(&entry, errors),
                "version" => options.version = number(&entry, errors).unwrap_or(1),
                "deadline" => options.deadline_ms = milliseconds(&entry, errors),
                "holds" => options.holds = errors.take(entry.word()),
                "lock" => options.lock = errors.take(entry.string()),
                "crate" => options.krate = errors.take(entry.path()),
                _ => errors.push(entry.unknown(&Self::KNOWN)),
            }
        }
        options
    }
}

/// `#[step(..)]` on a method.
pub(crate) struct Mark {
    /// The classes given for the step, each with the word that names it. A valid step has one.
    pub(crate) classes: Vec<(Ident, GivenClass)>,
    /// Its name in the graph, if it is not the method's.
    pub(crate) name: Option<String>,
    /// The steps that this step waits for.
    pub(crate) after: Vec<Ident>,
    /// How long an attempt may take.
    pub(crate) timeout_ms: u64,
    /// How many calls of the step may run at once.
    pub(crate) concurrency: Option<u32>,
    /// The number of attempts and the pauses between them.
    pub(crate) retry: Retry,
}

/// The class of a step, as its `#[step(..)]` gives it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum GivenClass {
    /// `undo = release`; `None` if the name was invalid and has been reported.
    Undo(Option<Ident>),
    /// `no_effect`
    NoEffect,
    /// `pivot`
    Pivot,
    /// `retriable`
    Retriable,
}

impl Mark {
    const KNOWN: [&str; 9] = [
        "undo",
        "no_effect",
        "pivot",
        "retriable",
        "after",
        "timeout",
        "retry",
        "concurrency",
        "name",
    ];

    /// Parses the `#[step]` attribute of a method, if it has one.
    pub(crate) fn of(function: &ImplItemFn, errors: &mut Errors) -> Option<Self> {
        let mut marks = function.attrs.iter().filter(|attribute| is_mark(attribute));
        let attribute = marks.next()?;
        if let Some(second) = marks.next() {
            errors.at(second, "one `#[step]` is enough");
        }
        let classes = Vec::new();
        let after = Vec::new();
        let retry = Retry::default();
        let mut mark =
            Self { classes, name: None, after, timeout_ms: TIMEOUT_MS, concurrency: None, retry };
        match &attribute.meta {
            Meta::Path(_) => {}
            Meta::List(list) => mark.read(list.tokens.clone(), errors),
            Meta::NameValue(_) => {
                errors.at(attribute, "options go in parentheses: `#[step(undo = ..)]`");
            }
        }
        Some(mark)
    }

    fn read(&mut self, tokens: TokenStream, errors: &mut Errors) {
        for entry in Entry::parse_all(tokens, errors) {
            match &*entry.key.to_string() {
                "undo" => {
                    let undo = GivenClass::Undo(errors.take(entry.word()));
                    self.classes.push((entry.key.clone(), undo));
                }
                "no_effect" => self.add_class(&entry, GivenClass::NoEffect, errors),
                "pivot" => self.add_class(&entry, GivenClass::Pivot, errors),
                "retriable" => self.add_class(&entry, GivenClass::Retriable, errors),
                "after" => self.after = after(&entry, errors),
                "timeout" => self.timeout_ms = milliseconds(&entry, errors).unwrap_or(TIMEOUT_MS),
                "concurrency" => self.concurrency = number(&entry, errors),
                "retry" => self.retry = retry(&entry, errors),
                "name" => self.name = name(&entry, errors),
                _ => errors.push(entry.unknown(&Self::KNOWN)),
            }
        }
    }

    /// Adds a class whose option takes no value.
    fn add_class(&mut self, entry: &Entry, class: GivenClass, errors: &mut Errors) {
        errors.take(entry.flag());
        self.classes.push((entry.key.clone(), class));
    }
}

pub(crate) fn is_mark(attribute: &Attribute) -> bool {
    crate_path::own_name(attribute).as_deref() == Some("step")
}

/// Returns the block without the attributes of this macro.
pub(crate) fn stripped(block: &ItemImpl) -> ItemImpl {
    let mut block = block.clone();
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item {
            function.attrs.retain(|attribute| !is_mark(attribute));
        }
    }
    block
}

/// Reads the name of a saga or a step. Logs contain these names.
fn name(entry: &Entry, errors: &mut Errors) -> Option<String> {
    let name = errors.take(entry.string())?;
    if let Some(problem) = names::wire_problem(&name.value()) {
        errors.at(&name, problem);
        return None;
    }
    Some(name.value())
}

/// Reads a whole number, 1 or more.
fn number(entry: &Entry, errors: &mut Errors) -> Option<u32> {
    let number = errors.take(entry.number())?;
    errors.take(number.base10_parse())
}

/// Reads a duration greater than zero.
fn milliseconds(entry: &Entry, errors: &mut Errors) -> Option<u64> {
    let text = errors.take(entry.string())?;
    let time = duration::milliseconds(&text.value());
    match time {
        None => errors.at(&text, duration::FORM),
        Some(0) => {
            let message = format!("`{}` must be longer than zero", entry.key);
            errors.at_with_help(&text, &message, "write 1ms or more, or leave it out");
        }
        Some(_) => {}
    }
    time.filter(|time| *time > 0)
}

/// Reads the names of `after(reserve, charge)`.
fn after(entry: &Entry, errors: &mut Errors) -> Vec<Ident> {
    let words = entry.nested(errors).into_iter();
    words.filter_map(|word| errors.take(word.flag()).map(|()| word.key)).collect()
}

/// Reads `retry(max = 5, backoff = "100ms..10s")`.
fn retry(entry: &Entry, errors: &mut Errors) -> Retry {
    let mut retry = Retry::default();
    for entry in entry.nested(errors) {
        match &*entry.key.to_string() {
            "max" => retry.max = number(&entry, errors),
            "backoff" => retry.backoff_ms = backoff(&entry, errors),
            _ => errors.push(entry.unknown(&["max", "backoff"])),
        }
    }
    retry
}

fn backoff(entry: &Entry, errors: &mut Errors) -> Option<(u64, u64)> {
    let text = errors.take(entry.string())?;
    let value = text.value();
    let pauses = value.split_once("..").and_then(|(first, longest)| {
        Some((duration::milliseconds(first)?, duration::milliseconds(longest)?))
    });
    let Some((first, longest)) = pauses else {
        let message = "`backoff` takes the first and the longest pause: \
            `backoff = \"100ms..10s\"`";
        errors.at(&text, message);
        return None;
    };
    if first > longest {
        errors.at(&text, "the first pause is longer than the longest; swap them");
        return None;
    }
    pauses
}
