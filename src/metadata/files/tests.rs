//! Files as spreadsheets, pandas and people write them.

use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::json;

use super::*;
use crate::Property;

const OPTIONS: Options = Options {
    table: None,
    month_first: None,
    decimal_comma: None,
    year: 2026,
};

fn with_cids(text: &str) -> String {
    text.replace("$A", "QmZ4tDuvesekSs4qM5ZBKpXiZGun7S2CYtEZRB3DYXkjGx")
        .replace("$B", "bafkqaaa")
}

/// The records and the notes.
fn read_with(bytes: &[u8], options: Options) -> Result<(Vec<Record>, String), String> {
    let mut import = Import::open(Cursor::new(bytes), options)?;
    let records = import
        .by_ref()
        .map(|parsed| Ok(parsed?.1))
        .collect::<Result<_, String>>()?;
    Ok((records, import.notes().join("\n")))
}

fn read(text: &str) -> (Vec<Record>, String) {
    read_with(with_cids(text).as_bytes(), OPTIONS).unwrap_or_else(|why| panic!("{text}: {why}"))
}

#[track_caller]
fn assert_first(file: &str, value: &str, note: &str) {
    let (records, notes) = read(file);
    assert_eq!(records[0].properties["x"].to_string(), value, "{file}");
    assert!(
        notes.contains(note) && notes.is_empty() == note.is_empty(),
        "{file}: {notes}"
    );
}

#[test]
fn every_form_of_a_file_gives_the_same_record() {
    let flat = r#"{"cid":"$A","name":"Zürich; a, b","tags":["a","b"],"Pages":12.0,"size":1500.0,"note":NaN}"#;
    let table = "CID;name;Tags;Pages;size\r\n$A;\"Zürich; a, b\";a | b;12;1.5E+03\r\n;;;;\r\n";
    let expected = json!({"name": "Zürich; a, b", "tags": ["a", "b"], "size": 1500, "properties": {"Pages": 12}});
    let expected: [Record; 1] = [serde_json::from_value(expected).unwrap()];

    for file in [
        table,
        &format!("sep=;\r\n{table}"),
        &format!("Stock of 12\" records, by name\n\n{table}"),
        "cid\tfilename\ttag\tPages\tsize_bytes\r$A\tZürich; a, b\ta|b\t12\t1.500\r",
        "cid, name, tags, Pages, size\n$A, \"Zürich; a, b\", a|b, 12, \"1,500\"",
        ",Unnamed: 0,cid,name,tags,properties,size\n0,0,$A,\"Zürich; a, b\",\"['a', 'b']\",{'Pages': 12},1500.0\n",
        ",cid,name,tags,Pages,size\n0,$A,\"Zürich; a, b\",['a' 'b'],12,1 500\n",
        flat,
        &format!("[\n{}\n]", flat.replace(",\"", ",\r\n  \"")),
        &format!("{{\"records\":[{flat}]}}"),
        r#"{"cid":{"0":"$A"},"name":{"0":"Zürich; a, b"},"tags":{"0":["a","b"]},"Pages":{"0":12},"size":{"0":"1500"}}"#,
    ] {
        let file = with_cids(file);
        let utf16 = std::iter::once(0xfeff)
            .chain(file.encode_utf16())
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [
            file.clone().into_bytes(),
            format!("\u{feff}{file}").into_bytes(),
            utf16,
        ] {
            assert_eq!(read_with(&bytes, OPTIONS).unwrap().0, expected, "{file}");
        }
    }

    let table = with_cids(table);
    let refusal = read_with(&encoding_rs::WINDOWS_1252.encode(&table).0, OPTIONS).unwrap_err();
    assert!(refusal.contains("save it as UTF-8"), "{refusal}");
}

#[test]
fn a_column_decides_how_its_dates_are_read_in_tables_and_in_json() {
    for (first, second, value, note) in [
        ("03.04.2026", "1.1.2026", "2026-04-03", ""),
        ("3/4/2026", "12/31/2026", "2026-03-04", ""),
        ("03/04/26", "31/12/26", "2026-04-03", "century"),
        ("25/03/55", "2026-01-01", "1955-03-25", "century"),
        ("3-Apr-46", "31-Dec-26", "2046-04-03", "century"),
        ("May 3, 2026", "May 4, 2026", "2026-05-03", ""),
        ("12/31/2026 1:05 PM", "1/1/2026", "2026-12-31T13:05:00", ""),
        (
            "2026-12-31 10:00:07",
            "2026-12-31T10:00:00Z",
            "2026-12-31T10:00:07",
            "",
        ),
        ("3/4/2026", "5/6/2026", "3/4/2026", "--dates"),
        ("1.2.10", "1.3.11", "1.2.10", ""),
        ("03.04.2026", "soon", "2026-04-03", "'soon' is not a date"),
    ] {
        assert_first(&format!("cid;x\n$A;{first}\n$B;{second}\n"), value, note);

        let line = |cid, x| json!({"cid": cid, "properties": {"x": x}});
        assert_first(
            &format!("{}\n{}\n", line("$A", first), line("$B", second)),
            value,
            note,
        );
    }
}

#[test]
fn a_column_decides_how_its_numbers_are_read() {
    for (first, second, value, note) in [
        ("1.234,50", "9,99", "1234.50", "read as"),
        ("1.234", "9,99", "1234", "read as"),
        ("1,234", "9.99", "1234", "read as"),
        ("1.234", "0.125", "1.234", ""),
        ("\u{2212}1\u{a0}234,5", "1", "-1234.5", "read as"),
        ("12,34,567", "1", "1234567", "read as"),
        ("1,5E+03", "1", "1.5E+03", "read as"),
        ("1,234", "5", "1,234", "--decimal point"),
        ("1.234", "5", "1.234", "--decimal comma"),
        ("9,99", "n/a", "9.99", "'n/a' is stored as text"),
        ("9,99 €", "5 €", "9,99 €", "stored as text"),
        ("192.168.100.200", "10.100.100.100", "192.168.100.200", ""),
        ("0041", "+4930", "0041", ""),
    ] {
        assert_first(&format!("cid;x\n$A;{first}\n$B;{second}\n"), value, note);
    }

    assert_first("cid,x\n$A,\"1,234\"", "1234", "--decimal comma");
    assert_first("cid,x\n$A,1.234", "1.234", "");
    assert_first("cid;x;y\n$A;1.234;0,5", "1234", "--decimal point");
    assert_first(
        r#"{"cid":"$A","x":123456789012345678901234567890}"#,
        "123456789012345678901234567890",
        "",
    );
}

#[test]
fn options_decide_what_a_file_leaves_open() {
    let file = with_cids("cid;day;price\n$A;3/4/2026;1.234");
    for (second, day, price) in [(false, "2026-04-03", "1.234"), (true, "2026-03-04", "1234")] {
        let options = Options {
            month_first: Some(second),
            decimal_comma: Some(second),
            ..OPTIONS
        };
        let records = read_with(file.as_bytes(), options).unwrap().0;
        assert_eq!(
            Vec::from_iter(records[0].properties.values().map(Property::to_string)),
            [day, price]
        );
    }
}

#[test]
fn a_second_name_for_a_part_loses_no_value() {
    let (records, _) =
        read(",cid,filename,name,author,creator,tag,tags,title\nfirst,$A,a,b,c,d,e,f,'90");

    let properties = json!({"index": "first", "filename": "a", "author": "c"});
    let expected = json!({"name": "b", "creator": "d", "tags": ["e", "f"], "title": "'90", "properties": properties});
    assert_eq!(records, [serde_json::from_value(expected).unwrap()]);
}

#[test]
fn errors_name_the_line() {
    for (file, why) in [
        ("name\na\n", "no column 'cid'"),
        (
            "Title\r\n\r\ncid,size\r\n\r\n$A,big\r\n",
            "line 5: the size 'big'",
        ),
        ("cid,size\r$A,1\r$B,1.5\r", "line 3: the size"),
        ("cid,name\n,b\n", "line 2: the row has no CID"),
        ("cid,,name\n$A,a,b\n", "column 2, which has no name"),
        ("cid,\"name\n$A,b\n", "line 1 has a quote"),
        ("PK\x03\x04", "workbook"),
        (
            "{\"cid\":\"$A\"}\r{\"cid\":\"$B\",\"x\":1,\"x\":2}",
            "line 2: the row has 'x' twice",
        ),
        (
            r#"[{"cid":"$A"},{"cid":"$B","size":1.024}]"#,
            "line 1, record 2: the size",
        ),
        (r#"[{"cid":"$A"},"#, "cut off"),
        ("{\"cid\":\"$A\"\n{\"cid\":\"$B\"}", "line 1: a bracket"),
        (
            r#"{"cid":"$A","tags":[{"a":1}]}"#,
            "'tags' cannot hold objects",
        ),
        (r#"{"cid":"$A","x":[[[[[[[[[[[1]]]]]]]]]]]}"#, "levels deep"),
    ] {
        let error = read_with(with_cids(file).as_bytes(), OPTIONS).unwrap_err();
        assert!(error.contains(why), "{file}: {error}");
    }
}

fn awkward() -> impl Strategy<Value = String> {
    "(['=+@ \t\r\n|,;.\"a1\\[\\]-]|true|1,234|25/03/55|size|tag|time|properties|property:|\\{\\}){1,3}"
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn an_export_has_no_formula_and_is_read_back_unchanged(texts in proptest::array::uniform5(awkward())) {
        let [title, tag, other, name, value] = texts;
        let mut exported = json!({"title": title, "tags": [tag, other], "properties": {name.clone(): value}});
        let record: Record = serde_json::from_value(exported.clone()).unwrap();
        let author = "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8";
        let time = "2026-12-31T10:00:00Z";
        exported["cid"] = "bafkqaaa".into();
        exported["author"] = author.into();
        exported["time"] = time.into();

        let writer = TableWriter::new([name].into());
        let line = writer.line(&"bafkqaaa".parse().unwrap(), &record, author, time);
        let table = [writer.header(), line].concat();

        for row in csv::ReaderBuilder::new().has_headers(false).from_reader(&table[..]).records() {
            for cell in &row.unwrap() {
                prop_assert!(!cell.starts_with(['=', '+', '-', '@', '\t', '\r']) || cell.parse::<f64>().is_ok(), "{cell}");
            }
        }

        for file in [table, exported.to_string().into_bytes()] {
            prop_assert_eq!(&read_with(&file, OPTIONS).unwrap().0, std::slice::from_ref(&record));
        }
    }
}
