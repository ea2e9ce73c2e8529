//! `#[index]` or `#[total]` on a method: its checks, and the code that is generated for it.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{
    Attribute, FnArg, GenericArgument, ImplItemFn, Meta, PathArguments, ReturnType, Safety, Type,
    ext::IdentExt, parse_quote, spanned::Spanned,
};

use super::{
    ast::{self, peel},
    context::Context,
    scan, state, types,
};
use crate::{
    crate_path,
    error::Errors,
    options::Entry,
    tokens::{self, located},
};

/// A method that returns one of these gives a state a value for each item.
const COLLECTIONS: [&str; 4] = ["Vec", "VecDeque", "BTreeSet", "HashSet"];

/// A well-formed index or total.
pub(crate) struct Index<'a> {
    function: &'a ImplItemFn,
    version: u32,
    is_program_only: bool,
    /// The type of one value. A total that returns only amounts has `()`.
    value: Type,
    item: Item,
    values_per_state: Count,
}

/// What a method returns for one value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    /// In an index.
    Value,
    Amount,
    ValueAndAmount,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Count {
    One,
    AtMostOne,
    Any,
}

/// Returns whether an attribute is `#[index]` or `#[total]`.
pub(crate) fn is_mark(attribute: &Attribute) -> bool {
    matches!(crate_path::own_name(attribute).as_deref(), Some("index" | "total"))
}

/// Divides what a total returns for one value into the type of that value, and the rest.
fn value_of_total(item: &Type, errors: &mut Errors) -> (Type, Item) {
    let Type::Tuple(tuple) = peel(item) else { return (parse_quote!(()), Item::Amount) };
    let [value, _amount] = Vec::from_iter(&tuple.elems)[..] else {
        let help = "for a value with several parts, return `((first, second), amount)`";
        errors.at_with_help(item, "a total returns an amount, or a value and an amount", help);
        return (parse_quote!(()), Item::Amount);
    };
    (value.clone(), Item::ValueAndAmount)
}

impl<'a> Index<'a> {
    /// Reads a method as an index. Returns `None` if it is not marked as one, or is invalid.
    pub(crate) fn parse(function: &'a ImplItemFn, errors: &mut Errors) -> Option<Self> {
        let mut marks = function.attrs.iter().filter(|attribute| is_mark(attribute));
        let mark = marks.next()?;
        let kind = crate_path::own_name(mark)?;
        let Options { version, is_program_only } = parse_options(mark, errors);
        if let Some(second) = marks.next() {
            errors.at(second, format!("one `#[{kind}]` is enough"));
        }
        scan::index(function, errors);
        let Some(output) = output_of_plain_getter(function) else {
            errors.at_with_help(
                &function.sig,
                "an index takes only `&self` and perhaps `key: &str`, and returns the values of this state",
                "write `fn name(&self) -> T`, or return `Option<T>` or `Vec<T>`",
            );
            return None;
        };
        let earlier_errors = errors.count();
        types::index_values(output, errors);
        let (returned, values_per_state) = value_type(output);
        let (value, item) = match &*kind {
            "total" => value_of_total(returned, errors),
            _ => (returned.clone(), Item::Value),
        };
        if ["HashSet<", "HashMap<", "BTreeMap<"]
            .iter()
            .any(|name| tokens::text(&value).contains(name))
        {
            errors.at_with_help(
                &value,
                "a value of an index cannot contain a map or a `HashSet`",
                "return a `Vec` with one value for each item",
            );
        }
        (errors.count() == earlier_errors).then_some(Self {
            function,
            version,
            is_program_only,
            value,
            item,
            values_per_state,
        })
    }

    fn name(&self) -> String {
        self.function.sig.ident.unraw().to_string()
    }

    fn definition(&self, private: &TokenStream) -> TokenStream {
        let name = self.name();
        let version = self.version;
        let is_multi_valued = self.values_per_state == Count::Any;
        let is_total = self.item != Item::Value;
        // An index keeps the hash that it had before there were totals.
        let kind = if is_total { "total" } else { "" };
        let code = [kind, &tokens::text(&self.value), &tokens::text(&self.function.block)].concat();
        let code = state::digest(&code);
        quote! {
            #private::core::index::Definition {
                name: #name,
                version: #version,
                is_multi_valued: #is_multi_valued,
                is_total: #is_total,
                code: #code,
            }
        }
    }
}

/// What stands in the parentheses of `#[index(..)]`.
struct Options {
    version: u32,
    is_program_only: bool,
}

fn parse_options(mark: &Attribute, errors: &mut Errors) -> Options {
    let mut options = Options { version: 1, is_program_only: false };
    if matches!(mark.meta, Meta::Path(_)) {
        return options;
    }
    let Some(list) = errors.take(mark.meta.require_list()) else { return options };
    for entry in Entry::parse_all(list.tokens.clone(), errors) {
        if entry.key == "version" {
            options.version = errors.take(entry.version()).unwrap_or(options.version);
        } else if entry.key == "program_only" {
            options.is_program_only = errors.take(entry.flag()).is_some();
        } else {
            errors.push(entry.unknown(&["version", "program_only"]));
        }
    }
    options
}

/// Returns `T` if the method has the form `fn name(&self) -> T` or `fn name(&self, key: &str) -> T`.
fn output_of_plain_getter(function: &ImplItemFn) -> Option<&Type> {
    let signature = &function.sig;
    let ReturnType::Type(_, output) = &signature.output else { return None };
    let has_known_inputs = match Vec::from_iter(&signature.inputs)[..] {
        [receiver] => *receiver == parse_quote!(&self),
        [receiver, FnArg::Typed(key)] => {
            *receiver == parse_quote!(&self) && *peel(&key.ty) == parse_quote!(&str)
        }
        _ => false,
    };
    let is_plain = signature.asyncness.is_none()
        && signature.generics.params.is_empty()
        && !matches!(signature.safety, Safety::Unsafe(_));
    (has_known_inputs && is_plain).then_some(output)
}

/// Returns the type of one value in a method's result, and how many the result has.
fn value_type(output: &Type) -> (&Type, Count) {
    if let Type::Path(path) = peel(output)
        && let Some(last) = path.path.segments.last()
        && let PathArguments::AngleBracketed(arguments) = &last.arguments
        && let Some(GenericArgument::Type(item)) = arguments.args.first()
    {
        if last.ident == "Option" {
            return (item, Count::AtMostOne);
        }
        if COLLECTIONS.iter().any(|collection| last.ident == collection) {
            return (item, Count::Any);
        }
    }
    (output, Count::One)
}

/// Returns a type of the method's signature as it is written in the generated module.
fn type_in_module(kind: &Type, context: &Context<'_>) -> TokenStream {
    let state = context.block.state.to_token_stream();
    context.moved(tokens::without_self(&kind.to_token_stream(), &state))
}

/// Returns the items of `StateMachine` with which replicas keep the indexes.
pub(crate) fn state_machine_items(context: &Context<'_>) -> TokenStream {
    let Context { block, private, state, .. } = context;
    let definitions = Vec::from_iter(block.indexes.iter().map(|index| {
        let cfgs = ast::cfgs(index.function);
        let definition = index.definition(private);
        quote!(#(#cfgs)* #definition)
    }));
    let declared = state::declared(context);
    let constant = quote! {
        const INDEX_DEFINITIONS: &'static [#private::core::index::Definition] =
            if #declared::HAS_INTEGER_KEYS {
                &[#(#definitions,)* #private::core::index::KEY_ORDER]
            } else {
                &[#(#definitions),*]
            };
    };
    if block.indexes.is_empty() {
        return constant;
    }
    let arms = block.indexes.iter().map(|index| {
        let cfgs = ast::cfgs(index.function);
        let name = index.name();
        let method = &index.function.sig.ident;
        let key = (index.function.sig.inputs.len() > 1).then(|| quote!(__key));
        let result = quote!(<#state>::#method(self, #key));
        let all = if index.values_per_state == Count::One { quote!([#result]) } else { result };
        let span = match index.item {
            Item::Value => located(index.value.span()),
            Item::Amount | Item::ValueAndAmount => located(index.function.sig.output.span()),
        };
        let add = match index.item {
            Item::Value => quote_spanned!(span=> __values.add(__value)),
            Item::Amount => quote_spanned!(span=> __values.add_amount(&(), __value)),
            Item::ValueAndAmount => {
                quote_spanned!(span=> __values.add_amount(&__value.0, &__value.1))
            }
        };
        quote_spanned! {span=>
            #(#cfgs)*
            #name => #all.iter().for_each(|__value| #add),
        }
    });
    quote! {
        #constant

        fn add_index_values(
            &self,
            __key: &str,
            __index: &str,
            __values: &mut #private::core::index::Values,
        ) {
            match __index {
                #(#arms)*
                _ => __values.add_place(__key, __index),
            }
        }
    }
}

/// Returns the constant of `Replicated` that describes the indexes for HTTP and the lock file.
pub(crate) fn descriptions(context: &Context<'_>) -> Option<TokenStream> {
    let Context { block, private, .. } = context;
    if block.indexes.is_empty() {
        return None;
    }
    let described = block.indexes.iter().map(|index| {
        let cfgs = ast::cfgs(index.function);
        let definition = index.definition(private);
        let doc = ast::doc_text(index.function);
        let value_type = tokens::text(&index.value);
        let body = state::digest(&tokens::text(&index.function.block));
        let is_hidden_query = |query: &ast::Operation<'_>| {
            query.mark.program_only && *query.method() == index.function.sig.ident
        };
        let is_program_only = index.is_program_only || block.operations.iter().any(is_hidden_query);
        let parts = match peel(&index.value) {
            Type::Tuple(tuple) if !tuple.elems.is_empty() => Vec::from_iter(&tuple.elems),
            single => vec![single],
        };
        let parts = parts.into_iter().map(|part| type_in_module(part, context));
        let to_json = match index.item {
            Item::Value => quote!(#private::json::untyped),
            Item::Amount | Item::ValueAndAmount => {
                let value = type_in_module(&index.value, context);
                quote!(#private::json::typed::<#value>)
            }
        };
        quote! {
            #(#cfgs)*
            #private::IndexType {
                definition: #definition,
                doc: #doc,
                value_type: #value_type,
                body: #body,
                is_program_only: #is_program_only,
                to_json: #to_json,
                parts: &[#(#private::ValuePart::of::<#parts>()),*],
            }
        }
    });
    Some(quote!(const INDEX_TYPES: &'static [#private::IndexType] = &[#(#described),*];))
}

/// Returns the trait with a method for each index and total, and makes it reachable from a family.
pub(crate) fn lookup_methods(context: &Context<'_>) -> Option<TokenStream> {
    let Context { block, private, state, .. } = context;
    let first = block.indexes.first()?;
    let mut declarations = Vec::new();
    let mut methods = Vec::new();
    for index in &block.indexes {
        let cfgs = ast::cfgs(index.function);
        let name = index.name();
        let (prefix, purpose, builder) = match index.item {
            Item::Value => ("by", "a lookup in the index", quote!(#private::Lookup)),
            Item::Amount | Item::ValueAndAmount => {
                ("total", "a query of the total", quote!(#private::TotalOf))
            }
        };
        let method = format_ident!("{prefix}_{name}", span = index.function.sig.ident.span());
        let doc = format!("Begins {purpose} `{name}`.\n\n{}", ast::doc_text(index.function));
        let value = type_in_module(&index.value, context);
        let signature = quote!(#(#cfgs)* fn #method(&self) -> #builder<#state, #value>);
        let definition = index.definition(private);
        declarations.push(quote!(#[doc = #doc] #signature;));
        methods.push(quote!(#signature { #builder::new(self, #definition) }));
    }
    let name = context.enumeration("Indexes");
    let doc = format!("The lookups of a family of [`{}`].", block.ident);
    let (generics, types, clause) = context.generics.split_for_impl();
    // The compiler does not check a bound with `for` until the implementation is used. So a state
    // without keys causes only the error of `check_is_keyed`.
    let mut keyed = context.generics.clone();
    keyed.make_where_clause().predicates.push(parse_quote!(for<'a> #state: #private::KeyedState));
    let keyed_clause = &keyed.where_clause;
    let check = check_is_keyed(first, context);
    Some(quote_spanned! {located(block.ident.span())=>
        #[doc = #doc]
        pub trait #name #generics: ::core::marker::Sync #clause {
            #(#declarations)*
        }

        #[automatically_derived]
        impl #generics #name #types for #private::Family<#state> #keyed_clause {
            #(#methods)*
        }

        #[automatically_derived]
        impl #generics #private::Indexed for #state #keyed_clause {
            type Indexes = dyn #name #types;

            fn indexes_of(family: &#private::Family<Self>) -> &Self::Indexes {
                family
            }
        }

        #check
    })
}

/// Returns code that does not compile if the state has no keys. A constant cannot check that for a
/// generic state.
fn check_is_keyed(index: &Index<'_>, context: &Context<'_>) -> Option<TokenStream> {
    let declared = state::declared(context);
    let message = "only a family has indexes: add `#[replica(keyed = String)]` to the state";
    let check = quote_spanned! {located(index.function.sig.ident.span())=>
        const _: () = ::core::assert!(#declared::IS_KEYED, #message);
    };
    context.generics.params.is_empty().then_some(check)
}
