//! Tests of the shop: four services, and checkouts across them that are always completed or undone.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    http::{self, Answer, Http},
    machine_lock::MachineLock,
    process::{
        self, Process, Signal, command_of, eventually, free_base, is_free, loopback, orders, signal,
    },
};

/// The maximum time for ten processes to do something that takes seconds on an idle machine.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(120);

/// The maximum time of a run with kills.
pub(crate) const LOAD_TIME_LIMIT: Duration = Duration::from_secs(300);

/// Returns a command for the shop, with all its data in a directory.
pub(crate) fn command_in(dir: &Path) -> Command {
    let mut command = command_of(orders());
    command.current_dir(dir).env("TMPDIR", dir).stdin(Stdio::null());
    command
}

/// Returns the row of a table that starts with `begin`, as the words after it.
#[track_caller]
fn row<'a>(out: &'a str, begin: &str) -> Vec<&'a str> {
    let mut rest = out.lines().filter_map(|line| line.trim().strip_prefix(begin));
    let rest = rest.next().unwrap_or_else(|| panic!("no row {begin:?} in:\n{out}"));
    rest.split_whitespace().collect()
}

/// Returns a number from a table.
#[track_caller]
pub(crate) fn number(out: &str, begin: &str, column: usize) -> u64 {
    let row = row(out, begin);
    let number = row.get(column).and_then(|text| text.parse().ok());
    number.unwrap_or_else(|| panic!("no number {column} in {begin:?} {row:?} of:\n{out}"))
}

/// Runs `load` to its end; returns its exit code and what it printed.
pub(crate) fn load(
    dir: &Path,
    flags: &[&str],
    environment: &[(&str, &str)],
) -> (Option<i32>, String) {
    let base = free_base().to_string();
    let mut command = command_in(dir);
    command.args(["load", "--base-port", &base]).args(flags).envs(environment.iter().copied());
    let mut process = Process::start(&mut command, &dir.join("logs"), "load");
    let code = process.wait(LOAD_TIME_LIMIT).code();
    (code, format!("{}{}", process.out(), process.log()))
}

/// Returns the data directory of a run, from its output.
pub(crate) fn data_of(out: &str) -> PathBuf {
    let path = out.lines().find_map(|line| line.split_once("data and logs in "));
    PathBuf::from(path.unwrap_or_else(|| panic!("no data in:\n{out}")).1)
}

// Goal: all checkouts are completed or undone by themselves, whichever process is killed, and the
// books of all services agree exactly.
// Method: sixty orders, and six kills meanwhile, two of them of the process that runs the sagas.
// The program's own audit checks the books. Its tests show that it finds errors.
#[test]
fn checkouts_end_although_processes_are_killed() {
    let _lock = MachineLock::exclusive();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (code, out) = load(dir.path(), &["--orders", "60", "--kills", "6", "--seed", "7"], &[]);
    eprintln!("{out}");
    assert_eq!(code, Some(0), "{out}");
    assert_eq!(number(&out, "orders placed", 0), 60);
    let completed = number(&out, "completed", 0);
    let compensated = number(&out, "compensated", 0);
    assert_eq!(completed + compensated, 60, "{out}");
    assert!(completed > 0 && compensated > 0, "{out}");
    assert_eq!((number(&out, "stuck", 0), number(&out, "unknown", 0)), (0, 0), "{out}");
    assert!(out.contains("the books agree, order by order"), "{out}");

    assert_eq!((number(&out, "kills", 0), number(&out, "kills", 1)), (6, 2), "{out}");
    let of = |column| {
        ["orders", "payment", "stock", "shipping"]
            .map(|name| number(out.split("SERVICE").nth(1).unwrap_or_default(), name, column))
    };
    assert_eq!(of(0).iter().sum::<u64>(), 6, "{out}");
    let [orders, .., shipping] = of(2);
    assert_eq!((orders, shipping), (completed, completed), "{out}");
    assert!(!data_of(&out).exists(), "what went well leaves nothing behind");
}

// Goal: a run fails if the result of an order stays unknown. It then names the orders and keeps all
// data.
// Method: customers with a time limit of zero.
#[test]
fn a_run_with_unknown_results_fails_and_keeps_its_data() {
    let _lock = MachineLock::shared();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (code, out) = load(dir.path(), &["--orders", "3", "--kills", "0", "--patience", "0"], &[]);
    assert_eq!(code, Some(1), "{out}");
    for order in 0..3 {
        let error = format!("error: order-{order}: the customer received no result");
        assert!(out.contains(&error), "{out}");
    }
    assert!(out.contains("the books disagree: 3 errors"), "{out}");
    let data = data_of(&out);
    assert!(out.contains(&format!("data and logs are kept in {}", data.display())), "{out}");
    assert!(data.join("shipping-1.log").exists() && data.join("stock-3").is_dir(), "{out}");
}

/// A running `orders dev`.
pub(crate) struct Shop {
    pub(crate) process: Process,
    base: u16,
    dir: TempDir,
    _lock: MachineLock,
}

impl Shop {
    /// Starts all services, and waits until all answer.
    pub(crate) fn open(flags: &[&str]) -> Self {
        let lock = MachineLock::shared();
        let base = free_base();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = command_in(dir.path());
        command.args(["dev", "--base-port", &base.to_string()]).args(flags);
        let process = Process::start(&mut command, dir.path(), "shop");
        let shop = Self { process, base, dir, _lock: lock };
        eventually("all processes are ready", TIME_LIMIT, || {
            shop.process.out().contains("all processes are ready").then_some(())
        });
        shop
    }

    /// Returns the address at which a process answers customers. The processes are numbered from 1
    /// to 10, and the first three take orders.
    pub(crate) fn http(&self, number: u16) -> SocketAddr {
        loopback(self.base + 50 + number)
    }

    pub(crate) fn place(&self, node: u16, id: &str, body: &str) -> Answer {
        http::post(self.http(node), &format!("/orders/{id}"), body)
    }

    /// Repeats an order until its result is known.
    pub(crate) fn result(&self, node: u16, id: &str, body: &str) -> Value {
        eventually(&format!("{id} has ended"), TIME_LIMIT, || {
            let path = format!("/orders/{id}");
            let answer = Http::new().send("POST", self.http(node), &path, &[], body).ok()?;
            assert!(!(400..500).contains(&answer.status), "{answer:?}");
            (answer.status == 200).then(|| answer.json())
        })
    }

    /// Returns the latest process id that was printed for a process.
    pub(crate) fn pid(&self, member: &str) -> u32 {
        let out = self.process.out();
        let mut lines = out.lines().rev().filter(|line| line.starts_with(member));
        let pid = lines.find_map(|line| line.split_whitespace().next_back()?.parse().ok());
        pid.unwrap_or_else(|| panic!("no process of {member} in:\n{out}"))
    }

    /// Ends the shop with a signal and waits until all processes have ended. Returns its directory.
    pub(crate) fn close(mut self) -> TempDir {
        signal(self.process.pid(), Signal::Terminate);
        assert_eq!(self.process.wait(TIME_LIMIT).code(), Some(0));
        let free = |row| (1..=10).all(|place| is_free(loopback(self.base + row + place)));
        assert!(free(0) && free(50) && free(100), "all processes ended before who started them");
        self.dir
    }

    /// Returns the remaining goods.
    fn stock_left(&self) -> Value {
        http::get(self.http(STOCK), "/books").json()["left"].clone()
    }

    /// Returns the lines in the book of this process's service.
    pub(crate) fn book(&self, number: u16) -> Value {
        let book = http::get(self.http(number), "/books").json();
        let is_stock = (STOCK..SHIPPING).contains(&number);
        if is_stock { book["takings"]["lines"].clone() } else { book["lines"].clone() }
    }
}

/// The number of the first process of each service.
const ORDERS: u16 = 1;
pub(crate) const PAYMENT: u16 = 4;
const STOCK: u16 = 7;
pub(crate) const SHIPPING: u16 = 10;

pub(crate) fn tea(quantity: u32) -> String {
    json!({ "customer": "ada", "sku": "tea", "quantity": quantity, "cents": 600 * quantity })
        .to_string()
}

// Goal: an order is placed once, even if it is repeated on other nodes. Another order with the same
// id is refused. The books of all services match the order.
// Method: the same order three times on each node, then a different one. `--decline 0` switches off
// declined payments.
#[test]
fn an_order_is_placed_once_for_its_id() {
    let shop = Shop::open(&["--decline", "0"]);
    let first = shop.result(1, "17", &tea(2));
    assert_eq!((&first["standing"], &first["order"]), (&json!("completed"), &json!("17")));
    for node in [1, 2, 3, 3, 2, 1] {
        assert_eq!(shop.result(node, "17", &tea(2)), first, "node {node}");
    }
    let refused = shop.place(2, "17", &tea(3));
    assert_eq!(refused.status, 409, "{refused:?}");
    let error = refused.json()["error"].to_string();
    assert!(error.contains("already placed") && error.contains("new id"), "{error}");

    let shown = http::get(shop.http(3), "/orders/17").json();
    assert_eq!((&shown["standing"], &shown["saga"]), (&json!("confirmed"), &first["saga"]));
    let once = json!({ "17": { "charges": 1, "charged": 1200, "refunds": 0, "refunded": 0 } });
    assert_eq!(shop.book(PAYMENT), once);
    assert_eq!(shop.stock_left()["tea"], 98);
    assert_eq!(shop.book(SHIPPING)["17"]["parcels"], 1);
    assert_eq!(shop.book(ORDERS).as_object().map(serde_json::Map::len), Some(1));
}

// Goal: an invalid request is refused with advice, and has no effect.
// Method: send each kind of invalid input, then check the books.
#[test]
fn bad_orders_are_refused_with_a_reason() {
    let shop = Shop::open(&["--decline", "0"]);
    let body = |customer: &str, sku: &str, quantity: i64, cents: i64| {
        json!({ "customer": customer, "sku": sku, "quantity": quantity, "cents": cents })
            .to_string()
    };
    let long = "a".repeat(65);
    for (id, body, said) in [
        ("1", "{".to_owned(), "cannot be read"),
        ("1", json!({ "sku": "tea" }).to_string(), "missing field `customer`"),
        ("1", tea(2).replace("cents", "euros"), "unknown field `euros`"),
        ("1", body("ada", "tea", -1, 5), "cannot be read"),
        ("1", body("ada", "tea", 0, 5), "order 1 to 1000 units"),
        ("1", body("ada", "tea", 1_001, 5), "order 1 to 1000 units"),
        ("1", format!("\u{feff}{}", body("ada", "tea", 1, 0)), "0 cents"),
        ("1", body("ada", "tea", 1, 0), "0 cents"),
        ("1", body("ada", "tea", 1, 100_000_001), "100000001 cents"),
        ("1", body("", "tea", 1, 5), "the customer must have"),
        ("1", body("ada", &long, 1, 5), "the sku must have"),
        ("1_2", tea(1), "letters, digits and hyphens"),
        (&long, tea(1), "letters, digits and hyphens"),
    ] {
        let refused = shop.place(1, id, &body);
        assert_eq!(refused.status, 400, "{id} {body}: {refused:?}");
        let error = refused.json()["error"].as_str().unwrap_or_default().to_owned();
        assert!(error.contains(said), "{id} {body}: {error}");
    }
    let absent = http::get(shop.http(2), "/orders/1");
    assert_eq!(absent.status, 404, "{absent:?}");
    assert!(absent.text.contains("POST /orders/1"), "{absent:?}");
    let nowhere = http::get(shop.http(2), "/nowhere");
    assert_eq!((nowhere.status, nowhere.text.contains("GET /nowhere")), (404, true));
    // A request without a saga's headers.
    let bare = http::post(shop.http(STOCK), "/orders/1/take", r#"{"sku":"tea","quantity":1}"#);
    assert_eq!((bare.status, bare.text.contains("idempotency-key")), (400, true), "{bare:?}");
    assert_eq!(shop.book(ORDERS), json!({}));
    assert_eq!(shop.book(STOCK), json!({}));
}

// Goal: an order that cannot be completed is undone, and the answer gives the reason: unknown
// goods, goods out of stock, or a declined payment.
// Method: a shop with three units of each product, then a shop whose bank declines every payment.
#[test]
fn an_order_that_fails_is_undone() {
    let shop = Shop::open(&["--decline", "0", "--shelf", "3"]);
    for (id, body, cause) in [
        ("1", tea(4), "not enough in stock"),
        ("2", tea(1).replace("tea", "beer"), "\"beer\" is not sold"),
    ] {
        let ended = shop.result(1, id, &body);
        assert_eq!(ended["standing"], "compensated", "{ended}");
        assert_eq!((&ended["failed"], &ended["cause"]), (&json!("reserve"), &json!(cause)));
        let shown = http::get(shop.http(2), &format!("/orders/{id}")).json();
        assert_eq!((&shown["standing"], &shown["cancelled"]), (&json!("cancelled"), &json!(1)));
    }
    assert_eq!(shop.result(2, "3", &tea(3))["standing"], "completed");
    drop(shop);

    let shop = Shop::open(&["--decline", "1"]);
    let ended = shop.result(3, "1", &tea(1));
    assert_eq!(ended["standing"], "compensated", "{ended}");
    assert_eq!(ended["cause"], "declined by the bank", "{ended}");
    assert_eq!(shop.stock_left()["tea"], 100);
    assert_eq!((shop.book(PAYMENT), shop.book(SHIPPING)), (json!({}), json!({})));
}

// Goal: an order waits while a service is down, reports this, and continues by itself once the
// service is back. A signal ends all processes.
// Method: kill the only process of shipping, which `dev` restarts, and place an order. Then send
// SIGTERM.
#[test]
fn an_order_waits_for_a_service_that_is_down() {
    let shop = Shop::open(&["--decline", "0"]);
    let before = shop.pid("shipping 1");
    process::kill(before);
    let ended = shop.result(1, "17", &tea(1));
    assert_eq!(ended["standing"], "completed", "{ended}");
    let out = shop.process.out();
    assert!(out.contains("shipping 1 died") && out.contains("SIGKILL"), "{out}");
    assert_ne!(shop.pid("shipping 1"), before);
    assert_eq!(shop.book(SHIPPING)["17"]["parcels"], 1);

    let dir = shop.close();
    let left = std::fs::read_dir(dir.path()).expect("a directory can be read");
    let left: Vec<_> = left.map(|entry| entry.expect("an entry").file_name()).collect();
    assert!(left.iter().all(|name| name == "shop.out" || name == "shop.log"), "{left:?}");
}
