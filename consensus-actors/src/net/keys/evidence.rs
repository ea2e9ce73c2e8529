//! The file with two contradicting messages of a faulty replica.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus_core::{
    GroupId,
    codec::{Decode, Encode},
    pbft::{Evidence, Keyring, Verifier},
};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Error, Result},
    storage::{durable_file::replace_json, operator_files::read_text},
    surroundings::DiskPath,
};

/// Evidence as `status` shows it and a file has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvidenceFile {
    pub(crate) cluster: String,
    pub(crate) group: String,
    epoch: u64,
    replica: u64,
    pub(crate) summary: String,
    /// The two messages, for people.
    pub(crate) messages: [String; 2],
    /// The two messages with their signatures, in hexadecimal.
    proof: String,
}

impl EvidenceFile {
    pub(crate) fn new(cluster: &str, group: &str, epoch: u64, evidence: &Evidence) -> Self {
        Self {
            cluster: cluster.to_owned(),
            group: group.to_owned(),
            epoch,
            replica: evidence.replica().number(),
            summary: evidence.to_string(),
            messages: evidence.messages(),
            proof: hex::encode(evidence.encoded()),
        }
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text =
            read_text(path, "nodes write evidence into `evidence` in their data directories")?;
        serde_json::from_str(&text).map_err(|error| {
            Error::of_file(path, format!("{error}; this is not a file of evidence"))
        })
    }

    /// Writes the file into a node's data directory.
    pub(crate) fn write(&self, data: &DiskPath) -> io::Result<PathBuf> {
        let directory = data.join("evidence");
        let name = format!("{}-node-{}.json", self.group, self.replica);
        directory.create_directory()?;
        replace_json(&directory, &name, self)?;
        Ok(directory.path().join(name))
    }

    /// Checks the signatures, and that all other fields say what the signed messages say.
    pub(crate) fn verify(&self, keyrings: &[Arc<Keyring>]) -> Result<(), String> {
        let Some(keyring) = keyrings.iter().find(|keyring| keyring.epoch() == self.epoch) else {
            let latest = keyrings.last().map_or(0, |keyring| keyring.epoch());
            return Err(format!(
                "it is of epoch {}, and the keys are of epoch {latest}",
                self.epoch
            ));
        };
        let evidence =
            hex::decode(&self.proof).ok().and_then(|bytes| Evidence::decode_all(bytes.into()).ok());
        let evidence = evidence.ok_or("the proof is damaged")?;
        if !evidence.is_valid(&Verifier::new(
            Arc::clone(keyring),
            &self.cluster,
            GroupId::named(&self.group),
        )) {
            return Err(
                "these are not two contradicting messages signed by one of these keys".to_owned()
            );
        }
        if *self == Self::new(&self.cluster, &self.group, self.epoch, &evidence) {
            Ok(())
        } else {
            Err(format!("its description was changed; the proof says: {evidence}"))
        }
    }
}
