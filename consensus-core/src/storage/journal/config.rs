//! The configuration of a journal, and its limits.

use super::{batch, segment};

/// The minimum length of a segment. A shorter one would consist mostly of headers.
const SEGMENT_BYTES_MIN: usize = 4 << 10;
/// The maximum length of a segment. Recovery holds whole segments in memory, and lengths within a
/// segment are stored in four bytes.
pub(super) const SEGMENT_BYTES_MAX: usize = 1 << 30;

/// The configuration of a journal. It is always valid: [`Builder::build`] checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    segment_bytes: usize,
}

impl Config {
    /// Starts the configuration of a journal.
    pub fn builder() -> Builder {
        Builder { config: Self::default() }
    }

    /// Returns the length of new segments.
    pub fn segment_bytes(&self) -> usize {
        self.segment_bytes
    }

    /// Returns the maximum length of a payload. With its headers, such a payload fills a whole
    /// segment.
    pub fn payload_bytes_max(&self) -> usize {
        self.batch_bytes_max() - batch::OVERHEAD_BYTES - batch::RECORD_BYTES
    }

    /// Returns the maximum length of a batch, which fills a whole segment.
    pub(super) fn batch_bytes_max(&self) -> usize {
        self.segment_bytes - segment::HEADER_BYTES
    }
}

impl Default for Config {
    fn default() -> Self {
        // With this length, new segments are rare, and recovery does not read many released
        // records.
        Self { segment_bytes: 16 << 20 }
    }
}

/// Builds a [`Config`].
#[derive(Clone, Debug)]
pub struct Builder {
    config: Config,
}

impl Builder {
    /// Sets the length of new segments. Default 16 MiB.
    ///
    /// It limits the length of a record. Disk space is freed in units of this length.
    #[must_use]
    pub fn segment_bytes(mut self, bytes: usize) -> Self {
        self.config.segment_bytes = bytes;
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`ConfigError`] with the rule that the values break.
    pub fn build(self) -> Result<Config, ConfigError> {
        let bytes = self.config.segment_bytes;
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes) {
            return Err(ConfigError::SegmentLength { bytes });
        }
        if !bytes.is_multiple_of(segment::SECTOR_BYTES) {
            return Err(ConfigError::BrokenSector { bytes });
        }
        Ok(self.config)
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The length of a segment is not a multiple of the sector size.
    #[error("a segment of {bytes} bytes ends within a sector; set a multiple of 512")]
    BrokenSector {
        /// The configured length.
        bytes: usize,
    },
    /// The segment is too short or too long.
    #[error("a segment of {bytes} bytes is out of range; set 4 KiB to 1 GiB, 16 MiB is usual")]
    SegmentLength {
        /// The configured length.
        bytes: usize,
    },
}
