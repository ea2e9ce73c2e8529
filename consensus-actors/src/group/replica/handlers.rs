//! The start and the end of the replica's actor, and its most frequent messages.

use actix::{Actor, Context, Handler};
use consensus_core::{
    Outcome, StateMachine,
    client::{Attempted, Response},
};

use super::{
    Replica,
    inbox::Wake,
    messages::{Decisions, FollowerProgress, Requests, Responses, StartCalls, Tick, TraceContext},
    requester::{Origin, Requester},
};
use crate::{abort::AbortOnPanic, error::Error};

impl<S: StateMachine> Actor for Replica<S> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.start_digest_timer(ctx);
        self.renew_standby();
        self.report_stopped();
        self.report_release();
        self.flush();
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        // In the order of the calls, because the order in a hash table would differ between runs.
        for caller in self.client.drain() {
            caller.send(Err(Error::stopping(Outcome::Unknown))).ok();
        }
    }
}

impl<S: StateMachine> Handler<Wake<S>> for Replica<S> {
    type Result = ();

    fn handle(&mut self, wake: Wake<S>, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        wake.take_calls(&mut self.new_calls);
        self.start_new_calls();
    }
}

impl<S: StateMachine> Handler<FollowerProgress> for Replica<S> {
    type Result = ();

    fn handle(&mut self, FollowerProgress(answer): FollowerProgress, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.context.protocol.request_follower_progress(answer);
    }
}

impl<S: StateMachine> Handler<Decisions> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Decisions(decisions): Decisions, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        let working = !self.backlog.is_empty() && !self.is_restoring;
        self.look_ahead(&decisions);
        self.backlog.extend(decisions);
        self.report_behind();
        if !working {
            self.process_backlog_after_role(ctx);
        }
    }
}

impl<S: StateMachine> Handler<Requests> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Requests(from, requests): Requests, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.read_clocks();
        if let (Origin::ExternalClient(client), Some(_)) = (&from, &self.context.byzantine) {
            return requests
                .into_iter()
                .for_each(|request| self.on_signed_request(client, request));
        }
        for Attempted { attempt, request } in requests {
            self.forward_request(Requester::Remote(from.clone(), attempt), request);
        }
        self.flush();
    }
}

impl<S: StateMachine> Handler<Responses> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Responses(responses): Responses, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        let now = self.context.clock.now();
        for Response { attempt, result } in responses {
            self.client.answered(now, attempt, result, &mut self.outbox.effects);
        }
        self.flush();
    }
}

impl<S: StateMachine> Handler<Tick> for Replica<S> {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.client.tick(self.context.clock.now(), &mut self.outbox.effects);
        self.resume_paused();
        self.drop_abandoned_reads();
        self.tend_transactions(ctx);
        self.review_releases();
        self.check_caught_up();
        self.flush();
    }
}

impl<S: StateMachine> Handler<StartCalls> for Replica<S> {
    type Result = ();

    fn handle(&mut self, _: StartCalls, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.start_new_calls();
    }
}

impl<S: StateMachine> Handler<TraceContext> for Replica<S> {
    type Result = ();

    fn handle(&mut self, TraceContext(message): TraceContext, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.spans.on_context(&message);
    }
}
