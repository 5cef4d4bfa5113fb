//! Files as people, Windows and spreadsheets save them.

use std::io::{self, Read};

use dynamokv_rows::{Options, Reader};

use crate::tier::by_tier;
use crate::{assert_begin, keyed, read, records, shown, utf16};

const CLEAN: &str = "id,name,note\n007,Zoë,\"a\nb\"\n8,Al,\n";

#[test]
fn saved_variants_read_as_the_clean_file() {
    let marked = format!("\u{feff}{CLEAN}");
    let mut files = [
        CLEAN,
        &marked,
        CLEAN.trim_end(),
        &CLEAN.replace('\n', "\r\n").replace("a\r\nb", "a\nb"),
        &CLEAN.replace('\n', "\r").replace("a\rb", "a\nb"),
        &CLEAN.replace(',', ";"),
        &CLEAN.replace(',', "\t"),
        &CLEAN.replace(',', "|"),
        &CLEAN.replace(',', ", "),
        &CLEAN.replace("id", " ID "),
        &format!("sep=:\n{}", CLEAN.replace(',', ":")),
        &format!("[Draft] Staff, May\n\"5 inch\n\n{CLEAN}"),
        &format!("{CLEAN},,\n\n{marked}\x1a").replacen("007,Zoë,\"a\nb\"\n8,Al,\n", "", 1),
        "id;name;note;;\n007;Zoë;\"a\nb\";;\n;;;;\n8;Al;;;\x1a",
    ]
    .map(Vec::from)
    .to_vec();
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        files.push(utf16(&marked, order));
    }
    let expected = [
        r#"007={"name":"Zoë","note":"a\nb"}"#,
        r#"8={"name":"Al","note":""}"#,
    ];
    for file in files {
        assert_eq!(
            shown(&file, &keyed("id")),
            expected,
            "{}",
            file.escape_ascii()
        );
    }
}

#[test]
fn json_fields_keep_their_text() {
    let file = r#"{"z":1.50,"id":12345678901234567890123,"s":" x ","a":[1, 2]}"#;
    let mut options = keyed("id");
    options.sort = Some("s".into());
    assert_eq!(
        shown(file, &options),
        [r#"12345678901234567890123={"z":1.50,"a":[1, 2]}"#]
    );
    for (field, bytes, content_type) in
        [("s", " x ", None), ("z", "1.50", Some("application/json"))]
    {
        options.value = Some(field.into());
        let record = records(file.as_bytes(), &options).remove(0);
        assert_eq!(record.sort.unwrap(), " x ");
        assert_eq!(record.values[0].bytes, bytes);
        assert_eq!(record.values[0].content_type.as_deref(), content_type);
    }
}

#[test]
fn bad_rows_have_their_line_and_cause() {
    let file = "Title\nid,a\n1,\"x\ny\"\n ,x\n2\n3,x,\n4,\"x\n5,\"y\"\n6,5\" disk\n7,\"x\n8,y\n";
    let causes = [
        "1=",
        "5: the key",
        "6: too few",
        "7: too many",
        "8: cell 2 has a stray",
        "6=",
        "11: cell 2 opens",
    ];
    assert_begin(&shown(file, &keyed("id")), &causes);
    let mut file = utf16("\u{feff}id,a\n1,", u16::to_le_bytes);
    file.extend([0x00, 0xD8]);
    file.extend(utf16("\n2,x\n", u16::to_le_bytes));
    assert_begin(
        &shown(file, &keyed("id")),
        &["2: the row is not valid UTF-16LE", "2="],
    );
}

/// Returns the file of the last row, as an import writes it for a rejected one.
fn last_row_as_file(file: &[u8], options: &Options) -> Vec<u8> {
    let reader = Reader::new(file, options).unwrap();
    [reader.header(), reader.last().unwrap().unwrap().text].concat()
}

#[test]
fn rejected_rows_can_be_read_again_with_the_encoding_of_their_file() {
    let unnamed = keyed("id");
    let mut named = unnamed.clone();
    named.encoding = Some("windows-1252".into());

    let csv = b"Title\n\nid;a\r\n1;x\r\n2;\x80\r\n";
    let json = b"{\"id\":1}\n{\"id\":2,\"a\":\"\x80\"}";
    for file in [&csv[..], json] {
        assert!(shown(file, &unnamed)[1].ends_with("--encoding windows-1252"));
        for first_options in [&unnamed, &named] {
            let rejected = last_row_as_file(file, first_options);
            assert_eq!(shown(rejected, &named), [r#"2={"a":"€"}"#]);
        }
    }
}

#[test]
fn only_a_mark_or_the_option_names_an_encoding() {
    let mut options = keyed("id");
    options.encoding = Some("utf-16be".into());
    let unmarked = utf16("id,a\n1,\u{fffd}", u16::to_be_bytes);
    assert_eq!(shown(unmarked, &options), ["1={\"a\":\"\u{fffd}\"}"]);

    options.encoding = Some("windows-1252".into());
    let rows = shown(b"\xEF\xBB\xBFid,a\n1,\xC3\xA9\n2,\x80", &options);
    assert_begin(&rows, &[r#"1={"a":"é"}"#, "3: the row is not valid UTF-8"]);

    options.encoding = Some("utf-8".into());
    assert_eq!(shown("id,a\n1,\0", &options), [r#"1={"a":"\u0000"}"#]);
}

#[test]
fn errors_name_the_cause() {
    for (file, cause) in [
        (
            &b"Title\nno;name\n1;x\n"[..],
            r#"line 2: no column or field is named "id"; found "no", "name""#,
        ),
        (b"{\"no\":1}", r#"found "no""#),
        (b"id,a,a\n", "occurs twice"),
        (b"PK\x03\x04", "xlsx"),
        (b"\x1f\x8b\x08", "gzip"),
        (b"REDIS0010\xfa", "import redis://"),
        (b"VALKEY080\xfa", "import redis://"),
        (b"*2\r\n$6\r\nSELECT\r\n", "import redis://"),
        (b"\x28\xb5\x2f\xfd", "zstd"),
        (b"\xff\xfe\0\0i\0\0\0", "UTF-32"),
        (b"i\0d\0\n\x001\0", "line 1: the line has a zero byte"),
        (b"[{\"id\":1}]", "jq -c '.[]'"),
        (b"[\n  {\"id\":1}\n]", "jq -c '.[]'"),
        (b"{\n  \"id\": 1\n}", "pretty-printed"),
    ] {
        let error = read(file, &keyed("id")).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    for file in [
        "id,name\n1,x",
        "key,value,note\n1,x,y",
        r#"{"id":1,"name":"x"}"#,
    ] {
        let error = read(file.as_bytes(), &Options::default()).unwrap_err();
        assert!(error.contains("--key COLUMN"), "{error}");
    }
}

#[test]
fn a_mistyped_key_is_answered_with_the_header() {
    for file in [
        "id,name\n1,x\n2,too,many\n",
        "Staff,,\nid,name,city\n1,x,\n2,y,\n",
    ] {
        let error = read(file.as_bytes(), &keyed("idd")).unwrap_err();
        assert!(error.contains(r#""id", "name""#), "{error}");
    }
}

#[test]
fn a_row_of_data_is_never_the_header() {
    for file in [
        "customer_id,name,state\n1,Mira,AK\n2,Tom,ID\n3,Lena,IA\n",
        "Staff\nname;state\nTom;ID\nLena;IA\n",
        ",name,state\n0,Tom,ID\n1,Lena,IA\n",
        "state\nID\nIA\n",
    ] {
        let error = read(file.as_bytes(), &keyed("id")).unwrap_err();
        let lists_columns = error.contains(r#""state"; pass one of them"#);
        assert!(lists_columns && error.ends_with("above it"), "{error}");
    }
}

#[test]
fn an_apostrophe_stays_where_no_export_would_have_added_it() {
    let rows = shown("key,value\na,'tis\nb,'42\n", &Options::default());
    assert_eq!(rows, ["a='tis", "b=42"]);
}

#[test]
fn an_empty_input_has_no_rows() {
    for file in ["", "\u{feff}", "\r\n \n", ";;\n", "\x1a", "id,a"] {
        assert_eq!(read(file.as_bytes(), &keyed("id")), Ok(vec![]), "{file:?}");
    }
}

#[test]
fn an_endless_row_is_an_error() {
    let mut options = keyed("id");
    options.quoted_bytes_max = by_tier(Some(1 << 20), None);
    let expected = by_tier(
        "line 2: a quote is not closed within",
        "line 2: the row is longer than 256 MiB",
    );

    let error = read(b"id,a\n1,\"x\n".chain(io::repeat(b'x')), &options).unwrap_err();
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn a_reader_can_move_to_another_thread() {
    let reader = Reader::new(CLEAN.as_bytes(), &keyed("id")).unwrap();
    assert_eq!(std::thread::spawn(|| reader.count()).join().unwrap(), 2);
}
