//! The snippets of `docs/eventual.md#sessions`.

use consensus_actors::{Family, eventual::*, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Post {
    text: LastWrite<String>,
}

#[replicated]
impl Post {
    #[command]
    fn write(&mut self, text: String, cx: &mut Cx) {
        self.text.set(cx, text);
    }

    #[query]
    fn text(&self) -> Option<String> {
        self.text.get().cloned()
    }
}

async fn answer(posts: Family<Post>) -> consensus_actors::Result {
    let session = posts.session();
    if session.at("question").text().await?.is_some() {
        // Any session that sees this answer also sees the question.
        session.at("answer").write("Yes.").await?;
    }
    Ok(())
}
