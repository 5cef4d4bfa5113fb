//! The rows of counters, sets and maps.

use dynamokv_rows::{Format, Options};

use crate::{assert_begin, keyed, read, records, shown, write};

const JSON: &str = r#"{"key":"likes","type":"counter","number":-42}
{"key":"online","type":"set","member":"ada","expires_ms":1000}
{"key":"cart","type":"expiry","value":"","expires_ms":2000}
{"key":"cart","type":"map","field":"milk","number":2}
{"key":"cart","type":"map","field":"tea","number":1,"value":"green","expires_ms":null}
"#;

#[test]
fn all_forms_say_the_same() {
    let all = records(JSON.as_bytes(), &Options::default());
    assert_eq!(write(&all, Format::JsonLines), JSON.as_bytes());

    let exported = "\u{feff}key,sort,value,content_type,expires,sibling\r\n\
                    likes,,'-42,,,counter\r\n\
                    online,ada,,,'1970-01-01T00:00:01.000Z,set\r\n\
                    cart,,,,'1970-01-01T00:00:02.000Z,expiry\r\n\
                    cart,milk,'2,,,map-counter\r\n\
                    cart,tea,green,,,map\r\n\
                    cart,tea,'1,,,map-counter\r\n";
    assert_eq!(write(&all, Format::Csv), exported.as_bytes());

    let by_hand = "Key;Type;Member;Field;Number;Value;Expires\n\
                   likes;Counter;;;-42;;\n\
                   online;set;ada;;;;1970-01-01T00:00:01Z\n\
                   cart;expiry;;;;;2000ms\n\
                   cart;map;;milk; +2;;\n\
                   cart;map;;tea;1;green;\n";
    for file in [exported, by_hand] {
        assert_eq!(records(file.as_bytes(), &Options::default()), all);
    }
}

#[test]
fn a_repeated_number_is_a_record_of_its_own() {
    for rows in [
        "k,f,v,map\nk,f,1,map-counter\nk,f,2,map-counter\n",
        "k,,v,string\nk,,1,counter\nk,,2,counter\n",
    ] {
        let file = format!("key,sort,value,sibling\n{rows}");
        let numbers: Vec<_> = records(file.as_bytes(), &Options::default())
            .into_iter()
            .map(|record| record.element.unwrap().number)
            .collect();
        assert_eq!(numbers, [Some(1), Some(2)], "{rows}");
    }
}

#[test]
fn a_row_that_does_not_fit_its_type_is_bad() {
    let csv = "key,type,field,number,expires\n\
               a,list,,1,\na,counter,x,1,\na,set,x,,\na,map,x,,\na,map,x,1.5,\na,counter,,1,5ms\n";
    let causes = [
        "2: the type is \"list\"",
        "3: a counter has",
        "4: a row of a set",
        "5: a row of a map",
        "6: the number \"1.5\"",
        "7: a number cannot expire",
    ];
    assert_begin(&shown(csv, &Options::default()), &causes);

    let json = r#"{"key":"a","type":"counter","number":1,"sort":"x"}"#;
    assert_begin(
        &shown(json, &Options::default()),
        &["1: a counter, set or map has no sort"],
    );
}

#[test]
fn a_type_in_any_other_file_is_data() {
    for file in [
        "key,type,member\na,set,b",
        r#"{"key":"a","type":"set","member":"b"}"#,
    ] {
        assert_eq!(
            shown(file, &keyed("key")),
            [r#"a={"type":"set","member":"b"}"#]
        );
    }

    let typed = "key,value,content_type\na,1,counter";
    assert_eq!(shown(typed, &Options::default()), ["a=1"]);

    let table = read(&b"key,type,value\na,counter,1"[..], &Options::default());
    assert!(table.unwrap_err().contains("--key"));
}
