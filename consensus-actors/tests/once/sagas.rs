//! Sagas whose steps call a service over HTTP.

use std::{net::SocketAddr, sync::Arc};

use actix_web::{App, HttpServer, web};
use consensus_actors::{
    MemoryCluster,
    prelude::*,
    saga::{Saga, SagaCx, StepOutcome, Undo, http::Once},
};

use crate::{
    nodes::with_fast_elections,
    once::hotel::{Hotel, routes},
    sagas::undone,
};

/// The address of the hotel.
struct Hotels(SocketAddr);

/// The name of a room.
#[derive(Clone, Serialize, Deserialize)]
struct Room(String);

/// A journey: it books a room, and is then confirmed or not.
#[derive(Clone, Serialize, Deserialize)]
struct Travel {
    room: String,
    confirmed: bool,
}

#[saga(version = 1)]
impl Travel {
    #[step(undo = cancel, retry(max = 50, backoff = "5ms..50ms"))]
    async fn book(&self, cx: &SagaCx) -> StepOutcome<Room> {
        let (status, body) = called(cx, format!("book/{}", self.room)).await;
        // The reply to every first attempt is lost.
        if cx.attempt() == 1 {
            StepOutcome::Unknown
        } else {
            StepOutcome::from_response(status, &body)
        }
    }

    async fn cancel(&self, cx: &SagaCx) -> Undo {
        let (status, body) = called(cx, "cancel".to_owned()).await;
        if cx.attempt() == 1 {
            return Undo::Unknown;
        }
        StepOutcome::<()>::from_response(status, &body).into()
    }

    #[step(pivot)]
    async fn confirm(&self, _: &SagaCx, book: &Room) -> StepOutcome<String> {
        if self.confirmed {
            StepOutcome::Done(book.0.clone())
        } else {
            StepOutcome::Rejected("no visa".to_owned())
        }
    }
}

/// Calls the hotel for a step.
async fn called(cx: &SagaCx, path: String) -> (u16, Vec<u8>) {
    let address = cx.get::<Hotels>().0;
    let headers = cx.headers();
    let call = move || {
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build();
        let agent = ureq::Agent::new_with_config(agent);
        let mut request = agent.post(format!("http://{address}/{path}"));
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let mut response = request.send_empty().expect("the hotel answers");
        (response.status().as_u16(), response.body_mut().read_to_vec().expect("a body"))
    };
    tokio::task::spawn_blocking(call).await.expect("a call")
}

// Goal: sagas whose first replies are all lost are carried out, undone or refused like any others,
// and each handler runs once.
// Method: a real server, whose middleware uses a group on the same nodes.
#[actix_web::test]
async fn sagas_are_atomic_at_an_http_service() {
    let cluster = MemoryCluster::configured(3, with_fast_elections).unwrap();
    let hotel = Arc::new(Hotel::default());
    let mut once = Vec::new();
    for node in cluster.nodes() {
        once.push(Once::host(node, "requests").await.unwrap());
    }
    let data = web::Data::from(Arc::clone(&hotel));
    let server = HttpServer::new(move || {
        let scope = web::scope("").wrap(once[1].clone()).configure(routes);
        App::new().app_data(data.clone()).service(scope)
    });
    let server = server.workers(1).disable_signals().bind(("127.0.0.1", 0)).unwrap();
    let address = server.addrs()[0];
    let server = server.run();
    let handle = server.handle();
    let running = actix_web::rt::spawn(server);
    let mut sagas = Vec::new();
    for node in cluster.nodes() {
        let hosting = node.sagas("travels").with(Hotels(address)).register::<Travel>();
        sagas.push(hosting.await.unwrap());
    }
    let travel = |room: &str, confirmed| Travel { room: room.to_owned(), confirmed };
    for (travel, end) in [
        (travel("any", true), Saga::Completed("room 1".to_owned())),
        (travel("any", false), undone("confirm", "no visa")),
        (travel("rejected", true), undone("book", "no room")),
    ] {
        assert_eq!(sagas[0].start(travel).await.unwrap().wait().await.unwrap(), end);
    }
    assert_eq!((hotel.begun(), hotel.cancelled()), (3, vec![Some("room 2".to_owned())]));
    handle.stop(false).await;
    running.await.unwrap().unwrap();
}
