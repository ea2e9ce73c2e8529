//! Callers in sessions, which move from node to node with their tokens.

use consensus_actors::{
    Family, Result,
    eventual::{Level, Session},
};

use super::{
    callers::write,
    model::{Effect, Key},
    program::{Handles, Page},
    service::Service,
};
use crate::{replicated::KeyedState, testing::virtual_time::random::Random};

/// Makes the calls of one session. Returns what to count.
pub(super) async fn call(
    service: &Service,
    handles: &Handles,
    random: &mut Random,
) -> Result<&'static str> {
    match &handles.pages {
        Some(pages) if random.chance(700) => {
            follow_causes(service, pages, random).await.map(|()| "eventual session")
        }
        Some(_) | None => read_own_writes(service, handles, random).await.map(|()| "session"),
    }
}

/// Continues a session on any node whose program has the family.
fn move_on<S: KeyedState>(
    session: Session<S>,
    service: &Service,
    random: &mut Random,
    family_of: impl Fn(Handles) -> Option<Family<S>>,
) -> Session<S> {
    match service.any_host(random).and_then(|host| family_of(host.handles)) {
        Some(family) => family.session_after(session.token()),
        None => session,
    }
}

/// Writes to two accounts, which may be in different regions, and reads them on other nodes.
async fn read_own_writes(service: &Service, handles: &Handles, random: &mut Random) -> Result {
    let accounts = |handles: Handles| handles.families.first().cloned();
    let mut session = handles.families[0].session();
    let mut written = Vec::new();
    for _ in 0..2 {
        let key = Key { family: 0, ..random.pick(&service.keys()) };
        let account = session.at(service.text_of(key));
        let (_, receipt) = write(service, key, Effect::None, |id| account.touch(id)).await?;
        written.push((key, receipt.position));
    }
    random.shuffle(&mut written);
    for (key, position) in written {
        session = move_on(session, service, random, accounts);
        let end = session.at(service.text_of(key)).end().await?;
        service.model.borrow_mut().on_read(key, position, end);
    }
    Ok(())
}

/// Visits the page `cause`, and then the page `effect`. So no other session may see more visits of
/// the effect than of the cause, although it reads only the node that it calls.
async fn follow_causes(service: &Service, pages: &Family<Page>, random: &mut Random) -> Result {
    let prefix = format!("{}/", service.generation);
    let [cause, effect] = ["cause", "effect"].map(|name| format!("{prefix}{name}"));
    let pages_of = |handles: Handles| handles.pages;

    let author = pages.session();
    // At a quorum, the cause is not lost with a disk.
    author.at(&cause).visit().write(Level::Quorum).await?;
    let author = move_on(author, service, random, pages_of);
    author.at(&effect).visit().await?;
    keep_token(service, &author);

    let reader = move_on(pages.session(), service, random, pages_of);
    if random.chance(300) {
        let listed = reader.scan().prefix(&prefix).query(|page| page.visits()).await?;
        let has_causes = visits_of(&cause, &listed) >= visits_of(&effect, &listed);
        assert!(has_causes, "a scan in a session lists {listed:?}");
    }
    let effects = reader.at(&effect).visits().await?;
    let reader = move_on(reader, service, random, pages_of);
    let causes = match random.between(0, 2) {
        0 => reader.at(&cause).visits().await?,
        1 => visits_of(&cause, &reader.scan().prefix(prefix).query(|page| page.visits()).await?),
        _ => {
            let lookup = reader.by_visits().key_prefix(prefix);
            visits_of(&cause, &lookup.query(|page| page.visits()).await?)
        }
    };
    assert!(causes >= effects, "a session sees {effects} effects, and then only {causes} causes");
    Ok(())
}

/// Keeps the token of a session until the end of the run, as a cookie would.
pub(super) fn keep_token(service: &Service, author: &Session<Page>) {
    let kept = &mut service.model.borrow_mut().authors_token;
    *kept = kept.merge(&author.token()).expect("both tokens are of the pages");
}

fn visits_of(page: &str, listed: &crate::replicated::scan::Page<(String, i64)>) -> i64 {
    listed.items.iter().find(|(key, _)| key == page).map_or(0, |(_, visits)| *visits)
}
