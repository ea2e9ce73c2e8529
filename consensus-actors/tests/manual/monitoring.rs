//! The code of docs/monitoring.md.

fn count_order() {
    consensus_actors::metrics::counter!("orders_total").increment(1);
}
