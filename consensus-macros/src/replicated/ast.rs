//! The parsed form of a `#[replicated]` block: its state, commands and queries.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{Attribute, Expr, ExprLit, Generics, Ident, ImplItemFn, Lit, Meta, Type};

use super::{attr::Mark, index::Index};

/// A checked block.
pub(crate) struct Block<'a> {
    /// The state's type, as written in the block.
    pub(crate) state: &'a Type,
    /// The last segment of the type's path.
    pub(crate) ident: &'a Ident,
    /// The block's generics.
    pub(crate) generics: &'a Generics,
    /// The valid commands and queries, in order.
    pub(crate) operations: Vec<Operation<'a>>,
    /// The invalid ones. Their errors have been reported.
    pub(crate) broken: Vec<&'a ImplItemFn>,
    /// The valid indexes.
    pub(crate) indexes: Vec<Index<'a>>,
}

impl Block<'_> {
    /// Returns the operations of one kind.
    pub(crate) fn of(&self, kind: Kind) -> impl Iterator<Item = &Operation<'_>> {
        self.operations.iter().filter(move |operation| operation.kind == kind)
    }
}

/// Whether a method changes the state or reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// `#[command]`
    Command,
    /// `#[query]`
    Query,
}

impl Kind {
    /// Returns the attribute's name. Messages use it as a noun, too.
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Query => "query",
        }
    }
}

/// A well-formed command or query.
pub(crate) struct Operation<'a> {
    /// Whether it is a command or a query.
    pub(crate) kind: Kind,
    /// The method.
    pub(crate) function: &'a ImplItemFn,
    /// The name of its message.
    pub(crate) message: Ident,
    /// Its name on the wire.
    pub(crate) name: String,
    /// The arguments without `cx`.
    pub(crate) arguments: Vec<Argument<'a>>,
    /// The parameter of a procedure that takes the replies of earlier calls, if there is one.
    pub(crate) replies: Option<Replies<'a>>,
    /// Whether the last parameter is `cx: &mut Cx`.
    pub(crate) takes_cx: bool,
    /// The type of the reply, with `Self` replaced.
    pub(crate) reply: TokenStream,
    /// Its attribute, with the options.
    pub(crate) mark: Mark<'a>,
}

impl Operation<'_> {
    /// Returns the method's name.
    pub(crate) fn method(&self) -> &Ident {
        &self.function.sig.ident
    }

    /// Returns whether the last parameter is `cx: &mut Cx<Self>`.
    pub(crate) fn has_effects(&self) -> bool {
        let Some(syn::FnArg::Typed(last)) = self.function.sig.inputs.last() else { return false };
        self.takes_cx && crate::tokens::text(&last.ty).contains('<')
    }

    /// Returns the method's documentation attributes.
    pub(crate) fn docs(&self) -> Vec<&Attribute> {
        attributes(self.function, "doc")
    }

    /// Returns the method's `#[cfg]` attributes.
    pub(crate) fn cfgs(&self) -> Vec<&Attribute> {
        cfgs(self.function)
    }

    /// Returns the `#[cfg]` attributes and the name on the wire, for a list or a `match`.
    pub(crate) fn conditional_name(&self) -> TokenStream {
        let cfgs = self.cfgs();
        let name = &self.name;
        quote::quote!(#(#cfgs)* #name)
    }

    /// Returns the text of the method's doc comment.
    pub(crate) fn doc_text(&self) -> String {
        doc_text(self.function)
    }
}

/// Returns the text of a method's doc comment.
pub(crate) fn doc_text(function: &ImplItemFn) -> String {
    let lines =
        attributes(function, "doc").into_iter().filter_map(|attribute| match &attribute.meta {
            Meta::NameValue(meta) => match &meta.value {
                Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
                _ => None,
            },
            Meta::Path(_) | Meta::List(_) => None,
        });
    let lines: Vec<String> =
        lines.map(|line| line.strip_prefix(' ').unwrap_or(&line).to_owned()).collect();
    lines.join("\n").trim().to_owned()
}

/// Returns the `#[cfg]` attributes of a method.
pub(crate) fn cfgs(function: &ImplItemFn) -> Vec<&Attribute> {
    attributes(function, "cfg")
}

fn attributes<'a>(function: &'a ImplItemFn, name: &str) -> Vec<&'a Attribute> {
    function.attrs.iter().filter(|attribute| attribute.path().is_ident(name)).collect()
}

/// An argument of a command or query.
pub(crate) struct Argument<'a> {
    /// Its name.
    pub(crate) ident: &'a Ident,
    /// Its type as written.
    pub(crate) written: &'a Type,
    /// Its type, with `Self` replaced.
    pub(crate) kind: TokenStream,
    /// Whether it is marked `#[arg(default)]`: it may be missing, and is not encoded while it has
    /// its default.
    pub(crate) default: bool,
}

/// A parameter marked `#[arg(replies)]`. It is no field of the message.
pub(crate) struct Replies<'a> {
    /// The number of arguments before it.
    pub(crate) position: usize,
    /// Its type as written.
    pub(crate) written: &'a Type,
}

/// Returns `ty` without invisible delimiters and parentheses around it.
pub(crate) fn peel(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => peel(&group.elem),
        Type::Paren(paren) => peel(&paren.elem),
        _ => ty,
    }
}

/// Returns whether `ty` is `Cx` or a reference to it.
pub(crate) fn is_context(ty: &Type) -> bool {
    match peel(ty) {
        Type::Reference(reference) => is_context(&reference.elem),
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == "Cx"),
        _ => false,
    }
}

/// Returns the tokens of a method's return type, `()` if it has none.
pub(crate) fn output(function: &ImplItemFn) -> TokenStream {
    match &function.sig.output {
        syn::ReturnType::Default => quote::quote!(()),
        syn::ReturnType::Type(_, ty) => ty.to_token_stream(),
    }
}

/// Returns whether the last segment of a type's path is `name`.
pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    let Type::Path(path) = peel(ty) else { return false };
    path.path.segments.last().is_some_and(|last| last.ident == name)
}
