//! Compiler warnings about types that have values which cannot be stored.
//!
//! A macro cannot emit warnings. Instead, the generated code uses a deprecated item with the span
//! of the type. The compiler then shows the deprecation's note as a warning there, and
//! `#[allow(deprecated)]` silences it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote};
use syn::{
    Attribute, GenericArgument, PathArguments, PathSegment, Type, TypePath,
    visit::{self, Visit},
};

use crate::tokens;

/// Returns code that causes a warning for each type that has values which cannot be stored, unless
/// one of the attributes `around` the type allows it.
pub(crate) fn unstorable_warnings<'a>(
    kinds: impl Iterator<Item = &'a Type>,
    cfgs: &[&Attribute],
    around: &[&[Attribute]],
) -> TokenStream {
    let mut search = Search { found: Vec::new() };
    for kind in kinds {
        search.visit_type(kind);
    }
    let levels = around.iter().flat_map(|attributes| attributes.iter()).filter(|attribute| {
        ["allow", "warn", "deny", "forbid"].iter().any(|level| attribute.path().is_ident(level))
    });
    let levels: Vec<&Attribute> = levels.collect();
    let warnings = search.found.iter().map(|(kind, message)| {
        // Uses the span of a token that the user wrote. The compiler shows no deprecation warning
        // for the macro's own tokens.
        let first = kind.to_token_stream().into_iter().next();
        let span = first.map_or_else(Span::call_site, |token| token.span());
        let name = Ident::new("value_that_cannot_be_stored", span);
        quote! {
            #(#cfgs)*
            #(#levels)*
            const _: () = {
                #[deprecated(note = #message)]
                #[allow(non_upper_case_globals)]
                const #name: () = ();
                #name
            };
        }
    });
    warnings.collect()
}

struct Search<'a> {
    found: Vec<(&'a TypePath, String)>,
}

impl<'a> Visit<'a> for Search<'a> {
    fn visit_path_segment(&mut self, segment: &'a PathSegment) {
        // `PhantomData` holds no value of its type parameter.
        if segment.ident != "PhantomData" {
            visit::visit_path_segment(self, segment);
        }
    }

    fn visit_type_path(&mut self, path: &'a TypePath) {
        let text = tokens::text(path);
        match optional(path) {
            Some(Type::Tuple(of)) if of.elems.is_empty() => self.found.push((
                path,
                format!(
                    "`Some(())` of `{text}` cannot be stored, since it would be read back as `None`; \
                     use `bool`"
                ),
            )),
            Some(Type::Path(of)) if optional(of).is_some() => self.found.push((
                path,
                format!(
                    "`Some(None)` of `{text}` cannot be stored, since it would be read back as \
                     `None`; use an enum with three variants"
                ),
            )),
            _ => visit::visit_type_path(self, path),
        }
    }
}

/// Returns the `T` of `Option<T>`.
fn optional(path: &TypePath) -> Option<&Type> {
    let last = path.path.segments.last().filter(|last| last.ident == "Option")?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(Type::Group(group)) => Some(&*group.elem),
        GenericArgument::Type(kind) => Some(kind),
        _ => None,
    })
}
