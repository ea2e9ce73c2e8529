//! The formats in which values are encoded.

use std::fmt;

use consensus_core::sorted::SortedMap;

/// A type by its Rust name, or the fields of one of its variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) name: &'static str,
    pub(super) variant: Option<&'static str>,
}

/// The format of a value, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    /// Nothing is known yet.
    #[default]
    Unknown,
    /// A number, a text or another simple value, by the name of its type.
    Plain(&'static str),
    Option(Box<Self>),
    List(Box<Self>),
    Tuple(Vec<Self>),
    Map(Box<Self>, Box<Self>),
    /// A type with fields or variants, or one that contains itself.
    Type(Id),
    /// The type accepts values of any format, so its format cannot be found out.
    Untraced,
}

impl Format {
    /// Adds what another value of the same type has shown.
    pub(super) fn learn(&mut self, other: Self) {
        match (self, other) {
            (_, Self::Unknown) => {}
            (this @ Self::Unknown, other) => *this = other,
            (Self::Option(this), Self::Option(other)) | (Self::List(this), Self::List(other)) => {
                this.learn(*other);
            }
            (Self::Map(key, value), Self::Map(other_key, other_value)) => {
                key.learn(*other_key);
                value.learn(*other_value);
            }
            (Self::Tuple(these), Self::Tuple(others)) if these.len() == others.len() => {
                for (this, other) in these.iter_mut().zip(others) {
                    this.learn(other);
                }
            }
            (this, other) if *this == other => {}
            // A type that asks for different formats cannot be traced.
            (this, _) => *this = Self::Untraced,
        }
    }

    /// Returns the format together with what another value of the same type has shown.
    pub(super) fn and(mut self, other: Self) -> Self {
        self.learn(other);
        self
    }

    /// Returns the types that the format names.
    pub(super) fn types(&self) -> Vec<Id> {
        match self {
            Self::Unknown | Self::Plain(_) | Self::Untraced => Vec::new(),
            Self::Option(of) | Self::List(of) => of.types(),
            Self::Tuple(all) => all.iter().flat_map(Self::types).collect(),
            Self::Map(key, value) => [key.types(), value.types()].concat(),
            Self::Type(id) => vec![*id],
        }
    }

    /// Returns the format as text, with the names that types have in the file.
    pub(super) fn text(&self, labels: &SortedMap<Id, String>) -> String {
        match self {
            Self::Unknown | Self::Untraced => UNTRACED.to_owned(),
            Self::Plain(name) => (*name).to_owned(),
            Self::Option(of) => format!("option<{}>", of.text(labels)),
            Self::List(of) => format!("list<{}>", of.text(labels)),
            Self::Map(key, value) => format!("map<{}, {}>", key.text(labels), value.text(labels)),
            Self::Tuple(all) => match &all[..] {
                [first, _, _, _, ..] if all.iter().all(|other| other == first) => {
                    format!("{} x {}", all.len(), first.text(labels))
                }
                all => {
                    let all: Vec<String> = all.iter().map(|of| of.text(labels)).collect();
                    format!("({})", all.join(", "))
                }
            },
            Self::Type(id) => labels.get(id).map_or(UNTRACED, String::as_str).to_owned(),
        }
    }
}

/// The text for a format that cannot be traced.
pub(super) const UNTRACED: &str = "not_traced";

impl Id {
    /// Tells whether this is the tag of an enum that `#[serde(tag, content)]` puts into a field of
    /// its own.
    pub(super) fn is_tag(&self) -> bool {
        self.name.ends_with("::__Field")
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((_, name)) = self.name.split_once(" for ")
            && self.is_tag()
        {
            // serde calls the tag of `Shape`
            // `<impl Deserialize for kv::Shape>::deserialize::__Field`.
            let name = name.split(['<', '>']).next().unwrap_or_default();
            return write!(f, "{}Tag", name.rsplit("::").next().unwrap_or_default());
        }
        // `kv::Pair<alloc::string::String>` is a `Pair`.
        let plain = self.name.split('<').next().unwrap_or_default();
        let plain = plain.rsplit("::").next().unwrap_or_default();
        // In the file, names of types begin with a capital letter, and all other words with a small
        // one.
        let mark = if plain.starts_with(char::is_uppercase) { "" } else { "T_" };
        write!(f, "{mark}{plain}")?;
        self.variant.map_or(Ok(()), |variant| write!(f, "::{variant}"))
    }
}
