//! The trait implementations of the state.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Ident, LitInt, ext::IdentExt};

use super::{
    ast::{Kind, Operation},
    attr::Mark,
    context::{Context, role},
    index, interface, transactions,
};
use crate::tokens::{self, located};

/// Returns the trait implementations of the state.
pub(crate) fn expand(context: &Context<'_>) -> TokenStream {
    let Context { block, private, state, client, .. } = context;
    let state_machine = state_machine(context);
    let (generics, types, clause) = context.generics.split_for_impl();
    let (checked, _, checked_clause) = context.deterministic.split_for_impl();
    let declared = declared(context);
    let digest = digest_method(context);
    let replies = replies_method(context);
    let program_only = program_only(context);
    let merge = merge_checks(context);
    let since = since_checks(context);
    let (procedures, procedure_check) = procedures(context).unzip();
    let bodies = bodies(context);
    let defaults = defaults(context);
    let indexes = index::descriptions(context);
    quote_spanned! {located(block.ident.span())=>
        #state_machine

        #[automatically_derived]
        #[diagnostic::do_not_recommend]
        impl #generics #private::Commands for #state #clause {
            type Client = #client #types;
            const BODIES: &'static [(&'static str, &'static str)] = #bodies;
            #procedures
            #defaults
        }

        #[automatically_derived]
        impl #checked #private::Replicated for #state #checked_clause {
            type Client = #client #types;
            const NAME: &'static str = #declared::NAME;
            const PROTOCOL: #private::Protocol = #declared::PROTOCOL;
            const SETTINGS: &'static [(&'static str, &'static str)] = #declared::SETTINGS;
            const IS_KEYED: bool = #declared::IS_KEYED;
            const LOCKED_TABLES: &'static [#private::DeclaredTable] = #declared::LOCKED_TABLES;
            const TRUSTED_FIELD: ::core::option::Option<&'static str> = #declared::TRUSTED_FIELD;
            const MERGE: ::core::option::Option<#private::Machine> = #declared::MERGE;
            const EVENT_TYPE: ::core::option::Option<#private::EventType> = #declared::EVENT_TYPE;
            const LOG_TYPE: ::core::option::Option<#private::EventType> = #declared::LOG_TYPE;
            const INCREMENT: fn(u8) -> u8 = |number| number + 1;
            #indexes
            #program_only

            #digest

            #replies
        }

        #since
        #merge
        #procedure_check
    }
}

/// If the block has procedures, returns the constant that lists them, and code that compiles only
/// for a partition.
fn procedures(context: &Context<'_>) -> Option<(TokenStream, TokenStream)> {
    let operations = context.block.operations.iter();
    let procedures = Vec::from_iter(operations.filter(|operation| operation.mark.is_procedure));
    let first = procedures.first()?;
    let names = procedures.iter().map(|procedure| procedure.conditional_name());
    let declared = declared(context);
    let check = quote_spanned! {located(first.method().span())=>
        const _: () = ::core::assert!(
            #declared::IS_PARTITION,
            "only a type with `#[derive(Partition)]` has procedures: write `#[command]`"
        );
    };
    Some((quote!(const PROCEDURES: &'static [&'static str] = &[#(#names),*];), check))
}

/// Returns the path of the `Declared` implementation, which the derive generates. It has the span
/// of the state's name, where the compiler reports a missing derive.
pub(super) fn declared(context: &Context<'_>) -> TokenStream {
    let Context { block, private, state, .. } = context;
    tokens::at(block.ident.span(), &quote!(<#state as #private::Declared>))
}

/// Returns the constants that say what only the program itself may call.
fn program_only(context: &Context<'_>) -> TokenStream {
    let is_whole_type = context.program_only;
    let marked = context.block.operations.iter().filter(|operation| operation.mark.program_only);
    let names = marked.map(Operation::conditional_name);
    quote! {
        const IS_PROGRAM_ONLY: bool = #is_whole_type;
        const PROGRAM_ONLY_OPERATIONS: &'static [&'static str] = &[#(#names),*];
    }
}

fn digest_method(context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    // Only this implementation knows that the type parameters are deterministic.
    let source = if context.generics.params.is_empty() {
        declared(context)
    } else {
        quote!(<Self as #private::DeterministicParameters>)
    };
    quote! {
        fn state_digest(&self) -> ::core::option::Option<#private::StateDigest> {
            #private::digest_without_trust(self, #source::field_trust())
        }
    }
}

/// Returns the items that convert replies to JSON, and describe them for OpenAPI and the schema.
fn replies_method(context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    let (_, types, _) = context.generics.split_for_impl();
    let described =
        context.block.operations.iter().filter(|operation| !operation.mark.program_only);
    let replies = described.clone().map(|operation| {
        let cfgs = operation.cfgs();
        let Operation { name, message, kind, .. } = operation;
        let is_command = *kind == Kind::Command;
        let role = role(*kind);
        quote! {
            #(#cfgs)*
            __schemas.add_reply::<<#message #types as #private::#role>::Reply>(#is_command, #name);
        }
    });
    let conversions = described.map(|operation| {
        let cfgs = operation.cfgs();
        let Operation { name, message, kind, .. } = operation;
        let role = role(*kind);
        quote!(#(#cfgs)* #name => #private::json::typed::<<#message #types as #private::#role>::Reply>,)
    });
    let reply_types = context.block.of(Kind::Command).map(|operation| {
        let cfgs = operation.cfgs();
        let Operation { name, message, .. } = operation;
        quote!(#(#cfgs)* (#name, #private::EventType::of::<<#message #types as #private::Command>::Reply>()))
    });
    quote! {
        const REPLY_TYPES: &'static [(&'static str, #private::EventType)] = &[#(#reply_types),*];

        fn argument_defaults() -> ::std::vec::Vec<(&'static str, &'static str, ::std::string::String)> {
            <Self as #private::Commands>::defaults()
        }

        fn add_reply_schemas(__schemas: &mut #private::Schemas) { #(#replies)* }

        fn reply_to_json(operation: &str) -> #private::json::ToJson {
            match operation {
                #(#conversions)*
                _ => #private::json::untyped,
            }
        }
    }
}

fn state_machine(context: &Context<'_>) -> TokenStream {
    let Context { block, private, state, .. } = context;
    let [command, reply, query, answer] =
        ["Command", "Reply", "Query", "Answer"].map(|of| context.enumeration(of));
    let interface = interface::expand(context);
    let effects = effects(context);
    let apply = dispatch(context, Kind::Command, &command, &reply);
    let respond = dispatch(context, Kind::Query, &query, &answer);
    let (generics, types, clause) = context.generics.split_for_impl();
    let declared = declared(context);
    let levels = levels(context);
    let since = since(context);
    let optional = optional(context);
    let atomic = atomic_commands(context);
    let transactions = transactions::methods(context);
    let indexes = index::state_machine_items(context);
    // Commands without a plain `Cx` may share an entry.
    let batches = predicate(context, quote!(may_batch), |operation| {
        !operation.takes_cx || operation.has_effects()
    });
    let checks_first =
        predicate(context, quote!(checks_first), |operation| operation.mark.checks_first);
    quote_spanned! {located(block.ident.span())=>
        #[automatically_derived]
        impl #generics #private::StateMachine for #state #clause {
            type Command = #command #types;
            type Reply = #reply #types;
            type Query = #query #types;
            type Answer = #answer #types;

            const INTERFACE: #private::Interface = #interface;
            const VERSION: u32 = #declared::VERSION;
            const FORM: u32 = #declared::FORM;
            const FIELDS: &'static [&'static str] = #declared::FIELDS;
            const IS_PARTITION: bool = #declared::IS_PARTITION;
            const EFFECTS: #private::effects::Options = #effects;
            #atomic

            fn apply(&mut self, cx: &mut #private::Cx, message: Self::Command) -> Self::Reply {
                #private::with_guards(cx, |cx| #apply)
            }

            fn answer(&self, message: Self::Query) -> Self::Answer {
                #respond
            }

            fn read_level(query: &str) -> #private::ReadLevel {
                #levels
            }

            #batches

            #checks_first

            fn since(command: &str) -> u32 {
                #since
            }

            fn field_since(field: &str) -> u32 {
                #declared::field_since(field)
            }

            fn optional_arguments(operation: &str) -> &'static [&'static str] {
                #optional
            }

            fn restore(
                form: u32,
                state: &mut impl ::std::io::Read,
            ) -> ::core::result::Result<Self, #private::StateError> {
                #private::or_present(#declared::former(form, state), state)
            }

            fn withhold(&mut self, known: &[::std::string::String]) {
                #declared::withhold(self, known)
            }

            #transactions

            #indexes
        }
    }
}

/// Returns the options of the derive, with the names of the commands that concern effects.
fn effects(context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    let declared = declared(context);
    let names = |is_wanted: fn(&&Operation<'_>) -> bool| {
        let names =
            context.block.of(Kind::Command).filter(is_wanted).map(Operation::conditional_name);
        quote!(&[#(#names),*])
    };
    let commands = names(|operation| operation.has_effects());
    let internal = names(|operation| operation.mark.internal);
    quote! {
        #private::effects::Options { commands: #commands, internal: #internal, ..#declared::EFFECTS }
    }
}

/// Returns the constant that lists the atomic commands, if there are any.
fn atomic_commands(context: &Context<'_>) -> Option<TokenStream> {
    let commands = context.block.of(Kind::Command);
    let atomic = commands.filter(|operation| operation.mark.atomic_since.is_some());
    let commands = Vec::from_iter(atomic.map(Operation::conditional_name));
    (!commands.is_empty())
        .then(|| quote!(const ATOMIC_COMMANDS: &'static [&'static str] = &[#(#commands),*];))
}

/// Returns the `match` from a query's name to its read level.
fn levels(context: &Context<'_>) -> TokenStream {
    let private = &context.private;
    let arms = context.block.of(Kind::Query).filter_map(|operation| {
        let name = operation.conditional_name();
        let level = operation.mark.read?.expand(private);
        Some(quote!(#name => #level,))
    });
    quote! {
        match query {
            #(#arms)*
            _ => #private::ReadLevel::Linearizable,
        }
    }
}

/// Returns the `match` from a command's name to the version that adds it.
fn since(context: &Context<'_>) -> TokenStream {
    let arms = since_of(context).map(|(operation, since)| {
        let name = operation.conditional_name();
        quote!(#name => #since,)
    });
    quote!(match command { #(#arms)* _ => 1 })
}

fn since_of<'a>(context: &'a Context<'_>) -> impl Iterator<Item = (&'a Operation<'a>, &'a LitInt)> {
    let commands = context.block.of(Kind::Command);
    commands.filter_map(|operation| Some((operation, operation.mark.since.as_ref()?)))
}

/// Returns code that does not compile if a command's `since` is later than the state's version.
///
/// Returns no code for a generic state, because a constant cannot be checked without the type's
/// parameters.
fn since_checks(context: &Context<'_>) -> TokenStream {
    if !context.generics.params.is_empty() {
        return TokenStream::new();
    }
    let new = since_of(context).map(|(operation, since)| (operation, "new in", since));
    let atomic = context.block.of(Kind::Command).filter_map(|operation| {
        Some((operation, "atomic from", operation.mark.atomic_since.as_ref()?))
    });
    let checks = new.chain(atomic).map(|(operation, change, since)| {
        let cfgs = operation.cfgs();
        let name = &operation.name;
        let declared = declared(context);
        let message = format!(
            "the command `{name}` is {change} version {since}, but the state has an earlier \
             version: write `#[replica(version = {since})]`"
        );
        quote_spanned! {located(since.span())=>
            #(#cfgs)*
            const _: () = ::core::assert!(#since <= #declared::VERSION, #message);
        }
    });
    checks.collect()
}

/// Returns code that does not compile if a mergeable state has an operation that needs a log.
fn merge_checks(context: &Context<'_>) -> TokenStream {
    let is_generic = !context.generics.params.is_empty();
    let operations = if is_generic { &[] } else { context.block.operations.as_slice() };
    let checks = operations.iter().filter_map(|operation| {
        let message = match operation.mark {
            Mark { transactional: true, .. } => {
                "an eventual group takes no part in transactions: remove `tx`, or use a protocol \
                 with a log"
            }
            Mark { read: Some(_), .. } => {
                "an eventual group has no linearizable, lease or stale reads: remove `read`, and \
                 call `.read(Level::Quorum)` where one replica is not enough"
            }
            _ if operation.has_effects() || operation.mark.internal => {
                "an eventual group has no timers, events or messages: take a plain `Cx` without \
                 `internal`, or use a protocol with a log"
            }
            _ => return None,
        };
        let cfgs = operation.cfgs();
        let declared = declared(context);
        Some(quote_spanned! {located(operation.method().span())=>
            #(#cfgs)*
            const _: () = ::core::assert!(#declared::MERGE.is_none(), #message);
        })
    });
    checks.collect()
}

/// Returns a hash of each command's body. The hash changes when the body does.
fn bodies(context: &Context<'_>) -> TokenStream {
    let bodies = context.block.of(Kind::Command).map(|operation| {
        let cfgs = operation.cfgs();
        let name = &operation.name;
        // The two kinds of context give different random numbers.
        let mut body = tokens::text(&operation.function.block)
            + if operation.has_effects() { "Cx<Self>" } else { "" };
        // The lock file has no other line for the type of this parameter.
        body.extend(operation.replies.iter().map(|replies| tokens::text(replies.written)));
        let body = format!("{:016x}", digest(&body));
        quote!(#(#cfgs)* (#name, #body))
    });
    quote!(&[#(#bodies),*])
}

/// Returns the method that lists the defaults of arguments that may be missing, if there are any.
fn defaults(context: &Context<'_>) -> Option<TokenStream> {
    let private = &context.private;
    let defaults = context.block.of(Kind::Command).flat_map(|operation| {
        let optional = operation.arguments.iter().filter(|argument| argument.default);
        optional.map(move |argument| {
            let cfgs = operation.cfgs();
            let command = &operation.name;
            let name = argument.ident.unraw().to_string();
            let kind = context.moved(&argument.kind);
            quote! {
                #(#cfgs)*
                defaults.push((#command, #name, #private::default_in_words::<#kind>()));
            }
        })
    });
    let defaults: Vec<TokenStream> = defaults.collect();
    if defaults.is_empty() {
        return None;
    }
    Some(quote! {
        fn defaults() -> ::std::vec::Vec<(&'static str, &'static str, ::std::string::String)> {
            let mut defaults = ::std::vec::Vec::new();
            #(#defaults)*
            defaults
        }
    })
}

/// Returns the 64-bit FNV-1a hash of a text. The hashes of the standard library may change between
/// its versions.
pub(super) fn digest(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns the `match` from an operation's name to the arguments that may be missing.
fn optional(context: &Context<'_>) -> TokenStream {
    let arms = context.block.operations.iter().filter_map(|operation| {
        let name = operation.conditional_name();
        let optional = operation.arguments.iter().filter(|argument| argument.default);
        let names: Vec<String> =
            optional.map(|argument| argument.ident.unraw().to_string()).collect();
        (!names.is_empty()).then(|| quote!(#name => &[#(#names),*],))
    });
    quote!(match operation { #(#arms)* _ => &[] })
}

/// Returns a method that is true for the commands that are `selected`, if there are any.
fn predicate(
    context: &Context<'_>,
    method: TokenStream,
    selected: fn(&&Operation<'_>) -> bool,
) -> Option<TokenStream> {
    let enumeration = context.enumeration("Command");
    let arms = Vec::from_iter(context.block.of(Kind::Command).filter(selected).map(|operation| {
        let cfgs = operation.cfgs();
        let message = &operation.message;
        quote!(#(#cfgs)* #enumeration::#message(_) => true,)
    }));
    (!arms.is_empty()).then(|| {
        quote! {
            fn #method(message: &Self::Command) -> bool {
                match *message {
                    #(#arms)*
                    _ => false,
                }
            }
        }
    })
}

/// Returns the `match` that calls the method of a message.
///
/// It calls the method directly and not through `Apply`. `Apply` requires that the state is
/// `Replicated`, which is not known here for a generic state.
fn dispatch(context: &Context<'_>, kind: Kind, from: &Ident, to: &Ident) -> TokenStream {
    let arms = context.block.of(kind).map(|operation| {
        let cfgs = operation.cfgs();
        let message = &operation.message;
        let call = context.call(operation);
        quote!(#(#cfgs)* #from::#message(message) => #to::#message(#call),)
    });
    quote!(match message { #(#arms)* })
}
