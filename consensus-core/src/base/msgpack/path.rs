//! The path from the root of an encoding to the value that is being read, such as `jobs[2].name`.

use std::fmt;

use super::items::Item;

/// One step for each list, map and enum that has begun and has not ended.
#[derive(Default)]
pub(super) struct Path(Vec<Step>);

/// The place in a list, a map or an enum.
pub(super) enum Step {
    /// Before the first part, or after the last one.
    Outside,
    Index(u32),
    /// A key or the name of a variant, which is the next item.
    Unnamed,
    Name(String),
}

impl Path {
    pub(super) fn enter(&mut self, step: Step) {
        self.0.push(step);
    }

    /// Replaces the last step.
    pub(super) fn advance(&mut self, step: Step) {
        self.0.pop();
        self.0.push(step);
    }

    pub(super) fn leave(&mut self) {
        self.0.pop();
    }

    /// Names the last steps after `item`, if they wait for a name. An enum that is a key has two.
    pub(super) fn note(&mut self, item: &Item<'_, '_>) {
        for step in self.0.iter_mut().rev().take_while(|step| matches!(step, Step::Unnamed)) {
            *step = Step::Name(name_of(item));
        }
    }
}

/// Returns `?` for a key that is not a text, an integer or a boolean.
fn name_of(item: &Item<'_, '_>) -> String {
    let name: &dyn fmt::Display = match item {
        Item::Text(name) | Item::CopiedText(name) => name,
        Item::Bool(name) => name,
        Item::U8(name) => name,
        Item::U16(name) => name,
        Item::U32(name) => name,
        Item::U64(name) => name,
        Item::I8(name) => name,
        Item::I16(name) => name,
        Item::I32(name) => name,
        Item::I64(name) => name,
        _ => &"?",
    };
    name.to_string()
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut dot = "";
        for step in &self.0 {
            match step {
                Step::Outside => continue,
                Step::Index(index) => write!(f, "[{index}]")?,
                Step::Unnamed => write!(f, "{dot}?")?,
                Step::Name(name) => write!(f, "{dot}{name}")?,
            }
            dot = ".";
        }
        Ok(())
    }
}
