use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(retain(events = 5), outbox(messages = 0, bytes = "much"))]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64, cx: &mut Cx<Self>) {
        self.value += by;
        cx.emit(by);
    }
}

fn main() {}
