//! The arguments of a command: words, which are taken in order, and options such as `at=2`.

use std::{collections::VecDeque, fmt::Display, str::FromStr, time::Duration};

use goldenscript::Command;

use super::{ScriptResult, links::Link};

#[derive(Default)]
pub(crate) struct Arguments<'a> {
    words: VecDeque<&'a str>,
    options: Vec<NamedValue<'a>>,
}

struct NamedValue<'a> {
    name: &'a str,
    value: &'a str,
    is_used: bool,
}

impl<'a> Arguments<'a> {
    pub(super) fn of_command(command: &'a Command) -> Self {
        let mut arguments = Self::default();
        let mut given = command.consume_args();
        while let Some(word) = given.next_pos() {
            arguments.words.push_back(word);
        }
        while let Some((name, value)) = given.next_key() {
            arguments.options.push(NamedValue { name, value, is_used: false });
        }
        arguments
    }

    /// Splits a text at its spaces. Quotes have no meaning in it.
    pub(super) fn of_text(text: &'a str) -> Self {
        let mut arguments = Self::default();
        for word in text.split_whitespace() {
            if let Some((name, value)) = word.split_once('=') {
                arguments.options.push(NamedValue { name, value, is_used: false });
            } else {
                arguments.words.push_back(word);
            }
        }
        arguments
    }

    pub(crate) fn has_words(&self) -> bool {
        !self.words.is_empty()
    }

    /// Takes the next word.
    pub(crate) fn word(&mut self) -> ScriptResult<&'a str> {
        Ok(self.words.pop_front().ok_or("an argument is missing")?)
    }

    /// Takes all remaining words.
    pub(crate) fn words(&mut self) -> Vec<&'a str> {
        self.words.drain(..).collect()
    }

    /// Takes and parses the next word.
    pub(crate) fn take<T: FromStr<Err: Display>>(&mut self) -> ScriptResult<T> {
        parse(self.word()?)
    }

    /// Takes and parses the next word, if there is one.
    pub(crate) fn take_optional<T: FromStr<Err: Display>>(&mut self) -> ScriptResult<Option<T>> {
        self.words.pop_front().map(parse).transpose()
    }

    /// Takes and parses all remaining words.
    pub(crate) fn take_all<T: FromStr<Err: Display>>(&mut self) -> ScriptResult<Vec<T>> {
        self.words.drain(..).map(parse).collect()
    }

    /// Takes the words `FROM TO`.
    pub(crate) fn link(&mut self) -> ScriptResult<Link> {
        Ok(Link { from: self.take()?, to: self.take()? })
    }

    /// Takes a word such as `100ms`. Scripts write it before or after the nodes.
    pub(crate) fn duration(&mut self) -> ScriptResult<Duration> {
        let place = self.words.iter().position(|word| word.ends_with("ms"));
        let word = place.and_then(|place| self.words.remove(place));
        parse_duration(word.ok_or("a duration is missing")?)
    }

    /// Returns the text of an option. An option can be read several times.
    pub(crate) fn text_option(&mut self, name: &str) -> Option<&'a str> {
        let option = self.options.iter_mut().find(|option| option.name == name)?;
        option.is_used = true;
        Some(option.value)
    }

    pub(crate) fn duration_option(&mut self, name: &str) -> ScriptResult<Option<Duration>> {
        self.text_option(name).map(parse_duration).transpose()
    }

    pub(crate) fn option<T: FromStr<Err: Display>>(
        &mut self,
        name: &str,
    ) -> ScriptResult<Option<T>> {
        self.text_option(name).map(parse).transpose()
    }

    pub(crate) fn required<T: FromStr<Err: Display>>(&mut self, name: &str) -> ScriptResult<T> {
        self.option(name)?.ok_or_else(|| format!("{name}= is missing").into())
    }

    /// Fails if the verb has left an argument, so that a misspelt one is not ignored.
    pub(super) fn reject_unused(&self) -> ScriptResult {
        if let Some(word) = self.words.front() {
            return Err(format!("unexpected argument {word}").into());
        }
        if let Some(option) = self.options.iter().find(|option| !option.is_used) {
            return Err(format!("unexpected option {}", option.name).into());
        }
        Ok(())
    }
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> ScriptResult<T> {
    text.parse().map_err(|error| format!("{text:?}: {error}").into())
}

fn parse_duration(text: &str) -> ScriptResult<Duration> {
    let number = text.strip_suffix("ms").ok_or("a duration is written 100ms")?;
    Ok(Duration::from_millis(parse(number)?))
}
