//! The snippets of `docs/effects.md` that are not from `examples/booking.rs`.

use std::time::Duration;

use consensus_actors::{
    Family, Result,
    effects::{Cursor, Sink},
    prelude::*,
};

const MAIL: Sink<String> = Sink::named("mail");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u32)]
struct Show {
    seats: Vec<u32>,
}

#[replicated]
impl Show {
    #[command]
    fn book(&mut self, seats: Vec<u32>, cx: &mut Cx<Self>) -> Result<(), String> {
        for seat in seats {
            if self.seats.contains(&seat) {
                return Err(format!("seat {seat} is taken"));
            }
            self.seats.push(seat);
            cx.emit(seat);
        }
        Ok(())
    }

    #[query]
    fn seats(&self) -> Vec<u32> {
        self.seats.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Jobs {
    finished: Vec<u64>,
}

#[replicated]
impl Jobs {
    #[command]
    fn clean_up(&mut self) {
        self.finished.clear();
    }
}

async fn subscribe(shows: Family<Show>, save: fn(Option<u32>, Cursor)) -> Result {
    let (seats, cursor) = shows.at("hamlet").seats().cursor().await?;
    let mut events = shows.at("hamlet").events().after(cursor).await?;
    while let Some(event) = events.try_next().await? {
        save(event.value, events.cursor());
    }
    Ok(())
}

async fn watch(shows: Family<Show>) -> Result {
    let mut answers = shows.at("hamlet").seats().watch().await?;
    while let Some(seats) = answers.try_next().await? {
        println!("{} seats are taken", seats.len());
    }
    Ok(())
}

async fn send_mail(id: &str, text: &str) -> Result {
    Ok(())
}

fn register(node: Node, jobs: JobsClient) -> Result {
    node.sink(MAIL, async |mail| send_mail(&mail.id, &mail.value).await)?;
    node.singleton(&jobs, "cleaner", async |jobs, _token| {
        loop {
            jobs.clean_up().await?;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    })?;
    Ok(())
}
