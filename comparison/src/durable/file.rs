//! The log file of a replica. A separate thread appends the records. It writes all waiting records
//! at once, syncs once, and then calls their callbacks.
//!
//! A record is the length of its content, the CRC-32 of the content, and the content. Both numbers
//! are little-endian and have four bytes. The file is filled with zeros beyond the last record, so
//! that a sync only has to write data and no metadata. The file is never read back, because no
//! replica restarts during a run. Writes bypass the page cache, with the code of our journal.

use std::{
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
};

use crate::{Result, sequential::SequentialWriter};

/// The number of bytes filled with zeros at the start. It is what the fastest peer writes in five
/// seconds.
const PREALLOCATED: u64 = 256 << 20;

/// The number of bytes filled with zeros when the space is used up.
const PREALLOCATION_STEP: usize = 16 << 20;

/// The number of bytes before a record's content.
const HEADER: usize = 8;

/// The callback of a record. It is called when the record is durable, or has failed to be.
type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A handle for appending to a log file. Clones append to the same file.
#[derive(Clone, Debug)]
pub struct LogFile(Sender<(Vec<u8>, Callback)>);

/// The thread that writes.
struct Writer {
    file: File,
    path: PathBuf,
    records: SequentialWriter,
    allocated: u64,
}

impl LogFile {
    /// Creates a file and its writer thread. The thread ends when the last clone of the handle is
    /// dropped.
    ///
    /// # Errors
    /// If the file exists already, or cannot be created.
    pub fn create(path: &Path) -> Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).open(path)?;
        file.set_len(PREALLOCATED)?;
        let records = SequentialWriter::open(&file, path, 0);
        let mut writer = Writer { file, path: path.to_owned(), records, allocated: 0 };
        while writer.allocated < PREALLOCATED {
            writer.preallocate()?;
        }
        writer.file.sync_all()?;
        let (sender, receiver) = channel();
        thread::Builder::new().name("log".to_owned()).spawn(move || writer.run(&receiver))?;
        Ok(Self(sender))
    }

    /// Appends a record. `callback` is called on the writer thread once the record is durable.
    ///
    /// # Panics
    /// If the writer thread has ended. It only ends after the last handle.
    pub fn append(&self, record: Vec<u8>, callback: impl FnOnce(io::Result<()>) + Send + 'static) {
        self.0.send((record, Box::new(callback))).expect("the writer thread is running");
    }
}

impl Writer {
    fn run(mut self, waiting: &Receiver<(Vec<u8>, Callback)>) {
        let mut bytes = Vec::new();
        let mut callbacks = Vec::new();
        while let Ok(first) = waiting.recv() {
            for (record, callback) in std::iter::once(first).chain(waiting.try_iter()) {
                push(&record, &mut bytes);
                callbacks.push(callback);
            }
            let written = self.write(&bytes);
            bytes.clear();
            for callback in callbacks.drain(..) {
                callback(written.as_ref().map_err(|error| error.kind().into()).copied());
            }
        }
    }

    /// Appends bytes; they are durable when this returns.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        while self.records.end() + bytes.len() as u64 > self.allocated {
            self.preallocate()?;
        }
        self.records.write(&self.file, bytes)?;
        self.file.sync_data()
    }

    fn preallocate(&mut self) -> io::Result<()> {
        self.file.set_len(PREALLOCATED.max(self.allocated + PREALLOCATION_STEP as u64))?;
        let mut zeros = SequentialWriter::open(&self.file, &self.path, self.allocated);
        zeros.write(&self.file, &vec![0; PREALLOCATION_STEP])?;
        self.allocated = zeros.end();
        Ok(())
    }
}

/// Adds an encoded record to the bytes to be written.
fn push(record: &[u8], bytes: &mut Vec<u8>) {
    let length = u32::try_from(record.len()).expect("a record is less than 4 GiB");
    bytes.reserve(HEADER + record.len());
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(record).to_le_bytes());
    bytes.extend_from_slice(record);
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Goal: a record is complete and in order in the file when its callback is called. Method:
    /// append from two threads, wait for all callbacks, and read the file.
    #[test]
    fn records_are_in_the_file_before_their_callbacks() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let file = LogFile::create(&path).unwrap();
        let (sender, results) = channel();
        let writers = [1u8, 2].map(|number| {
            let (file, sender) = (file.clone(), sender.clone());
            thread::spawn(move || {
                for length in 1..=100 {
                    let sender = sender.clone();
                    file.append(vec![number; length], move |done| sender.send(done).unwrap());
                }
            })
        });
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        results.iter().take(200).for_each(|done| done.unwrap());

        let bytes = fs::read(&path).unwrap();
        let mut rest = &bytes[..];
        let mut next = [1, 1];
        while rest[..4] != [0; 4] {
            let number = |at: usize| u32::from_le_bytes(rest[at..at + 4].try_into().unwrap());
            let record = &rest[HEADER..HEADER + number(0) as usize];
            assert_eq!(crc32fast::hash(record), number(4));
            let writer = record[0] as usize - 1;
            assert_eq!(record, vec![record[0]; next[writer]]);
            next[writer] += 1;
            rest = &rest[HEADER + record.len()..];
        }
        assert_eq!(next, [101, 101]);
        assert_eq!(bytes.len() as u64, PREALLOCATED);
    }
}
