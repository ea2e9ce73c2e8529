//! The printed report of a run.

use std::{collections::BTreeMap, time::Duration};

use comfy_table::{CellAlignment, Table, presets};

use super::{
    audit::{Books, CheckoutOutcome, CustomerResult},
    layout::Service,
    orders::OrderState,
    say,
};

/// The maximum number of errors that are printed.
const ERRORS_MAX: usize = 50;

/// The number of killed processes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kills {
    by_service: BTreeMap<Service, u32>,
    /// How many of them ran the sagas at that time.
    ran_sagas: u32,
}

impl Kills {
    pub(crate) fn add(&mut self, service: Service, ran_sagas: bool) {
        *self.by_service.entry(service).or_default() += 1;
        self.ran_sagas += u32::from(ran_sagas);
    }

    fn of(&self, service: Service) -> u32 {
        self.by_service.get(&service).copied().unwrap_or_default()
    }
}

/// The results of a run.
pub(crate) struct Report<'a> {
    pub(crate) results: &'a BTreeMap<String, CustomerResult>,
    pub(crate) books: &'a Books,
    pub(crate) kills: &'a Kills,
    pub(crate) errors: &'a [String],
    pub(crate) duration: Duration,
    /// How often customers had to repeat a request.
    pub(crate) repeats: u32,
    /// Whether shipping keeps its parcels in a database.
    pub(crate) in_database: bool,
}

/// The requests that a service received, what it has done and undone, and the remaining difference.
struct Sum {
    asked: u64,
    done: u64,
    undone: u64,
    units: Option<u64>,
    cents: Option<u64>,
}

impl Report<'_> {
    /// Prints the tables of checkouts and of services, and then the audit's verdict with its first
    /// errors.
    pub(crate) fn print(&self) {
        say("");
        say(self.sagas());
        say("");
        say(self.services());
        if self.errors.is_empty() {
            say("the books agree, order by order");
            return;
        }
        for error in self.errors.iter().take(ERRORS_MAX) {
            say(format_args!("error: {error}"));
        }
        say(format_args!("the books disagree: {} errors", self.errors.len()));
    }

    /// Returns the table that sums up the run: how the checkouts ended for the customers, why some
    /// were undone, and how many retries and kills there were.
    fn sagas(&self) -> Table {
        let count = |is_counted: fn(&CheckoutOutcome) -> bool| {
            self.results.values().filter(|result| is_counted(&result.outcome)).count().to_string()
        };
        let mut causes: BTreeMap<&str, u32> = BTreeMap::new();
        for result in self.results.values() {
            if let CheckoutOutcome::Compensated { cause } = &result.outcome {
                *causes.entry(cause).or_default() += 1;
            }
        }
        let causes: Vec<String> =
            causes.iter().map(|(cause, count)| format!("{count} {cause}")).collect();
        let kills = self.kills.by_service.values().sum::<u32>();
        let ran_sagas = self.kills.ran_sagas;
        let mut table = borderless_table();
        table.add_row(["orders placed", &self.results.len().to_string(), ""]);
        let completed = count(|outcome| matches!(outcome, CheckoutOutcome::Completed { .. }));
        table.add_row(["completed", &completed, ""]);
        let compensated = count(|outcome| matches!(outcome, CheckoutOutcome::Compensated { .. }));
        table.add_row(["compensated", &compensated, &causes.join(", ")]);
        let stuck = count(|outcome| matches!(outcome, CheckoutOutcome::Stuck { .. }));
        table.add_row(["stuck", &stuck, ""]);
        let unknown = count(|outcome| matches!(outcome, CheckoutOutcome::Unknown { .. }));
        table.add_row(["unknown", &unknown, ""]);
        table.add_row(["retries", &self.repeats.to_string(), ""]);
        table.add_row(["kills", &kills.to_string(), &format!("{ran_sagas} of them ran the sagas")]);
        let seconds = format!("{:.1}", self.duration.as_secs_f64());
        table.add_row(["duration", &seconds, "seconds"]);
        align_right(&mut table, 1..2);
        table
    }

    /// Returns a table with the kills and the totals of each service. If the books agree, all
    /// services that count units or cents show the same number of them.
    fn services(&self) -> Table {
        let mut table = borderless_table();
        let header =
            ["SERVICE", "KILLS", "REQUESTS", "DONE", "UNDONE", "UNITS", "CENTS", "STATE IN"];
        table.set_header(header);
        let text = |sum: Option<u64>| sum.map(|sum| sum.to_string()).unwrap_or_default();
        for service in Service::ALL {
            let sum = self.sum(service);
            let store = match (service, self.in_database) {
                (Service::Shipping, true) => "PostgreSQL",
                _ => "actor",
            };
            table.add_row([
                service.name().to_owned(),
                self.kills.of(service).to_string(),
                sum.asked.to_string(),
                sum.done.to_string(),
                sum.undone.to_string(),
                text(sum.units),
                text(sum.cents),
                store.to_owned(),
            ]);
        }
        align_right(&mut table, 1..7);
        table
    }

    /// Adds up a service's book for its row in the report. Units and cents leave out what was
    /// undone, so that they can be compared between services. They are `None` if the service does
    /// not record them.
    fn sum(&self, service: Service) -> Sum {
        let books = self.books;
        match service {
            Service::Orders => {
                let orders_in = |standing| {
                    books.orders.lines.values().filter(move |order| order.standing == standing)
                };
                let kept = || orders_in(OrderState::Confirmed).map(|order| &order.purchase);
                Sum {
                    asked: books.orders.asked,
                    done: orders_in(OrderState::Confirmed).count() as u64,
                    undone: orders_in(OrderState::Cancelled).count() as u64,
                    units: Some(kept().map(|purchase| u64::from(purchase.quantity)).sum()),
                    cents: Some(kept().map(|purchase| purchase.cents).sum()),
                }
            }
            Service::Payment => {
                let charges = || books.payment.lines.values();
                let charged: u64 = charges().map(|charge| charge.charged).sum();
                let refunded: u64 = charges().map(|charge| charge.refunded).sum();
                Sum {
                    asked: books.payment.asked,
                    done: charges().map(|charge| u64::from(charge.charges)).sum(),
                    undone: charges().map(|charge| u64::from(charge.refunds)).sum(),
                    units: None,
                    cents: Some(charged.saturating_sub(refunded)),
                }
            }
            Service::Stock => {
                let takings = || books.stock.takings.lines.values();
                let taken: u64 = takings().map(|movement| movement.taken).sum();
                let returned: u64 = takings().map(|movement| movement.returned).sum();
                Sum {
                    asked: books.stock.takings.asked,
                    done: takings().map(|movement| u64::from(movement.takes)).sum(),
                    undone: takings().map(|movement| u64::from(movement.returns)).sum(),
                    units: Some(taken.saturating_sub(returned)),
                    cents: None,
                }
            }
            Service::Shipping => Sum {
                asked: books.shipping.asked,
                done: books.shipping.lines.values().map(|parcel| u64::from(parcel.parcels)).sum(),
                undone: 0,
                units: Some(books.shipping.lines.values().map(|parcel| parcel.units).sum()),
                cents: None,
            },
        }
    }
}

fn borderless_table() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table
}

fn align_right(table: &mut Table, columns: std::ops::Range<usize>) {
    for column in table.column_iter_mut().skip(columns.start).take(columns.len()) {
        column.set_cell_alignment(CellAlignment::Right);
    }
}
