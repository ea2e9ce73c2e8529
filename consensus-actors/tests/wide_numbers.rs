//! Numbers keep their values: in JSON beyond 64 bits, and when a command overflows.

use std::net::Ipv4Addr;

use consensus_actors::{Code, prelude::*};

use crate::nodes::{start_alone, start_with_http};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Vault {
    wei: u128,
}

#[replicated]
impl Vault {
    #[command(tx)]
    fn mint(&mut self, wei: u128) -> u128 {
        self.wei += wei;
        self.wei
    }

    #[query]
    fn wei(&self) -> u128 {
        self.wei
    }

    #[query]
    fn host(&self) -> Ipv4Addr {
        Ipv4Addr::LOCALHOST
    }
}

// Goal: each route that carries a reply shows all digits of a `u128`, and an address as text.
#[tokio::test(flavor = "multi_thread")]
async fn replies_in_json_keep_their_digits() {
    const WEI: &str = "25000000000000000001";
    let data = tempfile::tempdir().unwrap();
    let node = start_with_http(data.path());
    node.family::<Vault>("vaults").await.unwrap().at("ada").wei().await.unwrap();
    let url = |path: &str| format!("http://{}/v1/{path}", node.http().unwrap());
    let get = |path| ureq::get(url(path)).call().unwrap().body_mut().read_to_string().unwrap();
    let post = |path: &str, key: &str, body: &str| {
        let request = ureq::post(url(path)).header("Idempotency-Key", key);
        request.send(body).unwrap().body_mut().read_to_string().unwrap()
    };

    let arguments = format!(r#"{{"wei":{WEI}}}"#);
    let call = format!(r#"{{"group":"vaults","key":"bob","call":"mint","arguments":{arguments}}}"#);
    let mint = || post("groups/vaults/keys/ada/commands/mint", "command", &arguments);
    let transact = || post("transactions", "transaction", &format!(r#"{{"calls":[{call}]}}"#));
    // The repeats get the replies that are kept for the keys.
    let written = [mint(), mint(), transact(), transact()];
    let read = [get("groups/vaults/keys/ada/queries/wei"), get("groups/vaults/scan/wei")];
    for answer in written.iter().chain(&read) {
        assert!(answer.contains(WEI), "{answer}");
    }
    assert_eq!(get("groups/vaults/keys/ada/queries/host").trim(), r#"{"reply":"127.0.0.1"}"#);
}

// Goal: a command whose sum overflows fails, and stores no wrapped number.
#[tokio::test(flavor = "multi_thread")]
async fn an_overflow_fails_the_command() {
    let data = tempfile::tempdir().unwrap();
    let node = start_alone(data.path());
    let vault = node.family::<Vault>("vaults").await.unwrap().at("ada");
    vault.mint(u128::MAX).await.unwrap();
    assert_eq!(vault.mint(1).await.unwrap_err().code(), Code::Panicked);
    assert_eq!(vault.wei().await.unwrap(), u128::MAX);
}
