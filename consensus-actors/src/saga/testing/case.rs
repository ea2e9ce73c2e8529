//! The test case: a definition, an input, and the values and checks of users, with their types
//! erased.

use std::{panic::catch_unwind, sync::Arc};

use bytes::Bytes;
use consensus_core::{
    internal::panic_message,
    saga::{Graph, Retry, Step},
};

use super::{fixtures::Fixtures, report::Broken};
use crate::{
    group::calls::encoding::encode,
    saga::{PAYLOAD_BYTES_MAX, SagaDefinition, cx::Common, definition::Registered},
};

/// The maximum number of attempts at a step. More attempts would find no more errors.
const ATTEMPTS_MAX: u32 = 8;

/// A test case.
pub(super) struct Case {
    pub(super) registered: Registered,
    /// The definition without its deadline, because there is no clock, and with a limited number of
    /// attempts.
    pub(super) graph: Arc<Graph>,
    pub(super) input: Bytes,
    pub(super) fixtures: Fixtures,
}

impl Case {
    /// Makes the test case for an input.
    ///
    /// # Errors
    /// [`Broken`] if no run can start.
    pub(super) fn new<S: SagaDefinition>(input: &S, fixtures: Fixtures) -> Result<Self, Broken> {
        let registered = catch_unwind(Registered::new::<S>).map_err(|panic| {
            let expected = "the definition returns a valid graph";
            cannot_start(std::any::type_name::<S>(), expected, panic_message(&*panic).to_owned())
        })?;
        let saga = registered.graph.to_string();
        if fixtures.has_no_checks() {
            let came = "there is no check: add one with `.check(..)`";
            return Err(cannot_start(&saga, "the test has at least one check", came.to_owned()));
        }
        let expected = "the input can be encoded and decoded";
        let input =
            encode(input).map_err(|error| cannot_start(&saga, expected, error.to_string()))?;
        if input.len() > PAYLOAD_BYTES_MAX {
            let came = format!("it takes {} bytes, more than {PAYLOAD_BYTES_MAX}", input.len());
            return Err(cannot_start(&saga, expected, came));
        }
        let read = (registered.check_input)(&input);
        read.map_err(|error| cannot_start(&saga, expected, error.message().to_owned()))?;
        let graph = &registered.graph;
        let steps = graph.steps().map(|(_, step)| {
            let attempts_max = Some(step.retry.attempts_before_pivot().min(ATTEMPTS_MAX));
            Step { retry: Retry { attempts_max, ..step.retry }, ..step.clone() }
        });
        let graph = Graph::new((graph.name(), graph.version()), None, steps.collect());
        let graph = Arc::new(graph.expect("times and retries do not make a graph"));
        Ok(Self { registered, graph, input, fixtures })
    }

    /// Makes the values for the steps of a run.
    ///
    /// # Errors
    /// The expected and the actual result, if a value cannot be made.
    pub(super) async fn common(&self) -> Result<Common, (String, String)> {
        let values = self.fixtures.values().await;
        values.map_err(|said| {
            let expected = "the closures of `.with(..)` return values";
            (expected.to_owned(), format!("it panicked: {said}"))
        })
    }

    /// Returns the error that a run has found.
    pub(super) fn broken(&self, run: String, (expected, came): (String, String)) -> Broken {
        Broken { saga: self.graph.to_string(), run, expected, came, event_log: Vec::new() }
    }
}

fn cannot_start(saga: &str, expected: &str, came: String) -> Broken {
    let run = "no run could start".to_owned();
    let expected = expected.to_owned();
    Broken { saga: saga.to_owned(), run, expected, came, event_log: Vec::new() }
}
