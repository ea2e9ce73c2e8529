//! `#[derive(Partition)]`: a struct of tables, whose commands are procedures.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{
    Data, DeriveInput, Field, Fields, GenericArgument, Ident, PathArguments, Type, ext::IdentExt,
    parse_quote, spanned::Spanned,
};

use super::{
    ast::Input,
    attr::{self, Options},
    effects, expand,
    fields::Encoded,
    state,
};
use crate::{crate_path, error::Errors, names, tokens};

/// The options of `#[replica(..)]` that describe a stored state, which a partition is not.
const OPTIONS_OF_TABLES: [&str; 7] =
    ["upcast", "floats", "simulate", "merge", "delete", "log", "changes"];

/// A field of the struct.
struct Table<'a> {
    field: &'a Field,
    ident: &'a Ident,
    name: String,
    /// The `S` in `Table<S>`.
    state: &'a Type,
}

/// Returns the code for a struct, unless it has the wrong shape.
pub(super) fn expand(item: &DeriveInput, errors: &mut Errors) -> Option<TokenStream> {
    let tables = read_tables(item, errors)?;
    let mut options = Options::parse(&item.attrs, errors);
    for option in attr::option_names(&item.attrs) {
        if OPTIONS_OF_TABLES.iter().any(|name| option == name) {
            let message = format!("a partition has no state of its own, so it takes no `{option}`");
            errors.at_with_help(&option, &message, "put the option on the type of a table");
        }
    }
    options.key.get_or_insert_with(|| parse_quote!(::std::string::String));
    options.is_partition = true;
    let private = crate_path::private(options.krate.as_ref());
    // The tables are stored one state at a time, so the struct itself has no stored field.
    let input = Input { item, options, fields: Vec::new(), encoded: Encoded::default() };

    let declared = state::declared(&input, &expand::stable_name(&input), &private);
    let keyed = state::keyed(&input, &private);
    let emits = effects::traits(&input, &private);
    let lock = input.options.lock.as_ref().map(|file| state::lock(&item.ident, file, &private));
    let standard = standard_traits(&item.ident, &tables, &private);
    let partition = partition(item, &tables, &private);
    let checks = checks(&item.ident, &private);
    Some(quote!(#declared #keyed #emits #lock #standard #partition #checks))
}

/// Returns the tables in the order of their names.
fn read_tables<'a>(item: &'a DeriveInput, errors: &mut Errors) -> Option<Vec<Table<'a>>> {
    let fields = match &item.data {
        Data::Struct(data) if matches!(data.fields, Fields::Named(_)) => Some(&data.fields),
        Data::Struct(_) | Data::Enum(_) | Data::Union(_) => None,
    };
    let Some(fields) = fields.filter(|fields| !fields.is_empty()) else {
        let help = "write `struct Ledger { accounts: Table<Account> }`";
        errors.at_with_help(&item.ident, "a partition is a struct with named tables", help);
        return None;
    };
    if !item.generics.params.is_empty() {
        errors.at(&item.generics, "a partition cannot be generic: name the type of each table");
        return None;
    }
    let tables = Vec::from_iter(fields.iter().map(|field| read_table(field, errors)));
    let mut tables: Vec<Table<'a>> = tables.into_iter().collect::<Option<_>>()?;
    tables.sort_by(|one, other| one.name.cmp(&other.name));
    Some(tables)
}

fn read_table<'a>(field: &'a Field, errors: &mut Errors) -> Option<Table<'a>> {
    let ident = field.ident.as_ref()?;
    let name = ident.unraw().to_string();
    if let Some(problem) = names::wire_problem(&name) {
        errors.at(ident, problem);
    }
    if let Some(option) = attr::option_names(&field.attrs).first() {
        errors.at_with_help(option, "a table has no options", "put them on the type of its states");
    }
    let Some(state) = state_of_table(&field.ty) else {
        let help = "put other data into a state with the empty key, which is the partition's own";
        errors.at_with_help(&field.ty, "each field of a partition is a `Table<..>`", help);
        return None;
    };
    Some(Table { field, ident, name, state })
}

fn state_of_table(kind: &Type) -> Option<&Type> {
    let path = match kind {
        Type::Group(group) => return state_of_table(&group.elem),
        Type::Path(path) => &path.path,
        _ => return None,
    };
    let last = path.segments.last().filter(|last| last.ident == "Table")?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(state) => Some(state),
        _ => None,
    }
}

/// Returns the traits that every state machine needs. The struct is encoded as `()`.
fn standard_traits(ident: &Ident, tables: &[Table<'_>], private: &TokenStream) -> TokenStream {
    let fields = Vec::from_iter(tables.iter().map(|table| table.ident));
    let serde = quote!(#private::serde);
    let result = quote!(::core::result::Result);
    quote! {
        #[automatically_derived]
        impl ::core::clone::Clone for #ident {
            fn clone(&self) -> Self {
                Self { #(#fields: ::core::clone::Clone::clone(&self.#fields)),* }
            }
        }

        #[automatically_derived]
        impl ::core::default::Default for #ident {
            fn default() -> Self {
                Self { #(#fields: ::core::default::Default::default()),* }
            }
        }

        #[automatically_derived]
        impl #serde::Serialize for #ident {
            fn serialize<__S: #serde::Serializer>(&self, __out: __S) -> #result<__S::Ok, __S::Error> {
                __out.serialize_unit()
            }
        }

        #[automatically_derived]
        impl<'de> #serde::Deserialize<'de> for #ident {
            fn deserialize<__D: #serde::Deserializer<'de>>(__in: __D) -> #result<Self, __D::Error> {
                <() as #serde::Deserialize>::deserialize(__in)?;
                #result::Ok(::core::default::Default::default())
            }
        }
    }
}

/// Returns the struct with a family for each table, and the traits that describe the tables.
fn partition(item: &DeriveInput, tables: &[Table<'_>], private: &TokenStream) -> TokenStream {
    let DeriveInput { ident, vis, .. } = item;
    let families = format_ident!("{}Families", ident.unraw(), span = ident.span());
    let doc = format!("The tables of [`{ident}`] as families. A `Keyspace` has these fields.");
    let declarations = tables.iter().map(|Table { field, ident, name, state }| {
        let doc = format!("The states of the table `{name}`.");
        let vis = &field.vis;
        quote_spanned!(state.span()=> #[doc = #doc] #vis #ident: #private::Family<#state>)
    });
    let types = tables.iter().map(|Table { name, state, .. }| {
        quote_spanned!(state.span()=> #private::DeclaredTable::of::<#state>(#name))
    });
    let fields = Vec::from_iter(tables.iter().map(|table| table.ident));
    let names = tables.iter().map(|table| &table.name);
    quote! {
        #[doc = #doc]
        #[derive(::core::clone::Clone)]
        #[allow(dead_code)]
        #vis struct #families { #(#declarations),* }

        #[automatically_derived]
        impl #private::Partition for #ident {
            type Families = #families;
            const TABLES: &'static [#private::DeclaredTable] = &[#(#types),*];

            fn families(__groups: &#private::KeyspaceGroups) -> #families {
                #families { #(#fields: __groups.family(#names)),* }
            }

            fn hosted() -> &'static #private::HostedKeyspace {
                static HOSTED: ::std::sync::LazyLock<#private::HostedKeyspace> =
                    ::std::sync::LazyLock::new(#private::HostedKeyspace::of::<#ident>);
                &HOSTED
            }
        }

        #[automatically_derived]
        impl #private::Tables for #ident {
            fn keyspace_type() -> &'static #private::StateType {
                <Self as #private::Partition>::hosted().state_type()
            }

            fn visit_tables(&mut self, __visitor: &mut impl #private::TableVisitor) {
                #(__visitor.visit(&mut self.#fields);)*
            }
        }
    }
}

/// Returns code that does not compile if the `#[replicated]` block has commands or indexes.
fn checks(ident: &Ident, private: &TokenStream) -> TokenStream {
    let machine = quote!(<#ident as #private::StateMachine>);
    let checks = quote! {
        const _: () = {
            ::core::assert!(
                #machine::INTERFACE.commands.len() == <#ident as #private::Commands>::PROCEDURES.len(),
                "a partition has no commands: write `#[procedure]` instead of `#[command]`"
            );
            ::core::assert!(
                <#ident as #private::Replicated>::INDEX_TYPES.is_empty(),
                "a partition has no indexes: put `#[index]` into the block of a table's type"
            );
        };
    };
    tokens::at(ident.span(), &checks)
}
