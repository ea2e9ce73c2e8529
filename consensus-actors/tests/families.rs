//! Scans in both directions, the deletion of a prefix, and unique values.

use consensus_actors::{
    Code, Family, MemoryCluster, Protocol, Result, Sharding, Storage,
    eventual::Counter,
    prelude::*,
    unique::{Claim, ClaimError},
};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String, delete)]
struct Folder {
    visits: Counter,
}

#[replicated]
impl Folder {
    #[command]
    fn visit(&mut self, cx: &mut Cx) {
        self.visits.add(cx, 1);
    }

    #[index]
    fn tenant(&self, key: &str) -> Option<String> {
        key.split_once('/').map(|(tenant, _)| tenant.to_owned())
    }
}

/// In order. They lie around the ends of prefixes.
const KEYS: [&str; 10] =
    ["", "a", "a\0", "a/1", "a/2", "a\u{10ffff}z", "b", "\u{d7ff}x", "\u{e000}", "\u{10ffff}"];

async fn list_down(folders: &Family<Folder>, prefix: &str, start: &str) -> Vec<String> {
    let mut listed = Vec::new();
    let mut cursor = None;
    loop {
        let scan = folders.scan().resume(cursor).prefix(prefix).range(start..);
        let page = scan.descending().limit(2).keys().await.unwrap();
        listed.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            return listed;
        }
    }
}

// Goal: each kind of family lists its keys downwards, indexes them, and deletes exactly a prefix.
#[tokio::test]
async fn prefixes_are_listed_downwards_and_deleted() {
    let data = tempfile::tempdir().unwrap();
    let node =
        Node::builder().found_if_empty().id(1).cluster("test").data(data.path()).start().unwrap();
    let with_log = |name| node.family::<Folder>(name).each(|group| group.protocol(Protocol::Raft));
    for hosting in [
        node.family::<Folder>("eventual"),
        with_log("memory"),
        with_log("disk").storage(Storage::Disk).sharding(Sharding::Range),
    ] {
        let folders = hosting.await.unwrap();
        for key in KEYS {
            folders.at(key).visit().await.unwrap();
        }
        for prefix in ["", "a", "a\u{10ffff}", "\u{d7ff}", "\u{10ffff}", "c"] {
            for start in ["", "a/2", "c"] {
                let expected =
                    KEYS.into_iter().rev().filter(|key| key.starts_with(prefix) && *key >= start);
                assert_eq!(list_down(&folders, prefix, start).await, Vec::from_iter(expected));
            }
        }
        let page = folders.by_tenant().equal("a").resume(None).keys().await.unwrap();
        assert_eq!(serde_json::to_string(&page).unwrap(), r#"{"items":["a/1","a/2"],"next":null}"#);

        assert_eq!(folders.delete_prefix("").await.unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(folders.delete_prefix("a/").await, Ok(2));
        assert_eq!(folders.by_tenant().count().await, Ok(0));
        assert_eq!(list_down(&folders, "", "").await.len(), KEYS.len() - 2);
    }
    node.stop();
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct User {
    email: String,
}

#[replicated]
impl User {
    #[command(tx)]
    fn set_email(&mut self, email: String) {
        self.email = email;
    }

    #[query]
    fn email(&self) -> String {
        self.email.clone()
    }
}

// Goal: a value has one owner, and a late change frees no value that was claimed again.
#[tokio::test]
async fn value_has_one_owner() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let node = &cluster.nodes()[0];
    let users = node.family::<User>("users").await?;
    let emails = node.family::<Claim>("emails").await?;
    let change = async |id: &str, old: &str, new: &str| -> Result {
        let update = users.at(id).set_email(new.into());
        let release = emails.at(old).release(id.into());
        let claim = emails.at(new).claim(id.into());
        users.transaction().call(update).call(release).call(claim).commit().await?;
        Ok(())
    };
    assert_eq!(emails.at("a").claim("ada".into()).await?, Ok(()));
    assert_eq!(emails.at("b").claim("bob".into()).await?, Ok(()));
    assert_eq!(change("bob", "b", "a").await.unwrap_err().refusal(), Some(ClaimError::Taken));
    change("ada", "a", "c").await?;
    change("bob", "b", "a").await?;
    assert_eq!(change("ada", "a", "d").await.unwrap_err().refusal(), Some(ClaimError::NotOwned));
    change("ada", "c", "c").await?;

    assert_eq!(users.at("ada").email().await?, "c");
    let owners = emails.scan().query(|claim| claim.owner()).await?.items;
    assert_eq!(owners, [("a".into(), Some("bob".into())), ("c".into(), Some("ada".into()))]);
    Ok(())
}
