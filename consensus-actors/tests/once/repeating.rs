//! Requests that arrive more than once, concurrently or in another order.

use std::sync::Arc;

use actix_web::http::StatusCode;
use consensus_actors::saga::{Age, EffectKey, Epoch, Op, Place, Request, SagaId};

use crate::once::hotel::{
    Hotel, REFUSED, headers, request, room, start, start_node, start_service, start_service_if,
};

// Goal: a repeated request gets the status and body of the first answer, and the handler runs once.
// The handler of the compensation also runs once, and gets the output of the step.
#[actix_web::test]
async fn repeated_request_gets_the_first_answer() {
    let (_cluster, once) = start_node().await;
    let hotel = Arc::new(Hotel::default());
    let app = start_service(once.clone(), &hotel).await;
    for _ in 0..3 {
        assert_eq!(app.book("any", request(Op::Action)).await, room(1));
    }
    for _ in 0..3 {
        assert_eq!(app.cancel().await, (StatusCode::OK, "null".to_owned()));
    }
    assert_eq!(hotel.begun(), 1);
    assert_eq!(hotel.cancelled(), [Some("room 1".to_owned())]);
    assert_eq!(app.book("any", request(Op::Action)).await.0, REFUSED, "it is undone");
    assert_eq!(once.len().await.unwrap(), 1);
    let age = Age { place: Place(8), oldest: Place(8) };
    let later = Request { age, ..request(Op::Action) };
    assert_eq!(app.book("any", later).await, room(2));
    assert_eq!(once.len().await.unwrap(), 1, "what has ended is forgotten");
    assert_eq!(app.book("any", request(Op::Action)).await.0, REFUSED, "it is forgotten");
}

// Goal: show that the tests above can fail. Without the middleware, the handler runs for each
// request.
#[actix_web::test]
async fn without_once_a_handler_runs_twice() {
    let (_cluster, once) = start_node().await;
    let hotel = Arc::new(Hotel::default());
    let app = start_service_if(false, once, &hotel).await;
    assert_eq!(app.book("any", request(Op::Action)).await, room(1));
    assert_eq!(app.book("any", request(Op::Action)).await, room(2));
}

// Goal: while a handler runs, other requests for the same step and for its compensation are
// refused. Afterwards they get the same answer.
#[actix_web::test]
async fn concurrent_requests_are_carried_out_once() {
    let (_cluster, hotel, app) = start().await;
    let others = async {
        hotel.reached.acquire().await.unwrap().forget();
        for _ in 0..3 {
            assert_eq!(app.book("slow", request(Op::Action)).await.0, REFUSED);
            assert_eq!(app.cancel().await.0, REFUSED, "nobody knows what there is to undo");
        }
        hotel.gate.add_permits(1);
    };
    let (first, ()) = tokio::join!(app.book("slow", request(Op::Action)), others);
    assert_eq!(first, room(1));
    assert_eq!(app.book("slow", request(Op::Action)).await, room(1));
    assert_eq!(app.cancel().await.0, StatusCode::OK);
    assert_eq!((hotel.begun(), hotel.cancelled().len()), (1, 1));
}

// Goal: a compensation that arrives before its step runs no handler, and the step is refused from
// then on.
#[actix_web::test]
async fn compensation_before_its_step_does_nothing() {
    let (_cluster, hotel, app) = start().await;
    for _ in 0..2 {
        assert_eq!(app.cancel().await, (StatusCode::OK, "null".to_owned()));
        assert_eq!(app.book("any", request(Op::Action)).await.0, REFUSED);
    }
    assert_eq!((hotel.begun(), hotel.cancelled().len()), (0, 0));
}

// Goal: a final refusal is stored, and there is nothing to undo. A 409 without the agreed body is
// not a refusal.
#[actix_web::test]
async fn a_refusal_is_kept() {
    let (_cluster, hotel, app) = start().await;
    for how in ["rejected", "any"] {
        let told = app.book(how, request(Op::Action)).await;
        assert_eq!(told, (StatusCode::CONFLICT, "{\"rejected\":\"no room\"}".to_owned()));
    }
    assert_eq!(app.cancel().await, (StatusCode::OK, "null".to_owned()));
    assert_eq!((hotel.begun(), hotel.cancelled().len()), (1, 0));
    let age = Age { place: Place(8), oldest: Place(7) };
    let other = Request { age, ..request(Op::Action) };
    let told = app.book("in-use", other).await;
    assert_eq!(told, (StatusCode::CONFLICT, "in use".to_owned()));
    assert_eq!(app.book("any", other).await, room(3));
}

// Goal: requests of a replaced executor are refused after a request of the next one has arrived.
#[actix_web::test]
async fn replaced_executor_is_refused() {
    let (_cluster, hotel, app) = start().await;
    let next = Request { epoch: Epoch(4), ..request(Op::Action) };
    assert_eq!(app.book("any", next).await, room(1));
    let mut former = request(Op::Action);
    former.key = EffectKey { saga: SagaId(8), ..former.key };
    for of in [request(Op::Action), former] {
        assert_eq!(app.book("any", of).await.0, REFUSED);
    }
    assert_eq!(app.cancel().await.0, REFUSED);
    assert_eq!((hotel.begun(), hotel.cancelled().len()), (1, 0));
}

// Goal: requests that do not come from a saga are refused, or passed on if that is configured.
// Requests of a saga with invalid headers are refused with the reason.
#[actix_web::test]
async fn requests_of_other_clients_pass() {
    let (_cluster, once) = start_node().await;
    let hotel = Arc::new(Hotel::default());
    let app = start_service(once.clone().admit_other_callers(), &hotel).await;
    let others = [("idempotency-key", "order-17".to_owned())];
    for n in 1..3 {
        assert_eq!(app.ask("/book/any", &others).await, room(n));
    }
    let mut odd = headers(request(Op::Action));
    odd[2].1 = "soon".to_owned();
    let strict = start_service(once, &hotel).await;
    for (status, text) in [app.ask("/book/any", &odd).await, strict.ask("/book/any", &[]).await] {
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(text.contains("header"), "{text}");
    }
    assert_eq!(hotel.begun(), 2);
    let (status, text) = app.ask("/cancel", &[]).await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR, "there is nothing to undo: {text}");
}
