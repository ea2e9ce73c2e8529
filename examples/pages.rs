//! A store of pages that grows with its cluster: each page is a state of a sharded family.
//!
//! ```console
//! $ cargo run --release -p examples --example pages -- dev --nodes 5 --sharding hash
//! $ cargo run --release -p examples --example pages -- call pages put --key home text=Welcome
//! 1
//! $ cargo run --release -p examples --example pages -- regions list
//! ```
//!
//! `FAMILIES=pages,drafts` in the environment hosts several stores. `INDEXED=1` runs a later
//! release, which finds pages by their length: `scan pages --index length --descending`.
//!
//! With `--features disk` and `--storage disk`, a store can be larger than the memory. To try that,
//! fill it with numbered pages. Only the release without the index has this route.
//!
//! ```console
//! $ curl -X POST 'localhost:4701/samples/pages?start=1000000&end=2000000&length=200'
//! ```

use consensus_actors::{
    Family, Result, Role,
    http::{HttpResponse, web},
    prelude::*,
};
use tokio::task::JoinSet;

/// Enough puts for large batches, and half of the calls that one group accepts from a node.
const PUTS_IN_FLIGHT_MAX: usize = 4096;

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let families = std::env::var("FAMILIES").unwrap_or_else(|_| "pages".to_owned());
    let is_indexed = std::env::var("INDEXED").is_ok_and(|value| value == "1");
    for name in families.split(',') {
        if is_indexed {
            node.family::<IndexedPage>(name).await?;
        } else {
            let pages = web::Data::new(node.family::<Page>(name).await?);
            let path = format!("/samples/{name}");
            node.routes(move |config| {
                config.app_data(pages.clone());
                config.route(&path, Role::Operate, web::post().to(fill));
            })?;
        }
    }
    node.run().await
}

/// Pages whose keys are the numbers in `start..end`, each with a text of `length` bytes.
#[derive(Deserialize)]
struct Samples {
    start: u64,
    end: u64,
    length: u16,
}

/// Writes sample pages in the order of their numbers.
async fn fill(
    pages: web::Data<Family<Page>>,
    samples: web::Query<Samples>,
) -> Result<HttpResponse> {
    let text = "t".repeat(usize::from(samples.length));
    let mut numbers = samples.start..samples.end;
    let mut puts = JoinSet::new();
    loop {
        let room = PUTS_IN_FLIGHT_MAX - puts.len();
        for number in numbers.by_ref().take(room) {
            let put = pages.at(number.to_string()).put(text.clone());
            puts.spawn_local(put.into_future());
        }
        let Some(finished) = puts.join_next().await else {
            return Ok(HttpResponse::NoContent().finish());
        };
        if let Err(error) = finished.expect("a put neither panics nor is aborted") {
            // Other pages may have been written, whatever the outcome of this put is.
            return Err(error.with_outcome(Outcome::Unknown));
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated, Deterministic)]
#[replica(keyed = String, delete)]
struct Page {
    text: String,
    edits: u64,
}

#[replicated]
impl Page {
    /// Replaces the text, and returns how often that was done.
    #[command]
    fn put(&mut self, text: String) -> u64 {
        self.text = text;
        self.edits += 1;
        self.edits
    }

    /// Returns the text.
    #[query]
    fn text(&self) -> String {
        self.text.clone()
    }

    /// Returns how often the text was replaced.
    #[query]
    fn edits(&self) -> u64 {
        self.edits
    }
}

/// The same state and calls with an index. It opens the data of `Page`, and runs beside it.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "page", keyed = String, delete)]
#[serde(transparent)]
struct IndexedPage(Page);

#[replicated]
impl IndexedPage {
    #[command]
    fn put(&mut self, text: String) -> u64 {
        self.0.put(text)
    }

    #[query]
    fn text(&self) -> String {
        self.0.text()
    }

    #[query]
    fn edits(&self) -> u64 {
        self.0.edits()
    }

    /// The length of the text in bytes.
    #[index]
    fn length(&self) -> u64 {
        self.0.text.len() as u64
    }
}
