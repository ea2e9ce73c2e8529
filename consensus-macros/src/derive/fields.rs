//! Reads serde's attributes on the fields of a state.
//!
//! Until a group is raised to the version that adds a field, the field keeps its default: it is
//! reset after each command. A field that contains data of an earlier version must never be reset.
//! So a field whose attributes are not understood here is treated as if it had such data.

use syn::{
    Attribute, Data, DeriveInput, Expr, ExprLit, ExprPath, Field, Fields, Ident, Lit, Meta, Path,
    Token, Type, ext::IdentExt, punctuated::Punctuated,
};

use crate::names;

/// The encoded fields of a state.
#[derive(Default)]
pub(crate) struct Encoded<'a> {
    /// The names of all fields; empty if they are not known.
    pub(crate) names: Vec<String>,
    /// The name of each declared field, or `None` if it is not written; empty if not known.
    pub(crate) by_field: Vec<Option<String>>,
    /// The fields that may be missing. A later version can have added them.
    pub(crate) optional: Vec<Optional<'a>>,
}

/// A field that may be missing in an encoding.
pub(crate) struct Optional<'a> {
    /// Its name in the source.
    pub(crate) ident: &'a Ident,
    /// Its type.
    pub(crate) kind: &'a Type,
    /// Its name in the encoding.
    pub(crate) name: String,
    /// The value of the field if it is missing.
    pub(crate) default: Missing,
}

/// The value of a field that is missing in an encoding.
#[derive(Clone)]
pub(crate) enum Missing {
    /// The default of the field's type.
    OfField,
    /// The value that this function returns.
    Returned(ExprPath),
    /// The field's value in the default of the state.
    OfState,
    /// The field's value in the state that this function returns.
    OfReturned(ExprPath),
}

impl<'a> Encoded<'a> {
    /// Reads the attributes of a struct with named fields. Returns no fields for other types.
    pub(crate) fn read(item: &'a DeriveInput) -> Self {
        let Data::Struct(data) = &item.data else { return Self::default() };
        let Fields::Named(fields) = &data.fields else { return Self::default() };
        let known = Container::read(&item.attrs).and_then(|container| {
            let fields = fields.named.iter().map(|field| Read::of(field, &container));
            fields.collect::<Option<Vec<Read<'a>>>>()
        });
        let mut encoded = Self::default();
        for Read { name, optional } in known.into_iter().flatten() {
            encoded.by_field.push(name.clone());
            encoded.names.extend(name);
            encoded.optional.extend(optional);
        }
        encoded
    }
}

/// The serde attributes of the type.
#[derive(Default)]
struct Container {
    rule: Option<String>,
    /// Whether each field has the same name for reading and for writing.
    is_symmetric: bool,
    default: Option<Missing>,
}

impl Container {
    /// Reads the attributes. Returns `None` if the names of the fields cannot be determined.
    fn read(attributes: &[Attribute]) -> Option<Self> {
        let mut container = Self { is_symmetric: true, ..Self::default() };
        for meta in serde(attributes)? {
            match (&*word(meta.path())?, &meta) {
                ("rename_all", meta) => {
                    let (written, is_symmetric) = name(meta)?;
                    container.rule = written;
                    container.is_symmetric = is_symmetric;
                }
                ("default", Meta::Path(_)) => container.default = Some(Missing::OfState),
                ("default", meta) => container.default = Some(Missing::OfReturned(path(meta)?)),
                ("rename" | "bound" | "crate" | "expecting" | "deny_unknown_fields", _) => {}
                _ => return None,
            }
        }
        Some(container)
    }
}

/// The serde attributes of a field.
struct Read<'a> {
    /// The field's name in the encoding, if the field is written.
    name: Option<String>,
    optional: Option<Optional<'a>>,
}

impl<'a> Read<'a> {
    /// Reads the attributes. Returns `None` if the field's name cannot be determined.
    fn of(field: &'a Field, container: &Container) -> Option<Self> {
        let ident = field.ident.as_ref()?;
        let plain = ident.unraw().to_string();
        let mut written = match &container.rule {
            Some(rule) => names::renamed(&plain, rule)?,
            None => plain,
        };
        let mut is_symmetric = container.is_symmetric;
        let mut is_written = true;
        let mut is_read_by_type = true;
        // Whether an earlier version can have stored the field's data under another name.
        let mut has_other_names = false;
        let mut default = container.default.clone();
        for meta in serde(&field.attrs)? {
            match (&*word(meta.path())?, &meta) {
                ("rename", meta) => {
                    let (name, is_same) = name(meta)?;
                    written = name.unwrap_or(written);
                    is_symmetric = is_same;
                }
                ("default", Meta::Path(_)) => default = Some(Missing::OfField),
                ("default", meta) => default = Some(Missing::Returned(path(meta)?)),
                ("alias" | "skip_deserializing", _) => has_other_names = true,
                ("skip" | "skip_serializing", _) => is_written = false,
                ("with" | "deserialize_with", _) => is_read_by_type = false,
                ("skip_serializing_if" | "serialize_with" | "bound" | "borrow", _) => {}
                _ => return None,
            }
        }
        if is_read_by_type && is_option(&field.ty) {
            default = default.or(Some(Missing::OfField));
        }
        let may_be_optional = is_symmetric && is_written && !has_other_names;
        let default = if may_be_optional { default } else { None };
        let optional = default.map(|default| {
            let name = written.clone();
            Optional { ident, kind: &field.ty, name, default }
        });
        Some(Self { name: is_written.then_some(written), optional })
    }
}

/// Returns the attribute by which serde leaves a field out of its encoding or decoding, if any.
pub(super) fn skip_attribute(attributes: &[Attribute]) -> Option<Ident> {
    let metas = serde(attributes)?;
    let mut words = metas.iter().filter_map(|meta| meta.path().get_ident());
    let skips = ["skip", "skip_serializing", "skip_deserializing"];
    words.find(|word| skips.iter().any(|skip| word == skip)).cloned()
}

/// Returns whether a type is `PhantomData<T>`, which has only one value.
pub(super) fn is_marker(kind: &Type) -> bool {
    let Type::Path(path) = kind else { return false };
    path.path.segments.last().is_some_and(|last| last.ident == "PhantomData")
}

/// Returns the content of all `#[serde(..)]` attributes, or `None` if one has an unknown form.
fn serde(attributes: &[Attribute]) -> Option<Vec<Meta>> {
    let ours = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let parse = Punctuated::<Meta, Token![,]>::parse_terminated;
    let lists: Option<Vec<_>> =
        ours.map(|attribute| attribute.parse_args_with(parse).ok()).collect();
    Some(lists?.into_iter().flatten().collect())
}

fn word(path: &Path) -> Option<String> {
    path.get_ident().map(Ident::to_string)
}

/// Returns the name for writing that `rename = ".."` or
/// `rename(serialize = "..", deserialize = "..")` gives, and whether the name for reading is the
/// same.
fn name(meta: &Meta) -> Option<(Option<String>, bool)> {
    let Meta::List(list) = meta else { return Some((Some(text(meta)?), true)) };
    let parse = Punctuated::<Meta, Token![,]>::parse_terminated;
    let mut written = None;
    let mut read = None;
    for meta in list.parse_args_with(parse).ok()? {
        match &*word(meta.path())? {
            "serialize" => written = Some(text(&meta)?),
            "deserialize" => read = Some(text(&meta)?),
            _ => return None,
        }
    }
    let is_symmetric = written == read;
    Some((written, is_symmetric))
}

fn text(meta: &Meta) -> Option<String> {
    match &meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}

fn path(meta: &Meta) -> Option<ExprPath> {
    syn::parse_str(&text(meta)?).ok()
}

/// Returns whether a type is `Option<T>`. Serde reads a missing field of this type as `None`.
fn is_option(kind: &Type) -> bool {
    let Type::Path(path) = kind else { return false };
    let names: Vec<String> = path.path.segments.iter().map(|part| part.ident.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    matches!(names[..], ["Option"] | ["std" | "core", "option", "Option"])
}
