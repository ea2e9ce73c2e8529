//! A queue of jobs in a single state.
//!
//! ```console
//! $ cargo run --release -p examples --example queue -- dev
//! $ cargo run --release -p examples --example queue -- call jobs enqueue payload=resize
//! 1
//! $ cargo run --release -p examples --example queue -- call jobs take worker=ada at_most=30s
//! {"id":1,"payload":"resize"}
//! ```

use consensus_actors::prelude::*;
use state::Jobs;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.host::<Jobs>("jobs").await?;
    node.run().await
}

mod state {
    use std::{
        collections::{BTreeMap, VecDeque},
        time::Duration,
    };

    use consensus_actors::prelude::*;

    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    #[replica(protocol = raft)]
    pub(crate) struct Jobs {
        last: u64,
        waiting: VecDeque<Job>,
        taken: BTreeMap<u64, Taken>,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Deterministic)]
    pub(crate) struct Job {
        pub(crate) id: u64,
        pub(crate) payload: String,
    }

    #[derive(Clone, Serialize, Deserialize, Deterministic)]
    struct Taken {
        job: Job,
        worker: String,
        until: WallTime,
    }

    #[replicated(pub(crate))]
    impl Jobs {
        /// Adds a job and returns its number.
        #[command]
        fn enqueue(&mut self, payload: String) -> u64 {
            self.last += 1;
            self.waiting.push_back(Job { id: self.last, payload });
            self.last
        }

        /// Gives a worker the next job. Another worker gets it if this one has not finished it in
        /// time.
        #[command]
        fn take(&mut self, worker: String, at_most: Duration, cx: &mut Cx) -> Option<Job> {
            let now = cx.time();
            let overdue = self.taken.iter().find(|(_, taken)| taken.until < now);
            let job = match overdue {
                Some((&id, _)) => self.taken.remove(&id)?.job,
                None => self.waiting.pop_front()?,
            };
            let taken = Taken { job: job.clone(), worker, until: now + at_most };
            self.taken.insert(job.id, taken);
            Some(job)
        }

        /// Notes that a job is done.
        #[command]
        fn finish(&mut self, id: u64, worker: String) -> Result<(), String> {
            match self.taken.get(&id) {
                Some(taken) if taken.worker == worker => {
                    self.taken.remove(&id);
                    Ok(())
                }
                _ => Err(format!("{worker} does not have job {id}")),
            }
        }

        /// Returns how many jobs wait for a worker.
        #[query]
        fn waiting(&self) -> u64 {
            self.waiting.len() as u64
        }
    }

    impl Jobs {
        /// Returns whether each job is either waiting or taken, and not both.
        #[cfg(test)]
        pub(crate) fn is_consistent(&self) -> bool {
            self.waiting.iter().all(|job| !self.taken.contains_key(&job.id))
        }
    }
}

#[simulate(faults(crash, partition))]
fn each_job_is_in_one_place(sim: Sim<Jobs>) {
    sim.invariant(|jobs| jobs.is_consistent());
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus_actors::MemoryCluster;

    use super::{
        state::{Job, JobsClient, jobs},
        *,
    };

    async fn work(jobs: &JobsClient) -> consensus_actors::Result<bool> {
        let worker = "ada".to_owned();
        let Some(job) = jobs.take(worker.clone(), Duration::from_secs(30)).await? else {
            return Ok(false);
        };
        // .. do what the payload says ..
        let finished = jobs.finish(job.id, worker).await?;
        Ok(finished.is_ok())
    }

    async fn add(jobs: &JobsClient, upload: &str) -> consensus_actors::Result<u64> {
        loop {
            let added = jobs.enqueue(format!("resize {upload}")).key(upload).await;
            match added {
                Err(error) if error.outcome() != Outcome::Applied => {
                    // Not applied, or unknown: it is safe to repeat the call with the same key.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                added => return added,
            }
        }
    }

    async fn read(jobs: &JobsClient) -> consensus_actors::Result<[u64; 3]> {
        let (_, token) = jobs.enqueue("sharpen".to_owned()).token().await?;
        let now = jobs.waiting().await?;
        let lately = jobs.waiting().stale("1s").await?;
        let after = jobs.waiting().after(token).await?;
        Ok([now, lately, after])
    }

    // Goal: the code in `docs/testing.md` works.
    #[tokio::test]
    async fn jobs_are_done_once() -> consensus_actors::Result {
        let cluster = MemoryCluster::start(3)?;
        let clients = cluster.host::<Jobs>("jobs").await?;
        let first = add(&clients[0], "17.png").await?;
        assert_eq!(add(&clients[1], "17.png").await?, first, "the key stands for one job");
        assert!(work(&clients[2]).await?);
        assert!(!work(&clients[0]).await?, "none is left");
        assert!(clients[0].finish(first, "bob".to_owned()).await?.is_err(), "it is done");
        let [now, lately, after] = read(&clients[1]).await?;
        assert_eq!((now, after), (1, 1));
        assert!(lately <= now);

        let address = clients[0].client().addr();
        let taken = address.send(jobs::Take { worker: "eve".into(), at_most: Duration::ZERO });
        let job = taken.await.expect("the replica runs")?;
        assert_eq!(job, Some(Job { id: 2, payload: "sharpen".to_owned() }));
        Ok(())
    }
}
