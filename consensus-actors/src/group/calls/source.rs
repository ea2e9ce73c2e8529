//! Who makes a call. That decides how the call is admitted.

tokio::task_local! {
    static SOURCE: Source;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The call is new work.
    Caller,
    /// A step of a saga. Its calls do not wait behind new work.
    Step,
    /// The handler of a sink. The same holds, and a full outbox admits its calls.
    Sink,
    /// The framework, which finishes admitted work and bounds its own calls. They pass all gates.
    Framework,
}

impl Source {
    /// Runs a future whose calls have this source. Tasks that it spawns do not inherit that,
    /// because the future need not wait for them.
    pub(crate) fn scope<F: IntoFuture>(self, future: F) -> impl Future<Output = F::Output> {
        SOURCE.scope(self, future.into_future())
    }

    /// Returns the source of the calls that the running code makes.
    #[inline]
    pub(crate) fn current() -> Self {
        SOURCE.try_with(|source| *source).unwrap_or(Self::Caller)
    }
}
