//! A client of `mixed.rs` that connects once, for `test_update.py`. It is also compiled with the
//! previous release of the framework.
//!
//! Its arguments are the addresses of the nodes, and `CLIENT_KEY` may name its key for PBFT. It adds
//! each line of its input to three states, and then prints `done`, or the error after its code.

use std::io::{self, Write};

use consensus_actors::{eventual::AddWinsSet, prelude::*};

#[tokio::main(flavor = "current_thread")]
async fn main() -> consensus_actors::Result {
    let nodes: Vec<String> = std::env::args().skip(1).collect();
    let mut diary = DiaryClient::connect(nodes.clone(), "diary");
    let mut bank = AccountClient::connect(nodes.clone(), "bank");
    if let Ok(key) = std::env::var("CLIENT_KEY") {
        diary = diary.key_file(&key);
        bank = bank.key_file(&key);
    }
    let diary = diary.await?;
    let account = bank.family().await?.at("remote");
    let cart = CartClient::connect(nodes, "carts").family().await?.at("remote");
    for line in io::stdin().lines() {
        let name = line?;
        let calls = async {
            diary.write(name.clone()).key(&name).await?;
            account.book(name.clone()).key(&name).await?;
            cart.put(name.clone()).await
        };
        match calls.await {
            Ok(()) => writeln!(io::stdout(), "done")?,
            Err(error) => writeln!(io::stdout(), "{:?}: {error}", error.code())?,
        }
    }
    Ok(())
}

// A client needs only the names of the states, and the signatures of the commands that it calls.

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Diary {
    names: Vec<String>,
}

#[replicated]
impl Diary {
    #[command]
    fn write(&mut self, name: String) -> u64 {
        self.names.push(name);
        self.names.len() as u64
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Account {
    names: Vec<String>,
}

#[replicated]
impl Account {
    #[command(tx)]
    fn book(&mut self, name: String) -> u64 {
        self.names.push(name);
        self.names.len() as u64
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Cart {
    items: AddWinsSet<String>,
}

#[replicated]
impl Cart {
    #[command]
    fn put(&mut self, name: String, cx: &mut Cx) {
        self.items.insert(cx, name);
    }
}
