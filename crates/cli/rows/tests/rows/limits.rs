//! Each list of a row ends at its limit, and none before it.

use dynamokv_rows::{Options, Reader};

use crate::{assert_begin, keyed, read, records, shown};

const SIBLINGS: usize = 65_536;

#[test]
fn the_rows_of_one_key_end_at_the_limit() {
    let options = Options::default();
    let header = "key,sort,value,sibling\n";

    let rows: String = (1..=SIBLINGS).map(|it| format!("k,,,{it}\n")).collect();
    let full = format!("{header}{rows}");
    let found = records(full.as_bytes(), &options);
    assert_eq!(found[0].values.len(), SIBLINGS);

    let file = full + "k,,,2\n";
    let error = read(file.as_bytes(), &options).map(drop).unwrap_err();
    let cause = "line 2: the column \"sibling\" continues this key in line 65538, above the \
                 limit of 65536 siblings";
    assert!(error.starts_with(cause), "{error}");
}

#[test]
fn the_values_of_a_line_end_at_the_limit() {
    let line = |count| {
        let values = vec![r#"{"value":"v"}"#; count].join(",");
        format!("{{\"key\":\"k\",\"values\":[{values}]}}\n")
    };
    let file = [1, SIBLINGS + 1, SIBLINGS].map(line).concat();

    let cause = "2: \"values\" is above the limit of 65536 siblings";
    assert_begin(&shown(file, &Options::default()), &["k=v", cause, "k=v"]);
}

#[test]
fn repeated_fields_end_a_line_early_and_distinct_ones_do_not() {
    // The line has no end, which a reader that collects all fields would report.
    let repeated = r#","a":0"#.repeat(70_000);
    let distinct: String = (0..70_000).map(|it| format!(",\"{it}\":0")).collect();
    let file = format!("{{\"id\":0}}\n{{\"id\":1{repeated}\n{{\"id\":2{distinct}}}");

    let cause = "2: the name \"a\" occurs twice";
    assert_begin(&shown(file, &keyed("id")), &["0=", cause, "2={\"0\":0,"]);
}

#[test]
fn only_the_first_declaration_of_a_delimiter_is_kept() {
    let file = "sep=;\n".repeat(100) + "id;a\n";
    let reader = Reader::new(file.as_bytes(), &keyed("id")).unwrap();
    assert_eq!(reader.header(), "sep=;\nid;a\n");
}

#[test]
fn a_row_keeps_no_other_text_in_memory() {
    let file = format!("id,a\n{}\n1,x\n2,y\n", " ".repeat(100_000));
    let rows = read(file.as_bytes(), &keyed("id")).unwrap();
    assert!(rows.iter().all(|row| row.text.is_unique()));
}

#[test]
fn a_cause_has_only_the_beginning_of_a_cell() {
    let long = "x".repeat(1_000);
    for file in [
        format!("key,value,sibling\nk,v,{long}"),
        format!("key,value,expires\nk,v,{long}"),
        format!("key,type,number\nk,counter,{long}"),
        format!("key,type,number\nk,{long},1"),
    ] {
        let rows = shown(file, &Options::default());
        assert!(
            rows[0].starts_with("2: ") && rows[0].len() < 250,
            "{rows:?}"
        );
    }
}
