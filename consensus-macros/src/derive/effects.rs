//! The options about effects: `events`, `retain`, `outbox`, `delete`, `log` and `changes`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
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
    log: Option<Type>,
    changes: bool,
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
                "log" | "changes" if !is_family_with_log(entries) => errors.at(
                    &entry.key,
                    "only a family that is not eventual has logs and a feed: add `keyed = String`",
                ),
                "log" => effects.log = errors.take(entry.kind()),
                "changes" => effects.changes = errors.take(entry.flag()).is_some(),
                _ => {}
            }
        }
        effects
    }
}

fn is_family_with_log(entries: &[Entry]) -> bool {
    let is_eventual = |entry: &Entry| {
        entry.key == "merge"
            || (entry.key == "protocol" && entry.to_token_stream().to_string().contains("eventual"))
    };
    entries.iter().any(|entry| entry.key == "keyed") && !entries.iter().any(is_eventual)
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
    let Effects { events, retained, outbox, delete, log, changes } = &input.options.effects;
    let option = quote!(::core::option::Option);
    let [retained, outbox] =
        [events.as_ref().map(|_| retained.unwrap_or(RETAINED)), *outbox].map(|limit| match limit {
            Some((items, bytes)) => {
                quote!(#option::Some(#private::effects::Limit { items: #items, bytes: #bytes }))
            }
            None => quote!(#option::None),
        });
    let is_keyed = input.options.key.is_some();
    let has_log = log.is_some();
    let events = events.iter();
    let log = log.iter();
    quote! {
        const EFFECTS: #private::effects::Options = #private::effects::Options {
            events: #retained,
            outbox: #outbox,
            is_deletable: #delete,
            is_keyed: #is_keyed,
            has_log: #has_log,
            has_changes: #changes,
            ..#private::effects::Options::NONE
        };
        #(const EVENT_TYPE: #option<#private::EventType> =
            #option::Some(#private::EventType::of::<#events>());)*
        #(const LOG_TYPE: #option<#private::EventType> =
            #option::Some(#private::EventType::of::<#log>());)*
    }
}

/// Returns the implementations of `Emits`, `Deletable`, `Appends` and `HasChanges`.
pub(super) fn traits(input: &Input<'_>, private: &TokenStream) -> TokenStream {
    let Effects { events, delete, log, changes, .. } = &input.options.effects;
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
    let item = log.as_ref().map_or_else(|| quote!(#private::NoItem), ToTokens::to_token_stream);
    let appends =
        log.as_ref().map(|_| implement(quote!(effects::Appends), quote!(type Item = #item;)));
    let has_changes = changes.then(|| implement(quote!(HasChanges), quote!(type LogItem = #item;)));
    quote!(#emits #deletable #appends #has_changes)
}
