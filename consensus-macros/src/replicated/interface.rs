//! The table of commands and queries, for documentation and tools.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;

use super::{ast::Kind, context::Context};
use crate::tokens;

/// Returns the table as a constant expression. It does not depend on type parameters.
pub(crate) fn expand(context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    let commands = operations(context, Kind::Command);
    let queries = operations(context, Kind::Query);
    quote!(#private::Interface { commands: #commands, queries: #queries })
}

fn operations(context: &Context<'_>, kind: Kind) -> TokenStream {
    let private = &context.private;
    let operations = context.block.of(kind).map(|operation| {
        let cfgs = operation.cfgs();
        let name = &operation.name;
        let doc = operation.doc_text();
        let arguments = operation.arguments.iter().map(|argument| {
            let name = argument.ident.unraw().to_string();
            let kind = tokens::text(argument.written);
            quote!(#private::Argument { name: #name, kind: #kind })
        });
        quote! {
            #(#cfgs)*
            #private::Operation { name: #name, arguments: &[#(#arguments),*], doc: #doc }
        }
    });
    quote!(&[#(#operations),*])
}
