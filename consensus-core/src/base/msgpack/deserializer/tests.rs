use std::{collections::BTreeMap, fmt::Debug};

use bytes::Bytes;
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use crate::base::msgpack::{STATE_DEPTH_MAX, locate, read_stream, read_value};

#[derive(Debug, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename = "_ExtStruct")]
struct Extension((i8, Bytes));

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i64),
    Pair(bool, String),
}

/// Has each form of serde's data model.
#[derive(Debug, Serialize, Deserialize)]
enum Value {
    Plain,
    Unit(Unit, ()),
    Numbers(u8, i16, u32, u64, i64),
    Wide(u128, i128),
    Floats(f32, f64),
    Text(String, char),
    Bytes(Bytes),
    ByteList(Vec<u8>, [u8; 2]),
    Extension(Extension),
    Untagged(Untagged),
    Optional(Option<Box<Self>>),
    Fields {
        list: Vec<Self>,
        #[serde(default)]
        flag: bool,
    },
    Map(BTreeMap<(u8, String), Self>),
}

fn draw(random: &mut ChaCha8Rng, levels: u32) -> Value {
    let number = random.next_u64() >> (random.next_u32() % 64);
    let length = [0, 1, 2, 4, 8, 16, 31, 40, 300][random.next_u32() as usize % 9];
    let text = "é".repeat(length / 2);
    let bytes = Bytes::from(vec![number as u8; length]);
    let kind = random.next_u32() % if levels == 0 { 10 } else { 16 };
    let count = if length == 16 && levels == 1 { 16 } else { length % 3 };
    let mut parts = (0..count).map(|_| draw(random, levels - 1));
    match kind {
        0 => Value::Plain,
        1 => Value::Unit(Unit, ()),
        2 => Value::Numbers(number as u8, number as i16, number as u32, number, !number as i64),
        3 => Value::Wide(u128::from(number) << (length % 64), -i128::from(number)),
        4 => Value::Floats(number as f32, number as f64),
        5 => Value::Text(text, 'ß'),
        6 => Value::Bytes(bytes),
        7 => Value::ByteList(bytes.into(), [1, 200]),
        8 => Value::Extension(Extension((number as i8, bytes))),
        9 if length < 8 => Value::Untagged(Untagged::Number(number as i64)),
        9 => Value::Untagged(Untagged::Pair(true, text)),
        10 | 11 => Value::Optional(parts.next().map(Box::new)),
        12 | 13 => Value::Fields { list: parts.collect(), flag: length > 4 },
        _ => Value::Map((0..).map(|key| (key, text.clone())).zip(parts).collect()),
    }
}

/// Asserts that `rmp_serde` and this deserializer agree, for a slice and for a stream. Returns
/// whether they accept the bytes.
fn agree<T: DeserializeOwned + Debug>(bytes: &[u8]) -> bool {
    let show = |value: T| format!("{value:?}");
    let expected = rmp_serde::from_slice(bytes).ok().map(show);
    assert_eq!(read_value(bytes).ok().map(show), expected, "{bytes:x?}");
    let mut rest = bytes;
    let mut expected_rest = bytes;
    let streamed = rmp_serde::from_read(&mut expected_rest).ok().map(show);
    assert_eq!(read_stream(&mut rest).ok().map(show), streamed, "{bytes:x?}");
    assert!(streamed.is_none() || rest == expected_rest, "{bytes:x?}");
    expected.is_some()
}

// Goal: replicas of releases that use `rmp_serde` accept the same bytes, and get the same values.
// Method: both read random values, half of them with changed bytes.
#[test]
fn reads_what_rmp_serde_reads() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut damaged_and_read = 0;
    for round in 0..60_000 {
        let value = draw(&mut random, 3);
        let encode = if round % 4 < 2 { rmp_serde::to_vec_named } else { rmp_serde::to_vec };
        let mut bytes = encode(&value).unwrap();
        if round % 2 == 0 {
            assert!(agree::<Value>(&bytes) && agree::<IgnoredAny>(&bytes), "{value:?}");
            continue;
        }
        for _ in 0..=random.next_u32() % 2 {
            let at = random.next_u32() as usize % bytes.len();
            match random.next_u32() % 6 {
                0 => bytes.truncate(at + 1),
                1 | 2 => bytes[at] ^= 1 << (random.next_u32() % 8),
                _ => bytes[at] = 0xc0 + (random.next_u32() % 32) as u8,
            }
        }
        agree::<IgnoredAny>(&bytes);
        damaged_and_read += usize::from(agree::<Value>(&bytes));
    }
    assert!(damaged_and_read > 2_000, "{damaged_and_read}");
}

// Goal: data that was written as bytes can be read as a list, as after a change of a field's type.
#[test]
fn bytes_are_read_as_a_list() {
    let bytes = rmp_serde::to_vec(&(Bytes::from_static(&[1, 0xc0, 200]), 7)).unwrap();
    assert!(agree::<(Vec<u8>, u8)>(&bytes) && agree::<(Vec<u128>, u8)>(&bytes));
    assert!(agree::<([u8; 2], u8)>(&bytes) && !agree::<([u8; 4], u8)>(&bytes));
    assert!(!agree::<(Vec<Option<u8>>, u8)>(&bytes) && !agree::<(Vec<String>, u8)>(&bytes));
}

// Goal: the limit of levels is that of `rmp_serde`.
#[test]
fn the_deepest_state_is_read() {
    let nested = |levels: u16| [vec![0x91; levels.into()], vec![0]].concat();
    let read = move || {
        assert!(agree::<IgnoredAny>(&nested(STATE_DEPTH_MAX)));
        assert!(!agree::<IgnoredAny>(&nested(STATE_DEPTH_MAX + 1)));
    };
    let thread = std::thread::Builder::new().stack_size(crate::base::msgpack::STATE_STACK_BYTES);
    thread.spawn(read).unwrap().join().unwrap();
}

// Goal: an error names the value that does not fit.
#[test]
fn errors_have_a_path() {
    #[derive(Serialize)]
    enum Other {
        Fields { list: Vec<Self> },
        Text(u8, char),
        Optional(Option<Box<Self>>),
        Unknown,
    }
    let error_of = |value: Other| {
        let bytes = rmp_serde::to_vec_named(&value).unwrap();
        let error = read_value::<Value>(&bytes).unwrap_err();
        locate::<Value>(&mut &bytes[..], error).to_string()
    };
    let second = |value| Other::Fields { list: vec![Other::Optional(None), value] };
    let error = error_of(second(Other::Text(1, 'a')));
    assert_eq!(error, "invalid type: integer `1`, expected a string at `Fields.list[1].Text[0]`");
    assert!(error_of(second(Other::Unknown)).ends_with("`Map` at `Fields.list[1]`"));
    assert!(error_of(Other::Unknown).ends_with("`Map`"));
}
