//! The generated code that finds the fields under `trust`, also within other types. Replicas leave
//! them out when they compare their states.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{GenericArgument, PathArguments, Type};

use super::ast::{Field, Input};

/// Returns an expression for whether a field has `trust`, or contains one that has.
fn may_differ(field: &Field<'_>, seen: &TokenStream, private: &TokenStream) -> TokenStream {
    if field.options.trusted { quote!(true) } else { type_may_differ(field.kind, seen, private) }
}

/// `Box`, `Arc` and `Cow` cannot ask their content, which may be a trait object. So this looks into
/// containers by their syntax. The probe confirms that a type is the standard one of that name.
fn type_may_differ(kind: &Type, seen: &TokenStream, private: &TokenStream) -> TokenStream {
    let probe = quote!(<#private::TrustProbe<#kind>>);
    let any = |parts: Vec<&Type>| {
        let parts = parts.into_iter().map(|part| type_may_differ(part, seen, private));
        quote!([#(#parts),*].contains(&true))
    };
    match (kind, container_arguments(kind)) {
        (Type::Array(array), _) => any(vec![&array.elem]),
        (Type::Slice(slice), _) => any(vec![&slice.elem]),
        (Type::Group(group), _) => any(vec![&group.elem]),
        (Type::Tuple(tuple), _) => any(tuple.elems.iter().collect()),
        (_, Some(arguments)) => {
            let content = any(arguments);
            quote!(if #probe::is_container() { #content } else { #probe::may_differ(#seen) })
        }
        (_, None) => quote!(#probe::may_differ(#seen)),
    }
}

/// Returns the type arguments of a type that is written like a standard container.
fn container_arguments(kind: &Type) -> Option<Vec<&Type>> {
    let Type::Path(path) = kind else { return None };
    let last = path.path.segments.last()?;
    let count = match last.ident.to_string().as_str() {
        "Arc" | "Box" | "BTreeSet" | "Cow" | "Option" | "Vec" | "VecDeque" => 1,
        "BTreeMap" | "Result" => 2,
        _ => return None,
    };
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    let types = arguments.args.iter().filter_map(|argument| match argument {
        GenericArgument::Type(kind) => Some(kind),
        _ => None,
    });
    Some(types.collect::<Vec<_>>()).filter(|types| types.len() == count)
}

/// Returns the method of `Deterministic`.
pub(super) fn of_type(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let fields = input.fields.iter().map(|field| may_differ(field, &quote!(__seen), private));
    quote! {
        #[allow(deprecated, unused_imports, unused_qualifications, clippy::all)]
        fn may_differ(__seen: &mut #private::SeenTypes) -> ::core::primitive::bool {
            use #private::UnknownTrust as _;
            __seen.insert(::core::any::type_name::<Self>()) && [#(#fields),*].contains(&true)
        }
    }
}

/// Returns the method that lists a state's fields, each with whether it may differ.
pub(super) fn of_state(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let seen = quote!(&mut #private::SeenTypes::new());
    let fields = input.fields.iter().enumerate().filter_map(|(at, field)| {
        let name = match input.encoded.by_field.get(at) {
            Some(Some(name)) => quote!(::core::option::Option::Some(#name)),
            Some(None) => return None,
            None => quote!(::core::option::Option::None),
        };
        let may_differ = may_differ(field, &seen, private);
        Some(quote!((#name, #may_differ)))
    });
    quote! {
        #[allow(deprecated, unused_imports, unused_qualifications, clippy::all)]
        fn field_trust() -> #private::FieldTrust {
            use #private::UnknownTrust as _;
            ::std::vec![#(#fields),*]
        }
    }
}
