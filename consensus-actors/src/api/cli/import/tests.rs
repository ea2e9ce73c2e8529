//! How files are read. `ops/tests/test_import.py` has the importer with real processes.

use serde_json::{Value, json};
use twox_hash::XxHash3_64;

use super::{
    cells::Signature,
    input::{FileFormat, Input},
    text::LINE_BYTES_MAX,
};

/// Returns each line as its key and arguments, or as its number and why it is refused.
fn read(file: impl AsRef<[u8]>) -> Result<Vec<Value>, String> {
    let optional = |kind: &str| json!({ "anyOf": [{ "type": kind }, { "type": "null" }] });
    let properties = json!({
        "cents": { "$ref": "#/Cents" },
        "first_name": optional("string"),
        "share": optional("number"),
        "is_open": { "type": "boolean" },
    });
    let schema = json!({ "properties": properties, "required": ["cents"] });
    let signature = Signature::of_schema(true, &schema, &json!({ "Cents": { "type": "integer" } }));
    let format =
        FileFormat { key_field: "key".into(), ignore: Vec::new(), null: None, encoding: None };
    let saved = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&saved, file).unwrap();
    let mut input =
        Input::open(saved.path(), &format, &signature).map_err(|error| error.to_string())?;
    let mut lines = Vec::new();
    while let Some(line) = input.next_line().map_err(|error| error.to_string())? {
        lines.push(match line.call {
            Ok(call) => json!([call.key, serde_json::from_str::<Value>(&call.arguments).unwrap()]),
            Err(reason) => json!(format!("{}: {reason}", line.number)),
        });
    }
    Ok(lines)
}

// Goal: a file as people save it gives the same calls as a clean one.
#[test]
fn saved_files_equal_the_clean_one() {
    let expected = vec![
        json!(["007", { "cents": 1200, "first_name": "Zoë" }]),
        json!(["b", { "cents": -5, "first_name": null }]),
    ];
    let clean = "key,cents,first_name\n007,1200,Zoë\nb,-5,\n";
    for file in [
        clean,
        "\u{feff}KEY;Cents;First Name\r\n007;1200,00;Zoë\r\n;;\r\n\r\nb;-5;",
        "\"Accounts\" in March,,\n\ncents\tfirstName\tkey\t\r+1200\t\"Zoë\"\t007\t\r-5.0\t\tb\r",
        "key, cents, first_name\n007, 1200, Zoë\nkey, cents, first_name\nb, -5, \n",
        "\u{feff}{\"key\":\"007\",\"cents\":1200,\"first_name\":\"Zoë\"}\r\n\r\n\
         {\"key\":\"b\",\"cents\":-5,\"first_name\":null}",
    ] {
        assert_eq!(read(file), Ok(expected.clone()), "{file}");
    }
    let utf16 =
        Vec::from_iter(format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(read(utf16), Ok(expected));
}

// Goal: a doubtful value refuses its line, and names the place.
#[test]
fn doubtful_values_are_refused() {
    for (file, expected) in [
        ("key,cents\n\na,\"1,234\"", "3: column 2 (cents): \"1,234\" is ambiguous"),
        ("key,cents\na,1.000", "2: column 2 (cents)"),
        ("key,cents\na,1.2E+17", "2: column 2 (cents)"),
        ("key;cents;share\na;1;1.234", "2: column 3 (share)"),
        ("key,cents,is_open\na,1,ja", "2: column 3 (is_open)"),
        ("key,cents\na,", "2: column 2 (cents): the value is missing"),
        ("key,cents\n,7", "2: column 1 (key): the key is missing"),
        ("key,cents\nTotal,7", "2: column 1 (key): the row looks like a sum"),
        ("key,cents\na,1,234", "2: the row has 3 cells"),
        ("key,cents,first_name\na,1,234,", "2: the row has 4 cells"),
        ("key,cents,first_name\na,1", "2: the row has 2 cells"),
        ("key,cents,\na,1,234", "2: column 3 has no title"),
        (r#"{"key":"a","cents":1,"cents":2}"#, "1: each line must be one JSON object"),
        (r#"{"key":"a","cen"#, "1: each line must be one JSON object"),
        (r#"{"key":1.5}"#, "1: `key` is no text or integer"),
    ] {
        let lines = read(file).unwrap();
        assert!(lines[0].as_str().is_some_and(|reason| reason.starts_with(expected)), "{lines:?}");
    }
}

// Goal: a fault that makes other lines doubtful refuses the whole file.
#[test]
fn doubtful_files_are_refused() {
    let long = format!("key,cents\n{}", "1".repeat(LINE_BYTES_MAX));
    for (file, expected) in [
        (&b"key,cents,first_name\na,1,\"x\nb,2,y\n"[..], "line 2: a quote is not closed"),
        (b"key,cents,first_name\na,1,\"x\nb,2,\"y\"\n", "line 2: a quote is not closed"),
        (b"key,cents,first_name\na,1,Zo\xeb\n", "line 2: it is not text in UTF-8"),
        (b"key,cents,frist_name\n", "no argument \"frist_name\""),
        (b"a,1\nkey,cents\nz,2\n", "line 1: it looks like data"),
        (b"key,cents,share\na,1,2\nKey,Share,Cents\n", "line 3: it is a header with other"),
        (b"key,cents,Cents\n", "two columns"),
        (b"id,cents\na,1\n", "with the columns key, cents"),
        (long.as_bytes(), "line 2: it has over 3 MiB"),
    ] {
        let error = read(file).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

// Goal: any text survives quoting, and no damage causes a panic. Method: seeded tables.
#[test]
fn random_tables_are_read_back() {
    for seed in 0..300 {
        let mut draws = (0_u64..).map(|at| XxHash3_64::oneshot_with_seed(seed, &at.to_le_bytes()));
        let mut draw = || draws.next().unwrap() as usize;
        let delimiter = [",", ";", "\t", "|"][draw() % 4];
        let end = ["\n", "\r\n", "\r"][draw() % 3];
        let mut file = ["key", "first_name", "cents"].join(delimiter);
        let mut expected = Vec::new();
        for row in 0..5 {
            let pieces = ["\"", ",", ";", "\n", "\r", "\r\n", " ", "é", "null", "\\", "{"];
            let name = String::from_iter((0..=draw() % 300).map(|_| pieces[draw() % pieces.len()]));
            let cents = draw();
            let quoted = name.replace('"', "\"\"");
            file += &format!("{end}{row}{delimiter}\"{quoted}\"{delimiter}{cents}");
            expected.push(json!([row.to_string(), { "first_name": name, "cents": cents }]));
        }
        assert_eq!(read(&file), Ok(expected), "seed {seed}");
        let mut damaged = file.into_bytes();
        damaged.remove(draw() % damaged.len());
        read(damaged).ok();
    }
}
