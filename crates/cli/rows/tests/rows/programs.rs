//! Files as databases, data frames and reports write them.

use std::io::{self, Read};

use dynamokv_rows::{Options, Reader};

use crate::{assert_begin, keyed, read, shown};

/// Checks how the rows and the warnings begin.
#[track_caller]
fn check(file: &str, options: &Options, rows: &[&str], warnings: &[&str]) {
    assert_begin(&shown(file, options), rows);

    let mut reader = Reader::new(file.as_bytes(), options).unwrap();
    reader.by_ref().for_each(drop);
    let said: Vec<_> = reader.warnings().iter().map(ToString::to_string).collect();
    assert_begin(&said, warnings);
}

#[test]
fn quotes_that_may_be_text_are_named_and_can_be_kept() {
    let file = "id\ta\n1\t\"Live\n2\t12\"\n3\t\"Help\"\n";
    let mut options = keyed("id");
    check(
        file,
        &options,
        &["2: the lines of a quoted cell", "3="],
        &["line 4: the quotes around"],
    );
    check(
        &file.replace('\t', ","),
        &options,
        &["1=", "3="],
        &["line 2: quotes join"],
    );

    options.no_quotes = true;
    options.value = Some("a".into());
    check(file, &options, &["1=\"Live", "2=12\"", "3=\"Help\""], &[]);
}

#[test]
fn joined_rows_are_rejected_although_one_of_them_is_invalid() {
    let rows = "2\tx\r\n".repeat(20);
    let file = format!("id\ta\r\n1\t\"Live\r\n{rows}short\r\n3\t12\"\r\n");
    let rows = shown(file, &keyed("id"));
    assert!(rows[0].ends_with("(quotes join lines 2 to 24)"), "{rows:?}");
}

#[test]
fn cells_of_several_lines_are_read() {
    for file in [
        "id,a\n1,\"Main Street\nLondon\"\n",
        "id,a\n1,\"Main Street\nLondon, UK\"\n",
        "id,a\n1,\"x,y\n3,4\"\n",
        "id,a\n1,\"Hill Road 4\nLyon,France\"\n",
        "id,a\n1,\"[\n1,\n2\n]\"\n",
        "id,a\n1,\"[\n\"\"x\"\",2]\"\n",
        "id\ta\n1\t\"Dear Ada,\nthanks\"\n",
        "\"id\",\"a\"\n1,\"Live\n2,12\"\n",
    ] {
        assert_begin(&shown(file, &keyed("id")), &["1="]);
    }
}

#[test]
fn an_unclosed_quote_ends_reading_at_the_limit() {
    for mut options in [keyed("key"), Options::default()] {
        options.quoted_bytes_max = Some(4);
        check("key,value\n1,\"\n\"\"ab\"\"\"\n", &options, &["1="], &[]);

        let input = b"key,value\n1,x\n\"2\n\",\"x\n".chain(io::repeat(b'\n'));
        let mut reader = Reader::new(input, &options).unwrap();
        assert!(reader.next().unwrap().is_ok());
        let error = reader.next().unwrap().unwrap_err().to_string();
        assert_begin(&[error], &["line 4: a quote is not closed within 4 bytes"]);
    }
}

#[test]
fn a_long_line_is_read_and_an_endless_one_is_named() {
    let mut options = keyed("id");
    options.value = Some("a".into());
    options.quoted_bytes_max = Some(1 << 20);
    let long = "x".repeat(300_000);
    let rows = shown(format!("id,a\n1,{long}\r\n2,{long}"), &options);
    assert_eq!(rows, [format!("1={long}"), format!("2={long}")]);

    let error = read(b"id,a\n1,\"".chain(io::repeat(b'x')), &options).unwrap_err();
    assert_begin(&[error], &["line 2: the row is longer than 3 MiB"]);
}

#[test]
fn line_breaks_in_a_cell_stay_unless_an_export_was_converted() {
    let options = Options::default();
    for end in ["\n", "\r\n", "\r"] {
        let file = format!("key,value{end}k,\"a\r\nb\rc\nd\"{end}");
        check(&file, &options, &["k=a\r\nb\rc\nd"], &[]);
    }

    let file = "key,sort,value,content_type,expires,sibling\r\nk,,\"a\r\nb\",,,1\r\n";
    check(file, &options, &["k=a\nb"], &["line 2: a line break"]);
}

#[test]
fn an_index_column_is_named_by_its_number() {
    let warning = ["line 2: a column without a name"];
    for file in [",id,a\n0,k,x\n", "\"\",\"id\",\"a\"\n\"0\",\"k\",\"x\"\n"] {
        check(
            file,
            &keyed("id"),
            &[r#"k={"column1":"0","a":"x"}"#],
            &warning,
        );
        check(file, &keyed("column1"), &[r#"0={"id":"k","a":"x"}"#], &[]);
    }
    check(
        ",id,Column1\n0,k,x\n",
        &keyed("id"),
        &[r#"k={"column1_":"0","Column1":"x"}"#],
        &warning,
    );
    check(",id,,a\n,k,,x\n", &keyed("id"), &[r#"k={"a":"x"}"#], &[]);
    check(
        ",key,value\n0,k,x\n",
        &Options::default(),
        &["k=x"],
        &warning,
    );
}

#[test]
fn the_options_can_stand_for_a_header() {
    let mut options = keyed("id");
    options.columns = vec!["id".into(), "a".into()];
    for file in ["{1},x\n2,y", "{1}\tx\n2\ty"] {
        check(file, &options, &[r#"{1}={"a":"x"}"#, "2="], &[]);
    }
    for file in ["1;2,50\n", "1,x,y\n"] {
        assert!(
            read(file.as_bytes(), &options)
                .unwrap_err()
                .contains("--delimiter")
        );
    }
}

#[test]
fn a_title_may_mention_the_key() {
    for title in ["Sorted by,id", "Order:;ID;\nDate:;today;\n"] {
        let file = format!("{title}\nid,a,b\n1,x,y\n");
        check(&file, &keyed("id"), &[r#"1={"a":"x","b":"y"}"#], &[]);
    }

    // These could be the header as well as the rows below them.
    let error = read(&b"Sorted by,id\nid,a\n1,x\n"[..], &keyed("id")).unwrap_err();
    assert!(error.contains("if line 2 is the header"), "{error}");
    for title in ["Index,id,", "id"] {
        check(
            &format!("{title}\nid,a,b\n1,x,y\n"),
            &keyed("id"),
            &["2: too many", "3: too many"],
            &["line 2: the row is read as data"],
        );
    }
    check(
        "Index,id\nid,a\n1,x\n",
        &keyed("id"),
        &["a=", "x="],
        &["line 2: the row is read as data"],
    );
}

#[test]
fn data_may_mention_the_key() {
    check(
        "id,state\n1,ID\n2,Boise,ID\n",
        &keyed("id"),
        &["1=", "3: too many"],
        &[],
    );
    check("id,a\n1,\"\nid;b;c\n\"\n", &keyed("id"), &["1="], &[]);
}

#[test]
fn a_file_with_backslash_escapes_is_not_told_to_keep_its_quotes() {
    for cell in [r#""{\"size\": \"L\"}""#, r#""5\"""#] {
        let rows = shown(format!("id,a\n1,{cell}\n"), &keyed("id"));
        assert_begin(&rows, &["2: cell 2 has a quote after a backslash"]);
        assert!(!rows[0].contains("--no-quotes"));
    }
    check(
        "id,a\n1,\"C:\\\"\n",
        &keyed("id"),
        &[r#"1={"a":"C:\\"}"#],
        &[],
    );
}

#[test]
fn the_exports_of_other_stores_are_refused_with_their_recipe() {
    for (file, store) in [
        ("[\n\t{\n", "Consul"),
        (r#"{"key":"a","flags":0,"value":"RVVS"}"#, "Consul"),
        (r#"{"header":{},"kvs":[],"count":0}"#, "etcd"),
        (r#"{"key":"YQ==","mod_revision":2,"value":"RVVS"}"#, "etcd"),
        (r#"{"Item":{"id":{"S":"a"}}}"#, "DynamoDB"),
    ] {
        let error = read(file.as_bytes(), &Options::default()).unwrap_err();
        assert!(error.contains(&format!("an export of {store},")), "{error}");
        assert!(error.contains("docs/guides/backup.md") && !error.contains("--key"));
    }
}

#[test]
fn an_export_may_gain_columns_in_a_spreadsheet() {
    let file = "note;Key;sort;Value;content_type;expires;sibling\nmine;k;;'42;;;1\n";
    check(
        file,
        &Options::default(),
        &["k=42"],
        &["line 1: the columns that"],
    );
}

#[test]
fn a_key_may_be_nested() {
    for (key, file, row) in [
        ("_id", r#"{"_id":{"$oid":"5f"},"a":1}"#, r#"5f={"a":1}"#),
        ("_id", r#"{"_id":{"$date":{"$numberLong":"7"}}}"#, "7={}"),
        ("_id", r#"{"_id":{"$oid":"5f","b":1}}"#, "1: the key"),
        (
            "u.id",
            r#"{"u":{"id":7,"b":1}}"#,
            r#"7={"u":{"id":7,"b":1}}"#,
        ),
        ("u.id", r#"{"u":{"id":7},"u.id":8}"#, r#"8={"u":{"id":7}}"#),
    ] {
        check(file, &keyed(key), &[row], &[]);
    }
}

#[test]
fn keys_of_json_keep_their_spaces() {
    check(
        "{\"id\":\"a \"}\n{\"id\":\"a\"}",
        &keyed("id"),
        &["a =", "a="],
        &["line 1: the key"],
    );
}

#[test]
fn each_other_decision_has_a_warning() {
    for (file, row, warning) in [
        ("id,a\nk ,x", "k=", "line 2: the spaces around"),
        ("id, a\nk, x", "k=", "line 1: the header has spaces"),
        ("id,a\nk,x\nid,a", "k=", "line 3: the row equals"),
        ("id,a\nTotal,7", "Total=", "line 2: the row is read as data"),
    ] {
        check(file, &keyed("id"), &[row], &[warning]);
    }
    check(
        "key,value\nk,'7",
        &Options::default(),
        &["k=7"],
        &["line 2: a cell that begins"],
    );
    check(
        &"id,a\n".repeat(21),
        &keyed("id"),
        &[],
        &["lines 2, 3, 4, 5, 6, 7, 8, 9, 10, 11 and 10 more"],
    );
}
