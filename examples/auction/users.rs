//! The users of the house, who have no role in the cluster. Signing up gives a user a token, and
//! the extractor [`User`] checks it. Tokens do not expire, and a lost one cannot be replaced.

use std::pin::Pin;

use consensus_actors::{
    Family, Result,
    http::{FromRequest, HttpRequest, Payload, StatusCode, web},
    prelude::*,
};
use sha2::{Digest, Sha256};

const NAME_BYTES_MAX: usize = 32;

/// The name of the user who has sent a request. A handler that takes it runs only for users.
pub(crate) struct User(pub(crate) String);

impl FromRequest for User {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self>>>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let request = request.clone();
        Box::pin(async move {
            let users: &web::Data<Users> = request.app_data().expect("the routes have the users");
            let token = bearer_token(&request).ok_or_else(not_signed_in)?;
            users.authenticate(token).await
        })
    }
}

fn not_signed_in() -> Error {
    Error::application("sign up, or sign in with your token").with_status(StatusCode::UNAUTHORIZED)
}

fn bearer_token(request: &HttpRequest) -> Option<&str> {
    let header = request.headers().get("Authorization")?;
    header.to_str().ok()?.strip_prefix("Bearer ")
}

pub(crate) struct Users {
    node: Node,
    logins: Family<Login>,
}

impl Users {
    pub(crate) async fn host(node: &Node) -> Result<Self> {
        let logins = node.family("logins").groups(1).await?;
        Ok(Self { node: node.clone(), logins })
    }

    /// Creates a user, and returns their token.
    pub(crate) async fn sign_up(&self, name: &str) -> Result<String> {
        if !is_valid_name(name) {
            let message = format!("choose a name of 1 to {NAME_BYTES_MAX} letters from a to z");
            return Err(Error::application(message).with_status(StatusCode::BAD_REQUEST));
        }
        let token = format!("{name}.{:032x}", self.node.random()?);
        let was_free = self.logins.at(name).claim(digest(&token)).await?;
        if !was_free {
            let message = "this name is taken; choose another";
            return Err(Error::application(message).with_status(StatusCode::CONFLICT));
        }
        Ok(token)
    }

    async fn authenticate(&self, token: &str) -> Result<User> {
        let (name, _) = token.split_once('.').ok_or_else(not_signed_in)?;
        let is_valid = is_valid_name(name) && self.logins.at(name).accepts(digest(token)).await?;
        if is_valid { Ok(User(name.to_owned())) } else { Err(not_signed_in()) }
    }
}

fn is_valid_name(name: &str) -> bool {
    let has_only_letters = name.bytes().all(|byte| byte.is_ascii_lowercase());
    has_only_letters && (1..=NAME_BYTES_MAX).contains(&name.len())
}

/// Only the digest is stored, so a backup has no tokens. A fast hash is enough for a random token,
/// but would not be for a password.
fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Login {
    token_digest: Option<[u8; 32]>,
}

#[replicated(program_only)]
impl Login {
    /// Takes the name, and returns whether it was free.
    #[command]
    fn claim(&mut self, token_digest: [u8; 32]) -> bool {
        if self.token_digest.is_some() {
            return false;
        }
        self.token_digest = Some(token_digest);
        true
    }

    #[query]
    fn accepts(&self, token_digest: [u8; 32]) -> bool {
        self.token_digest == Some(token_digest)
    }
}
