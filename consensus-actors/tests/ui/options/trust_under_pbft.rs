use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = pbft)]
struct Names {
    #[replica(trust = "it is never iterated")]
    names: std::collections::HashSet<String>,
}

#[replicated]
impl Names {
    #[command]
    fn insert(&mut self, name: String) -> bool {
        self.names.insert(name)
    }
}

fn main() {}
