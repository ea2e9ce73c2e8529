//! Organization charts, whose calls never end if the bosses form a cycle.

use std::{collections::BTreeMap, hint::black_box};

use consensus_actors::{
    Result,
    effects::Sink,
    eventual::Counter,
    prelude::*,
    saga::{SagaCx, StepOutcome},
};

const AUDIT: Sink<String> = Sink::named("audit");

pub(crate) async fn host(node: &Node) -> Result {
    node.family::<Chart>("charts").groups(2).await?;
    if std::env::var_os("AUDITS").is_some() {
        node.family::<Desk>("desks").groups(1).await?;
        node.family::<Tally>("tallies").await?;
        node.sink(AUDIT, async |message| {
            audit(&message.value);
            eprintln!("audited {}", message.key);
            Ok(())
        })?;
    }
    Ok(())
}

/// Follows a cycle of bosses as the command with this name does. Any other name does no harm.
fn audit(command: &str) {
    let mut chart = Chart::default();
    chart.set_boss("ann".to_owned(), "ann".to_owned());
    match command {
        "approve" => drop(black_box(chart.superiors_of("ann"))),
        "escalate" => drop(black_box(chart.escalate("ann".to_owned()))),
        _ => {}
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Chart {
    bosses: BTreeMap<String, String>,
    approvals: u64,
}

impl Chart {
    /// Returns the superiors of an employee, from the top.
    fn superiors_of(&self, employee: &str) -> Vec<String> {
        let Some(boss) = self.bosses.get(employee) else { return Vec::new() };
        let mut superiors = self.superiors_of(boss);
        superiors.push(boss.clone());
        superiors
    }
}

#[replicated]
impl Chart {
    #[command]
    fn set_boss(&mut self, employee: String, boss: String) {
        self.bosses.insert(employee, boss);
    }

    /// Returns the number of all approvals so far. A cycle overflows the stack.
    #[command]
    fn approve(&mut self, employee: String) -> u64 {
        self.approvals += self.superiors_of(&employee).len() as u64;
        self.approvals
    }

    /// Returns the highest superior. A cycle keeps it busy for ever.
    #[command]
    fn escalate(&mut self, employee: String) -> String {
        let mut highest = &employee;
        while let Some(boss) = self.bosses.get(highest) {
            highest = boss;
        }
        highest.clone()
    }

    /// A cycle overflows the stack.
    #[query]
    fn superiors(&self, employee: String) -> Vec<String> {
        self.superiors_of(&employee)
    }
}

/// Audits in a sink.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
struct Desk {
    sent: u64,
    pile: Option<Box<Sheet>>,
}

#[allow(clippy::use_self, reason = "the derives repeat the type")]
#[derive(Clone, Serialize, Deserialize, Deterministic)]
struct Sheet {
    below: Option<Box<Sheet>>,
}

#[replicated]
impl Desk {
    #[command]
    fn send(&mut self, how: String, cx: &mut Cx<Self>) {
        self.sent += 1;
        cx.send(AUDIT, how);
    }

    /// It needs no recursion, but each later copy of the state does.
    #[command]
    fn pile_up(&mut self, sheets: u32) {
        for _ in 0..sheets {
            self.pile = Some(Box::new(Sheet { below: self.pile.take() }));
        }
    }
}

/// Audits in an eventual group.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Tally {
    audits: Counter,
}

#[replicated]
impl Tally {
    #[command]
    fn count(&mut self, how: String, cx: &mut Cx) {
        audit(&how);
        self.audits.add(cx, 1);
    }
}

/// Audits in the step of a saga.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Audit {
    pub(crate) how: String,
}

#[saga(version = 1)]
impl Audit {
    #[step(pivot, timeout = "1s", retry(backoff = "10ms..20ms"))]
    async fn check(&self, _cx: &SagaCx) -> StepOutcome<()> {
        audit(&self.how);
        StepOutcome::Done(())
    }
}
