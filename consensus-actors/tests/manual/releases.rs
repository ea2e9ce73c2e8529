//! The snippets of `docs/releases.md`.

use consensus_actors::prelude::*;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(version = 2)]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64, cx: &mut Cx) -> i64 {
        self.value = match cx.version() {
            1 => self.value.wrapping_add(by),
            _ => self.value.saturating_add(by),
        };
        self.value
    }

    #[command(since = 2)]
    fn reset(&mut self) {
        self.value = 0;
    }
}

#[derive(Serialize, Deserialize)]
struct UserV1 {
    email: String,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(version = 2, upcast = UserV1::into_v2)]
struct User {
    emails: Vec<String>,
}

impl UserV1 {
    fn into_v2(self) -> User {
        let emails = if self.email.is_empty() { Vec::new() } else { vec![self.email] };
        User { emails }
    }
}

#[replicated]
impl User {
    #[command]
    fn add_email(&mut self, email: String) {
        self.emails.push(email);
    }
}
