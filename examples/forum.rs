//! Posts and their replies, in a family that stays writable on both sides of a cut link.
//!
//! ```console
//! $ cargo run --release -p examples --example forum -- dev     # three nodes on this machine
//! ```
//!
//! Each post has its own key, so a reader can get a reply before the post that it answers. A
//! session prevents that. `docs/eventual.md#sessions` has the commands that show both cases.

use consensus_actors::{eventual::*, prelude::*};

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.family::<Post>("posts").await?;
    node.run().await
}

/// A post or a reply.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Post {
    text: LastWrite<String>,
}

#[replicated]
impl Post {
    /// Publishes or edits the post.
    #[command]
    fn write(&mut self, text: String, cx: &mut Cx) {
        self.text.set(cx, text);
    }

    /// Returns the text, unless the called node has no such post.
    #[query]
    fn text(&self) -> Option<String> {
        self.text.get().cloned()
    }
}
