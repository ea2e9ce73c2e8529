//! Tells the calls that the handler of a sink makes from all others. A full outbox admits them.

tokio::task_local! {
    static IN_SINK: ();
}

/// Runs a future whose calls count as those of a sink. Tasks that it spawns do not inherit that,
/// because the sink need not wait for them.
pub(crate) fn as_sink<F: Future>(future: F) -> impl Future<Output = F::Output> {
    IN_SINK.scope((), future)
}

/// Returns whether the running code is within [`as_sink`].
#[inline]
pub(crate) fn is_in_sink() -> bool {
    IN_SINK.try_with(|()| ()).is_ok()
}
