//! Waits for the first of several signals and a timer.

use std::pin::Pin;

use consensus_core::WallTime;

use super::{
    definition::{Signal, Stop},
    flow::Flow,
    history::{Deadline, Kind, Outcome},
    limits::SELECTED_SIGNALS_MAX,
    replay::{Halt, Request},
};
use crate::base::{
    duration::IntoDuration,
    error::{Error, Result},
};

/// Reads the value of a signal, and turns it into an event.
type ToEvent<'a, E> = Box<dyn FnOnce(&[u8]) -> Result<E, String> + 'a>;

/// A wait for the first of several events, each of which gives a value of the type `E`.
#[must_use = "nothing is awaited until this is"]
pub struct Select<'a, E> {
    flow: &'a mut Flow,
    signals: Vec<(&'static str, ToEvent<'a, E>)>,
    timers: Vec<(Result<Deadline>, E)>,
}

impl Flow {
    /// Waits for the first of several events:
    /// `flow.select().signal(PAID, Event::Paid).after("3d", Event::Late).await?`.
    ///
    /// Among signals that are there already, the oldest wins. The others stay unread.
    pub fn select<E>(&mut self) -> Select<'_, E> {
        Select { flow: self, signals: Vec::new(), timers: Vec::new() }
    }
}

impl<'a, E> Select<'a, E> {
    /// Adds a signal or a [question](super::Question). `event` turns its value into the result.
    pub fn signal<T: 'a>(
        mut self,
        signal: impl Into<Signal<T>>,
        event: impl FnOnce(T) -> E + 'a,
    ) -> Self {
        let Signal { name, read } = signal.into();
        self.signals.push((name, Box::new(move |value| read(value, true).map(event))));
        self
    }

    /// Returns `event` if no signal arrives within this time.
    pub fn after(mut self, limit: impl IntoDuration, event: E) -> Self {
        self.timers.push((limit.into_duration().map(Deadline::After), event));
        self
    }

    /// Returns `event` if no signal arrives until this time. In a loop, this keeps one deadline for
    /// all rounds.
    pub fn at(mut self, time: WallTime, event: E) -> Self {
        self.timers.push((Ok(Deadline::At(time)), event));
        self
    }

    fn request(&self) -> Result<Request<'static>> {
        if self.timers.len() > 1 || !(1..=SELECTED_SIGNALS_MAX).contains(&self.signals.len()) {
            return Err(Error::invalid(format!(
                "give it 1 to {SELECTED_SIGNALS_MAX} signals, and at most one time"
            )));
        }
        let deadline = self.timers.first().map(|(deadline, _)| deadline.clone()).transpose()?;
        let mut request = Request::new(Kind::Select, "", deadline);
        for (name, _) in &self.signals {
            if request.signals.iter().any(|earlier| earlier == name) {
                return Err(Error::invalid(format!(
                    "it has the signal {name:?} twice; remove one"
                )));
            }
            request.signals.push((*name).to_owned());
        }
        Ok(request)
    }

    async fn wait(mut self) -> Result<E, Stop> {
        let request = self.flow.or_stuck("a `select` is invalid", self.request()).await;
        let error = match self.flow.perform(request).await {
            Outcome::Signal(signal) => {
                let (name, value) = *signal;
                let selected = self.signals.into_iter().find(|(known, _)| *known == name);
                match selected.map(|(_, to_event)| to_event(&value)) {
                    Some(Ok(event)) => return Ok(event),
                    Some(Err(reason)) => format!("cannot read the signal {name:?} ({reason})"),
                    None => format!("lacks the signal {name:?}"),
                }
            }
            Outcome::Cancelled => return Err(Stop::Cancelled),
            _ => match self.timers.pop() {
                Some((_, event)) => return Ok(event),
                None => "lacks the time limit".to_owned(),
            },
        };
        let or_drop = self.flow.replay.advice_to_drop_signal();
        let error =
            format!("a `select` {error} that has ended it, so deploy code that has it{or_drop}");
        self.flow.replay.halt(Halt::Fault(error)).await
    }
}

impl<'a, E: 'a> IntoFuture for Select<'a, E> {
    type Output = Result<E, Stop>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.wait())
    }
}
