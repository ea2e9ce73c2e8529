use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Stock {
    guard: consensus_actors::saga::Guard,
}

#[replicated]
impl Stock {
    #[command(tx)]
    fn take(&mut self, of: consensus_actors::saga::Request) -> consensus_actors::saga::Guarded<()> {
        self.guard.act(of, || Err("none left"))
    }
}

fn main() {}
