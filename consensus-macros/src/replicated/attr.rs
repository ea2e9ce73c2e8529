//! The options of `#[replicated]`, `#[command]`, `#[procedure]`, `#[query]` and `#[arg]`.

use proc_macro2::TokenStream;
use syn::{
    Attribute, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, LitInt, LitStr, Meta, Path, Visibility,
};

use super::{ast::Kind, index, read::Level};
use crate::{crate_path, error::Errors, names, options::Entry};

/// The options of `#[replicated(..)]`.
pub(crate) struct Options {
    /// The name of the messages' module.
    pub(crate) messages: Option<Ident>,
    /// The visibility of the messages.
    pub(crate) visibility: Visibility,
    /// The path of `consensus_actors`, if the attribute gives one.
    pub(crate) krate: Option<Path>,
    /// Whether only the program itself may use the type.
    pub(crate) program_only: bool,
}

impl Options {
    const KNOWN: [&str; 4] = ["messages", "pub", "crate", "program_only"];

    /// Parses the options in the attribute's parentheses.
    pub(crate) fn parse(tokens: TokenStream, errors: &mut Errors) -> Self {
        let mut options = Self {
            messages: None,
            visibility: Visibility::Inherited,
            krate: None,
            program_only: false,
        };
        for entry in Entry::parse_all(tokens, errors) {
            match &*entry.key.to_string() {
                "messages" => {
                    options.messages = errors.take(entry.string()).and_then(|name| {
                        let module = syn::parse_str(&name.value());
                        errors.take(module.map_err(|_| {
                            syn::Error::new(
                                name.span(),
                                "this is not a module's name: write `messages = \"ops\"`",
                            )
                        }))
                    })
                }
                "pub" => {
                    let visibility = syn::parse2(quote::ToTokens::to_token_stream(&entry));
                    options.visibility = errors.take(visibility).unwrap_or(Visibility::Inherited);
                }
                "crate" => options.krate = errors.take(entry.path()),
                "program_only" => options.program_only = errors.take(entry.flag()).is_some(),
                "vis" => errors.at(&entry.key, "write the visibility itself: `#[replicated(pub)]`"),
                _ => errors.push(entry.unknown(&Self::KNOWN)),
            }
        }
        options
    }
}

/// `#[command]`, `#[procedure]` or `#[query]` on a method.
#[derive(Clone)]
pub(crate) struct Mark<'a> {
    /// Whether it is a command or a query.
    pub(crate) kind: Kind,
    /// The attribute.
    pub(crate) attribute: &'a Attribute,
    /// Its name on the wire, if it is not the method's.
    pub(crate) name: Option<LitStr>,
    /// Whether `trust` switches off the search for nondeterminism.
    pub(crate) trusted: bool,
    /// The read level of a query, if it is given.
    pub(crate) read: Option<Level>,
    /// The version of the state that adds the command, if it is given.
    pub(crate) since: Option<LitInt>,
    /// Whether the command can be part of a transaction.
    pub(crate) transactional: bool,
    /// Whether the command is a procedure.
    pub(crate) is_procedure: bool,
    /// Whether only timers and messages may call the command.
    pub(crate) internal: bool,
    /// Whether only the program itself may call the method.
    pub(crate) program_only: bool,
    /// Whether the command has changed nothing when it returns an error.
    pub(crate) checks_first: bool,
    /// If the command is marked `atomic`: the version of the state from which that applies.
    pub(crate) atomic_since: Option<LitInt>,
}

impl<'a> Mark<'a> {
    /// Parses all `#[command]` and `#[query]` attributes of a method.
    pub(crate) fn all(function: &'a ImplItemFn, errors: &mut Errors) -> Vec<Self> {
        let marks =
            function.attrs.iter().filter_map(|attribute| Some((attribute, kind(attribute)?)));
        marks.map(|(attribute, kind)| Self::parse(attribute, kind, errors)).collect()
    }

    fn parse(attribute: &'a Attribute, kind: Kind, errors: &mut Errors) -> Self {
        let is_procedure = crate_path::own_name(attribute).is_some_and(|name| name == "procedure");
        let mut mark = Self {
            kind,
            attribute,
            name: None,
            trusted: false,
            read: None,
            since: None,
            transactional: is_procedure,
            is_procedure,
            internal: false,
            program_only: false,
            checks_first: false,
            atomic_since: None,
        };
        match &attribute.meta {
            Meta::Path(_) => {}
            Meta::List(list) => mark.read_options(list.tokens.clone(), errors),
            Meta::NameValue(_) => {
                let noun = kind.noun();
                errors.at(
                    attribute,
                    format_args!("options go in parentheses: `#[{noun}(name = \"..\")]`"),
                );
            }
        }
        mark
    }

    fn read_options(&mut self, tokens: TokenStream, errors: &mut Errors) {
        let kind = self.kind;
        let known: &[&str] = match kind {
            Kind::Command if self.is_procedure => {
                &["name", "since", "trust", "internal", "program_only"]
            }
            Kind::Command => {
                &["name", "since", "trust", "tx", "internal", "checks_first", "program_only"]
            }
            Kind::Query => &["name", "read", "program_only"],
        };
        for entry in Entry::parse_all(tokens, errors) {
            match (&*entry.key.to_string(), kind) {
                ("tx" | "checks_first" | "atomic", _) if self.is_procedure => errors.at_with_help(
                    &entry.key,
                    "every procedure is atomic, and can end a transaction",
                    "remove the option",
                ),
                ("name", _) => self.name = errors.take(entry.string()),
                ("program_only", _) => self.program_only = errors.take(entry.flag()).is_some(),
                ("trust", Kind::Command) => {
                    self.trusted = true;
                    errors.take(entry.reason());
                }
                ("since", Kind::Command) => {
                    let since = entry.version().and_then(|_| entry.number());
                    self.since = errors.take(since);
                }
                ("tx", Kind::Command) => self.transactional = errors.take(entry.flag()).is_some(),
                ("internal", Kind::Command) => self.internal = errors.take(entry.flag()).is_some(),
                ("checks_first", Kind::Command) => {
                    self.checks_first = errors.take(entry.flag()).is_some()
                }
                ("atomic", Kind::Command) => self.atomic_since = atomic_since(&entry, errors),
                ("tx", Kind::Query) => errors.at_with_help(
                    &entry.key,
                    "`tx` is an option of commands: every query can be part of a transaction",
                    "remove `tx`",
                ),
                ("read", Kind::Query) => self.read = Level::parse(&entry, errors),
                ("key" | "retired", Kind::Command) | ("since" | "retired", Kind::Query) => {
                    errors.push(entry.planned(known));
                }
                _ => errors.push(entry.unknown(known)),
            }
        }
        if let Some(name) = &self.name
            && let Some(problem) = names::wire_problem(&name.value())
        {
            errors.at(name, problem);
            self.name = None;
        }
    }
}

/// Reads `atomic` or `atomic(since = 2)`. Returns the version from which the command is atomic.
fn atomic_since(atomic: &Entry, errors: &mut Errors) -> Option<LitInt> {
    let from_the_start = LitInt::new("1", atomic.key.span());
    if !atomic.is_list() {
        errors.take(atomic.flag())?;
        return Some(from_the_start);
    }
    let mut since = Some(from_the_start);
    for entry in Entry::parse_all(errors.take(atomic.list())?, errors) {
        if entry.key == "since" {
            since = errors.take(entry.version().and_then(|_| entry.number()));
        } else {
            errors.push(entry.unknown(&["since"]));
        }
    }
    since
}

/// Returns whether an attribute marks a command or a query, if it is one of the two.
fn kind(attribute: &Attribute) -> Option<Kind> {
    match crate_path::own_name(attribute)?.as_str() {
        "command" | "procedure" => Some(Kind::Command),
        "query" => Some(Kind::Query),
        _ => None,
    }
}

/// The options in `#[arg(..)]`.
#[derive(Default)]
pub(crate) struct ArgumentOptions {
    /// Whether the argument may be missing.
    pub(crate) default: bool,
    /// Whether it takes the replies of the earlier calls in a procedure's transaction.
    pub(crate) replies: bool,
}

/// Reads the options of an argument.
pub(crate) fn argument_options(attributes: &[Attribute], errors: &mut Errors) -> ArgumentOptions {
    const KNOWN: [&str; 2] = ["default", "replies"];
    let mut options = ArgumentOptions::default();
    for attribute in attributes {
        if attribute.path().is_ident("cfg") || attribute.path().is_ident("cfg_attr") {
            let help = "write two methods, each with its own `#[cfg]`";
            errors.at_with_help(
                attribute,
                "an argument cannot be conditional: it is part of a message",
                help,
            );
        }
        if crate_path::own_name(attribute).as_deref() != Some("arg") {
            continue;
        }
        let Some(list) = errors.take(attribute.meta.require_list()) else { continue };
        for entry in Entry::parse_all(list.tokens.clone(), errors) {
            if entry.key == "default" {
                options.default |= errors.take(entry.flag()).is_some();
            } else if entry.key == "replies" {
                options.replies |= errors.take(entry.flag()).is_some();
            } else {
                errors.push(entry.unknown(&KNOWN));
            }
        }
    }
    options
}

/// Returns the block without the attributes of this macro.
pub(crate) fn stripped(block: &ItemImpl) -> ItemImpl {
    let mut block = block.clone();
    for item in &mut block.items {
        let ImplItem::Fn(function) = item else { continue };
        function.attrs.retain(|attribute| kind(attribute).is_none() && !index::is_mark(attribute));
        for input in &mut function.sig.inputs {
            if let FnArg::Typed(argument) = input {
                argument
                    .attrs
                    .retain(|attribute| crate_path::own_name(attribute).as_deref() != Some("arg"));
            }
        }
    }
    block
}
