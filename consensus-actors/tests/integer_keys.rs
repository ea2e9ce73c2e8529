//! Families whose keys are integers.

use consensus_actors::{Storage, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = i64)]
struct Invoice {
    paid: u64,
}

#[replicated]
impl Invoice {
    #[command]
    fn pay(&mut self) {
        self.paid += 1;
    }
}

// Goal: keys are listed by value, and a text that `.at(..)` could never reach becomes no key.
#[tokio::test(flavor = "multi_thread")]
async fn keys_are_numbers() {
    let data = tempfile::tempdir().unwrap();
    let builder = Node::builder().found_if_empty().data(data.path());
    let node = builder.http("127.0.0.1:0").start().unwrap();
    for (name, storage) in [("memory", Storage::Memory), ("disk", Storage::Disk)] {
        let invoices = node.family::<Invoice>(name).storage(storage).await.unwrap();
        for number in [100, 2, -3, 10, 9, -20] {
            invoices.at(number).pay().await.unwrap();
        }
        let http = node.http().unwrap();
        for key in ["007", "+7", "seven", "9223372036854775808"] {
            let url = format!("http://{http}/v1/groups/{name}/keys/{key}/commands/pay");
            let error = ureq::post(url).send("{}").unwrap_err();
            assert!(matches!(error, ureq::Error::StatusCode(400)), "{key}: {error}");
        }
        let all = invoices.scan().keys().await.unwrap();
        assert_eq!(all.items, ["-20", "-3", "2", "9", "10", "100"]);
        let range = invoices.scan().range("2".."10").descending().keys().await.unwrap();
        assert_eq!(range.items, ["9", "2"]);
    }
}
