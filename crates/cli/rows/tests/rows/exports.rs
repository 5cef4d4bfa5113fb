//! The formats of an export.

use dynamokv_rows::{Expiry, Format, Options, Record, Value, Writer};

use crate::{assert_begin, records, shown, write};

#[test]
fn files_are_as_documented() {
    let json = concat!(
        r#"{"key":"cart","values":[{"value":"42","content_type":"text/plain","#,
        r#""expires_ms":1000},{"value_base64":"/wA=","expires_ms":null}]}"#,
        "\n"
    );
    let all = records(json.as_bytes(), &Options::default());
    assert_eq!(write(&all, Format::JsonLines), json.as_bytes());
    let csv = "\u{feff}key,sort,value,content_type,expires,sibling\r\n\
               cart,,'42,text/plain,'1970-01-01T00:00:01.000Z,1\r\ncart,,base64:/wA=,,,2\r\n";
    assert_eq!(write(&all, Format::Csv), csv.as_bytes());
}

#[test]
fn cells_stay_text_in_a_spreadsheet() {
    for (text, cell) in [
        ("marble 5", "marble 5"),
        ("=A1", "'=A1"),
        ("007", "'007"),
        ("True", "'True"),
        ("Jan 5", "'Jan 5"),
        ("MARCH1", "'MARCH1"),
        ("'a", "''a"),
        ("base64:", "'base64:"),
        ("a\r", "base64:YQ0="),
        ("a; =", "base64:YTsgPQ=="),
    ] {
        let mut record = Record::default();
        record.key = text.into();
        record.values = vec![Value::default()];
        let file = String::from_utf8(write(&[record], Format::Csv)).unwrap();
        assert_eq!(file.lines().nth(1).unwrap(), format!("{cell},,,,,1"));
    }
}

#[test]
fn short_forms_leave_the_expiry_unstated() {
    for file in [r#"{"key":"a","value":"b"}"#, "key,value\na,b"] {
        let value = &records(file.as_bytes(), &Options::default())[0].values[0];
        assert_eq!(
            (&value.bytes[..], value.expiry),
            (&b"b"[..], Expiry::Unstated)
        );
    }
}

#[test]
fn reading_goes_on_after_a_bad_row() {
    let csv = "key,value,expires,sibling\na,x,,2\nb,x,,1\nb,y,soon,2\n,x,,1\nc,x,,\n";
    let causes = [
        "2: the sibling",
        "3: the expiry",
        "5: the key is empty",
        "c=x",
    ];
    assert_begin(&shown(csv, &Options::default()), &causes);
    let json = "{\"key\":\"a\",\"value\":\"b\",\"ttl\":1}\n{\"key\n{\"key\":\"c\",\"value\":\"x\"}";
    let causes = [
        "1: unknown field `ttl`",
        "2: the row is not valid JSON",
        "c=x",
    ];
    assert_begin(&shown(json, &Options::default()), &causes);
}

#[test]
fn tab_separated_text_has_no_formula_after_a_comma() {
    let all = records(br#"{"key":"k","value":"a,="}"#, &Options::default());
    let mut writer = Writer::tab_separated(Vec::new()).unwrap();
    writer.write(&all[0]).unwrap();
    assert!(
        writer
            .finish()
            .unwrap()
            .ends_with(b"\nk\t\tbase64:YSw9\t\t\t1\r\n")
    );
}
