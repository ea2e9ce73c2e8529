//! Sagas that call a service over HTTP. The service keeps its state elsewhere and runs behind
//! `Once`.

mod breaking;
mod hotel;
mod repeating;
mod sagas;
