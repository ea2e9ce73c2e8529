//! The options about effects: `events`, `retain`, `outbox` and `delete`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Type};

use super::ast::Input;
use crate::{error::Errors, options::Entry};

/// A number of items, and of bytes.
type Limit = (usize, usize);

const RETAINED: Limit = (100_000, 16 << 20);
const OUTBOX: Limit = (100_000, 64 << 20);

#[derive(Default)]
pub(crate) struct Effects {
    events: Option<Type>,
    retained: Option<Limit>,
    outbox: Option<Limit>,
    delete: bool,
}

impl Effects {
    /// Reads these options among `entries`.
    pub(crate) fn read(entries: &[Entry], errors: &mut Errors) -> Self {
        let mut effects = Self::default();
        for entry in entries {
            match &*entry.key.to_string() {
                "events" => effects.events = errors.take(entry.kind()),
                "retain" if entries.iter().all(|option| option.key != "events") => {
                    errors.at(&entry.key, "`retain` limits events: add `events = MyEvent`")
                }
                "retain" => effects.retained = Some(limit(entry, "events", RETAINED, errors)),
                "outbox" if entry.is_list() => {
                    effects.outbox = Some(limit(entry, "messages", OUTBOX, errors))
                }
                "outbox" => effects.outbox = errors.take(entry.flag()).map(|()| OUTBOX),
                "delete" => effects.delete = errors.take(entry.flag()).is_some(),
                _ => {}
            }
        }
        effects
    }
}

fn limit(entry: &Entry, items: &str, mut limit: Limit, errors: &mut Errors) -> Limit {
    for entry in entry.nested(errors) {
        let read = if entry.key == items {
            entry.number().and_then(|number| number.base10_parse()).map(|count| limit.0 = count)
        } else if entry.key == "bytes" {
            bytes(&entry).map(|bytes| limit.1 = bytes)
        } else {
            Err(entry.unknown(&[items, "bytes"]))
        };
        errors.take(read);
    }
    if limit.0 == 0 || limit.1 == 0 {
        errors.at(entry, "a limit must be above zero");
    }
    limit
}

fn bytes(entry: &Entry) -> syn::Result<usize> {
    let text = entry.string()?;
    let in_unit = |(unit, size)| {
        text.value().strip_suffix(unit)?.trim().parse::<usize>().ok()?.checked_mul(size)
    };
    let bytes =
        [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)].into_iter().find_map(in_unit);
    bytes.ok_or_else(|| {
        Error::new(text.span(), "write a whole number of KiB, MiB or GiB: `\"16MiB\"`")
    })
}

/// Returns the constants of `Declared`.
pub(super) fn constants(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let Effects { events, retained, outbox, delete } = &input.options.effects;
    let option = quote!(::core::option::Option);
    let [retained, outbox] =
        [events.as_ref().map(|_| retained.unwrap_or(RETAINED)), *outbox].map(|limit| match limit {
            Some((items, bytes)) => {
                quote!(#option::Some(#private::effects::Limit { items: #items, bytes: #bytes }))
            }
            None => quote!(#option::None),
        });
    let is_keyed = input.options.key.is_some();
    let events = events.iter();
    quote! {
        const EFFECTS: #private::effects::Options = #private::effects::Options {
            events: #retained,
            outbox: #outbox,
            is_deletable: #delete,
            is_keyed: #is_keyed,
            ..#private::effects::Options::NONE
        };
        #(const EVENT_TYPE: #option<#private::EventType> =
            #option::Some(#private::EventType::of::<#events>());)*
    }
}

/// Returns the implementations of `Emits` and `Deletable`.
pub(super) fn traits(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let Effects { events, delete, .. } = &input.options.effects;
    let ident = &input.item.ident;
    let (generics, types, clause) = input.item.generics.split_for_impl();
    let implement = |name, body| {
        quote! {
            #[automatically_derived]
            impl #generics #private::#name for #ident #types #clause { #body }
        }
    };
    let emits = events
        .as_ref()
        .map(|event_type| implement(quote!(effects::Emits), quote!(type Event = #event_type;)));
    let deletable =
        (*delete && !input.options.is_mergeable()).then(|| implement(quote!(Deletable), quote!()));
    quote!(#emits #deletable)
}
