//! A file whose changes stay in memory.
//!
//! redb writes a few pages whenever it opens a file. With this, it can open one on a full disk, and
//! one that `recover` must leave unchanged.

use std::{
    io,
    sync::{Arc, Mutex},
};

use crate::{
    base::sync::lock,
    surroundings::disk::{File, Lock},
};

pub(super) struct UnwrittenFile {
    file: Arc<dyn File>,
    real_length: u64,
    length: Mutex<u64>,
    /// The offset and the bytes of each write, oldest first.
    writes: Mutex<Vec<(u64, Vec<u8>)>>,
}

impl UnwrittenFile {
    pub(super) fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let real_length = file.length()?;
        Ok(Self { file, real_length, length: Mutex::new(real_length), writes: Mutex::default() })
    }
}

impl File for UnwrittenFile {
    fn length(&self) -> io::Result<u64> {
        Ok(*lock(&self.length))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        *lock(&self.length) = length;
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let end = offset + buffer.len() as u64;
        let real_bytes = end.min(self.real_length).saturating_sub(offset);
        let (real, beyond_end) = buffer.split_at_mut(real_bytes as usize);
        if !real.is_empty() {
            self.file.read_at(offset, real)?;
        }
        beyond_end.fill(0);
        for (written_at, bytes) in &*lock(&self.writes) {
            let overlap = offset.max(*written_at)..end.min(written_at + bytes.len() as u64);
            if !overlap.is_empty() {
                let from = |origin: u64| {
                    (overlap.start - origin) as usize..(overlap.end - origin) as usize
                };
                buffer[from(offset)].copy_from_slice(&bytes[from(*written_at)]);
            }
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        lock(&self.writes).push((offset, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn try_lock(&self, kind: Lock) -> io::Result<bool> {
        self.file.try_lock(kind)
    }
}
