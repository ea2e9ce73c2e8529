//! Handlers that fail, and services that stop in the middle of a request.

use std::{sync::Arc, thread, time::Duration};

use actix_web::{http::StatusCode, rt::System};
use consensus_actors::saga::{Op, http::Once};
use tokio::time::{Instant, timeout};

use crate::once::hotel::{
    Hotel, REFUSED, TestService, request, room, start, start_node, start_service,
};

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Requests the step until it is not refused.
async fn book_until_admitted(app: &TestService, how: &str) -> (StatusCode, String) {
    let asked = async {
        loop {
            let told = app.book(how, request(Op::Action)).await;
            if told.0 != REFUSED {
                break told;
            }
        }
    };
    timeout(TIME_LIMIT, asked).await.unwrap()
}

// Goal: an answer that is not final is not stored, and the handler runs again. It also runs again
// after a panic.
#[actix_web::test]
async fn answer_that_is_not_final_is_not_stored() {
    for how in ["broken", "panics"] {
        let (_cluster, hotel, app) = start().await;
        let (status, _) = app.book(how, request(Op::Action)).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        // After a panic, the request is released in the background.
        assert_eq!(book_until_admitted(&app, how).await, room(2), "{how}");
        assert_eq!(app.book(how, request(Op::Action)).await, room(2), "{how}");
        assert_eq!(hotel.begun(), 2);
    }
}

// Goal: a failed step may have been carried out, so its compensation runs, although the output is
// unknown.
#[actix_web::test]
async fn failed_step_is_undone() {
    let (_cluster, hotel, app) = start().await;
    let (status, _) = app.book("broken", request(Op::Action)).await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(app.cancel().await.0, StatusCode::OK);
    assert_eq!(hotel.cancelled(), [None]);
    assert_eq!(app.book("any", request(Op::Action)).await.0, REFUSED);
}

// Goal: if an answer is too large, only the fact that there was one is stored. The handler runs
// once, each request gets the same error, and the step can be undone.
#[actix_web::test]
async fn too_large_answer_is_reported() {
    let (_cluster, hotel, app) = start().await;
    for _ in 0..2 {
        let (status, text) = app.book("large", request(Op::Action)).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(text.contains("64 KiB"), "{text}");
    }
    assert_eq!(hotel.begun(), 1);
    assert_eq!(app.cancel().await.0, StatusCode::OK);
    assert_eq!(hotel.cancelled(), [None]);
}

// Goal: a handler that exceeds its time limit is dropped, and runs again when it is requested
// again.
#[actix_web::test]
async fn a_handler_that_takes_too_long_is_dropped() {
    let (_cluster, once) = start_node().await;
    let hotel = Arc::new(Hotel::default());
    let app = start_service(once.limit(Duration::from_millis(200)), &hotel).await;
    let (status, _) = app.book("slow", request(Op::Action)).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(app.book("any", request(Op::Action)).await, room(2));
}

/// Simulates a service that stops in the middle of a request.
async fn stop_during_a_request(once: &Once, hotel: &Arc<Hotel>) {
    let once = once.clone();
    let elsewhere = Arc::clone(hotel);
    let process = thread::spawn(move || {
        System::new().block_on(async {
            let app = start_service(once, &elsewhere).await;
            tokio::select! {
                told = app.book("slow", request(Op::Action)) => panic!("{told:?}"),
                reached = elsewhere.reached.acquire() => reached.unwrap().forget(),
            }
        });
    });
    // The node needs this thread while the other one runs.
    actix_web::rt::task::spawn_blocking(|| process.join().unwrap()).await.unwrap();
}

// Goal: the request of a service that has stopped is taken over after the time limit, and not
// before. This applies to a repeated step and to its compensation.
#[actix_web::test]
async fn request_of_a_stopped_service_is_taken_over() {
    const LIMIT: Duration = Duration::from_millis(500);
    for undone in [false, true] {
        let (_cluster, once) = start_node().await;
        let hotel = Arc::new(Hotel::default());
        let once = once.limit(LIMIT);
        stop_during_a_request(&once, &hotel).await;
        let app = start_service(once, &hotel).await;
        let begun = Instant::now();
        let mut refused = 0;
        let asked = async {
            loop {
                let told = match undone {
                    false => app.book("any", request(Op::Action)).await,
                    true => app.cancel().await,
                };
                if told.0 != REFUSED {
                    break told;
                }
                refused += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let told = timeout(TIME_LIMIT, asked).await.unwrap();
        assert!(refused > 0 && begun.elapsed() > LIMIT, "{refused} after {:?}", begun.elapsed());
        if undone {
            assert_eq!(told.0, StatusCode::OK);
            assert_eq!((hotel.begun(), hotel.cancelled()), (1, vec![None]));
        } else {
            assert_eq!(told, room(2));
            assert_eq!(app.book("any", request(Op::Action)).await, room(2));
        }
    }
}

// Goal: a caller that stops waiting does not abort its request, and the answer is stored.
// Method: the call is dropped while the handler runs, as a server does when the connection is
// closed.
#[actix_web::test]
async fn handler_continues_when_its_caller_stops_waiting() {
    let (_cluster, hotel, app) = start().await;
    tokio::select! {
        told = app.book("slow", request(Op::Action)) => panic!("{told:?}"),
        reached = hotel.reached.acquire() => reached.unwrap().forget(),
    }
    assert_eq!(app.book("any", request(Op::Action)).await.0, REFUSED, "it is under way");
    hotel.gate.add_permits(1);
    assert_eq!(book_until_admitted(&app, "any").await, room(1));
    assert_eq!(hotel.begun(), 1);
}
