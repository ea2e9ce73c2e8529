//! Tests that a node is refused if its disk is an old copy, or if another process of it is running.

use consensus_core::{
    GroupId, Token,
    identity::{Greeting, Impostor, Process, Record},
    journal::{Config, Disk, Journal, JournalError, JournalId, MemoryDisk},
};

fn greeting(process: u64, began: u64) -> Greeting {
    Greeting { process: Process(process), began }
}

/// Returns the record of a node whose second process has reported 50 durable batches.
fn remembered() -> Record {
    let mut record = Record::default();
    assert_eq!(record.greet(greeting(1, 0), false), Ok(()));
    record.hear(30);
    assert_eq!(record.greet(greeting(2, 31), false), Ok(()), "it was restarted");
    record.hear(50);
    record.hear(49);
    assert_eq!((record.process(), record.batches()), (Some(Process(2)), 50));
    record
}

// Goal: a node is refused if its disk had fewer batches at its start than the node had reported
// before. It is also refused if it has written as many batches again since, or if only a stored
// record is known. A node that was restarted with its disk is accepted, and the known process may
// connect again at any time.
#[test]
fn old_disk_is_refused() {
    let record = remembered();
    assert_eq!(record.clone().greet(greeting(2, 31), false), Ok(()));
    assert_eq!(record.clone().greet(greeting(3, 50), false), Ok(()));
    let refused = Err(Impostor::OldDisk { had: 50, has: 49 });
    assert_eq!(record.clone().greet(greeting(3, 49), false), refused);
    let mut kept = Record::kept(None, 50);
    assert_eq!(kept.greet(greeting(3, 49), false), refused);
    assert_eq!(kept.process(), None, "a refused node is not remembered");
}

// Goal: a second process of a node is refused while the first one is live, and accepted after that.
#[test]
fn second_process_is_refused_while_the_first_is_live() {
    let mut record = remembered();
    assert_eq!(record.greet(greeting(3, 60), true), Err(Impostor::Copy));
    assert_eq!(record.greet(greeting(2, 31), true), Ok(()), "the first has several connections");
    assert_eq!(record.greet(greeting(3, 60), false), Ok(()));
    assert_eq!(record.greet(greeting(2, 31), true), Err(Impostor::Copy));
}

// Goal: a journal whose newest segment is empty is refused. A segment gets its length before the
// first batch is written to it.
#[test]
fn newest_segment_has_its_length() {
    let config = Config::builder().build().expect("the defaults fit");
    let open = |disk| Journal::open(disk, JournalId(7), config.clone());
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    journal.append(GroupId(1), Token(1), b"a vote").expect("the disk is sound");
    journal.commit().expect("the disk is sound");
    let mut disk = journal.into_disk();
    let file = disk.list().expect("the disk is sound").remove(0);
    disk.replace(&file, Vec::new());
    assert_eq!(open(disk).map(|_| ()), Err(JournalError::Shortened { file }));
}
