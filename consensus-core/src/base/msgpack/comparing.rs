//! Checks that a value that was read back equals the one that was written.

use std::io::{self, BufRead, Read, Write};

use serde::Serialize;

use super::{EncodeError, Nils, error::Reason, write_state, write_unbuffered};

/// Compares a value with the encoding `written`, for which `nils` were recorded.
///
/// # Errors
/// [`EncodeError`] with the first field that differs.
pub(crate) fn compare(
    value: &impl Serialize,
    written: &mut impl BufRead,
    nils: &Nils,
) -> Result<(), EncodeError> {
    let expected = Nils::Expected { of: nils.places(), seen: 0, next: 0 };
    let mut same = ComparingWriter { written, differs: false };
    let compared = write_unbuffered(&mut same, value, expected);
    match compared {
        Err(error) if same.differs => Err(error.with_reason(Reason::Other)),
        Err(error) => Err(error),
        Ok(_) if same.is_at_end()? => Ok(()),
        Ok(_) => Err(EncodeError::new(Reason::Other)),
    }
}

/// Tells whether a value seems to differ from `written` only in its order, as the entries of a hash
/// table may. Then both encodings have the same number of each byte.
pub(crate) fn is_reordered(value: &impl Serialize, written: &mut dyn Read, nils: &Nils) -> bool {
    let mut former = ByteCounts::default();
    let mut present = ByteCounts::default();
    if io::copy(written, &mut former).is_err() {
        return false;
    }
    let encoded = write_state(&mut present, value, Nils::noted());
    let same_nils = |present: Nils| present.places().count() == nils.places().count();
    encoded.is_ok_and(same_nils) && former == present
}

/// A writer that compares its input with an earlier encoding, and fails at the first byte that
/// differs.
struct ComparingWriter<'a, R> {
    written: &'a mut R,
    differs: bool,
}

impl<R: BufRead> ComparingWriter<'_, R> {
    fn is_at_end(&mut self) -> Result<bool, EncodeError> {
        let rest = self.written.fill_buf();
        rest.map(<[u8]>::is_empty).map_err(|error| EncodeError::unreadable(&error))
    }
}

impl<R: BufRead> Write for ComparingWriter<'_, R> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let former = self.written.fill_buf()?;
        let count = bytes.len().min(former.len());
        // If the buffer ends first, the rest of `bytes` comes with the next call.
        let is_same = count > 0 && former.get(..count) == bytes.get(..count);
        if !is_same && !bytes.is_empty() {
            self.differs = true;
            return Err(io::Error::other("another value"));
        }
        self.written.consume(count);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of times that each byte occurs.
#[derive(PartialEq, Eq)]
struct ByteCounts(Vec<u64>);

impl Default for ByteCounts {
    fn default() -> Self {
        Self(vec![0; 256])
    }
}

impl Write for ByteCounts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for byte in bytes {
            if let Some(count) = self.0.get_mut(usize::from(*byte)) {
                *count += 1;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
