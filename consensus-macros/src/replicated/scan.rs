//! A search of command bodies for code that behaves differently on different replicas.
//!
//! It is a heuristic: it compares names and does not know types. It finds common mistakes, and each
//! error says what to write instead.

use syn::{
    Expr, ExprAwait, ImplItemFn, Macro, Path, Token,
    parse::Parser,
    punctuated::Punctuated,
    visit::{self, Visit},
};

use crate::error::Errors;

/// Reports code in the body of a command that a command must not contain.
pub(crate) fn command(function: &ImplItemFn, errors: &mut Errors) {
    // For an `async` function, the error about `async` has been reported. Each `.await` would
    // repeat it.
    let awaits = function.sig.asyncness.is_none();
    Scan { awaits, help: None, errors }.visit_block(&function.block);
}

/// Reports code in the body of an index that makes it depend on more than the state.
pub(crate) fn index(function: &ImplItemFn, errors: &mut Errors) {
    let help = "an index must depend only on the state; for example, return a time, and compare it \
        with the clock in the lookup";
    Scan { awaits: false, help: Some(help), errors }.visit_block(&function.block);
}

struct Scan<'a> {
    awaits: bool,
    /// Replaces the advice about a path, which is meant for commands.
    help: Option<&'static str>,
    errors: &'a mut Errors,
}

impl<'a> Visit<'a> for Scan<'_> {
    fn visit_path(&mut self, path: &'a Path) {
        let names: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match find_problem(&names) {
            Some((problem, help)) => {
                let help = self.help.unwrap_or(help);
                // The last two segments of the path are enough for the message.
                let name = names.get(names.len().saturating_sub(2)..).unwrap_or_default();
                self.errors.at_with_help(path, &problem.replace("{}", &name.join("::")), help);
            }
            None => visit::visit_path(self, path),
        }
    }

    fn visit_expr_await(&mut self, expr: &'a ExprAwait) {
        if self.awaits {
            self.errors.at_with_help(
                expr.await_token,
                "a command must not wait: \
                    it runs on every replica, at a moment only the log decides",
                "do the waiting before the call; keep only the state change here",
            );
        }
        visit::visit_expr_await(self, expr);
    }

    fn visit_macro(&mut self, mac: &'a Macro) {
        let name = mac.path.segments.last().map(|last| last.ident.to_string()).unwrap_or_default();
        if ["println", "eprintln", "print", "eprint", "dbg"].contains(&&*name) {
            let problem = format!(
                "`{name}!` prints on every replica, and again whenever the log is replayed"
            );
            let help = "return what you want to see, or log it with `tracing::debug!`";
            self.errors.at_with_help(&mac.path, &problem, help);
        }
        // The arguments of most macros are a list of expressions. Other arguments are not searched.
        let arguments = Punctuated::<Expr, Token![,]>::parse_terminated.parse2(mac.tokens.clone());
        for argument in arguments.iter().flatten() {
            // `arguments` does not live as long as `'a`, so a new scan visits it.
            Scan { awaits: self.awaits, help: self.help, errors: self.errors }.visit_expr(argument);
        }
    }
}

const CLOCK: &str = "`cx.now()` is the proposer's clock, recorded in the log; \
    add `cx: &mut Cx` as the last parameter";
const RNG: &str = "`cx.rng()` gives every replica the same numbers; \
    add `cx: &mut Cx` as the last parameter";
const IDENTITY: &str = "make it of numbers from `cx.rng()`, with `cx: &mut Cx` as the last \
    parameter, or pass it as an argument";
const OUTSIDE: &str = "do it before the call and pass the outcome as an argument";

/// Returns the problem with a path and what to write instead, if there is a problem.
fn find_problem(path: &[&str]) -> Option<(&'static str, &'static str)> {
    let differs = "`{}()` gives each replica a different answer";
    let random = "`{}` gives each replica different numbers";
    let outside = "`{}` reaches outside the state, where replicas differ";
    match path {
        [.., "SystemTime" | "Utc" | "Local" | "OffsetDateTime" | "Zoned", "now" | "now_utc"] => {
            Some((differs, CLOCK))
        }
        [.., "Instant", "now"] => Some((differs, CLOCK)),
        ["rand" | "fastrand" | "getrandom", _, ..] | [.., "thread_rng"] => Some((random, RNG)),
        [.., "Uuid", "new_v4" | "new_v1" | "new_v7" | "now_v1" | "now_v6" | "now_v7"] => {
            Some((differs, IDENTITY))
        }
        [.., "HashMap"] | [.., "HashMap", _] => Some((
            "`HashMap` visits its entries in a different order on every replica",
            "use `BTreeMap`, or mark the command `#[command(trust = \"why order never matters\")]`",
        )),
        [.., "HashSet"] | [.., "HashSet", _] => Some((
            "`HashSet` visits its entries in a different order on every replica",
            "use `BTreeSet`, or mark the command `#[command(trust = \"why order never matters\")]`",
        )),
        [.., "RandomState"] => Some((random, "use `BTreeMap` or `BTreeSet`")),
        ["std", "env" | "fs" | "net" | "process", ..] => Some((outside, OUTSIDE)),
        ["env" | "fs", function] if function.starts_with(char::is_lowercase) => {
            Some((outside, OUTSIDE))
        }
        [.., "File", "open" | "create" | "options"] => Some((outside, OUTSIDE)),
        [.., "TcpStream", "connect"] | [.., "UdpSocket" | "TcpListener", "bind"] => {
            Some((outside, OUTSIDE))
        }
        ["std", "thread", ..] | ["thread", "spawn" | "sleep" | "current"] => {
            Some(("`{}` runs outside the order of the log", "do it before or after the call"))
        }
        _ => None,
    }
}
