//! What holds for every record and every input.

use std::io::{self, Read};

use dynamokv_rows::{Element, Expiry, Format, Kind, Options, Reader, Record, Value, Writer};
use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::RngSeed};

use crate::tier::by_tier;
use crate::{keyed, read, records, utf16, write};

const PIECES: &[&str] = &[
    "key",
    "value",
    "key,value\n",
    "key,value,sibling\n",
    "{\"key\":\"a\",\"value\":\"b\"}",
    "sep=",
    "base64:",
    "Jan",
    "true",
    ",",
    ";",
    "\t",
    "|",
    "\"",
    "'",
    "\n",
    "\r",
    " ",
    "=",
    "1",
    "2",
    "é",
    "😀",
    "{",
    "[",
    "\u{feff}",
    "\x1a",
    "\0",
];

fn text() -> impl Strategy<Value = String> {
    vec(select(PIECES), 0..5).prop_map(|pieces| pieces.concat())
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![4 => text().prop_map(Vec::from), 1 => vec(any::<u8>(), 0..8)]
}

fn value() -> impl Strategy<Value = Value> {
    let ms = prop_oneof![0..300_000_000_000_000u64, any::<u64>()];
    (bytes(), option::of(text()), option::of(ms)).prop_map(|(bytes, content_type, ms)| {
        let mut value = Value::default();
        value.bytes = bytes.into();
        value.content_type = content_type;
        value.expiry = ms.map_or(Expiry::Never, Expiry::At);
        value
    })
}

fn record() -> impl Strategy<Value = Record> {
    let key = bytes().prop_filter("a key is not empty", |key| !key.is_empty());
    (key, option::of(bytes()), vec(value(), 1..4)).prop_map(|(key, sort, values)| {
        let mut record = Record::default();
        record.key = key.into();
        record.sort = sort.map(Into::into);
        record.values = values;
        record
    })
}

fn element() -> impl Strategy<Value = Record> {
    // The type, and whether it has a value and a number.
    let forms = vec![
        (Kind::Counter, false, true),
        (Kind::Counter, true, false),
        (Kind::Counter, true, true),
        (Kind::Set, false, false),
        (Kind::Map, true, false),
        (Kind::Map, false, true),
        (Kind::Map, true, true),
    ];

    let parts = (select(forms), record(), any::<i64>());
    parts.prop_map(|((kind, has_value, has_number), item, number)| {
        let value = &item.values[0];
        let mut element = Element::default();
        element.kind = kind;
        element.name = item
            .sort
            .filter(|_| kind != Kind::Counter)
            .unwrap_or_default();
        element.value = has_value.then(|| value.bytes.clone());
        element.number = has_number.then_some(number);
        if has_value || !has_number {
            element.expiry = value.expiry;
        }

        let mut record = Record::default();
        record.key = item.key;
        record.element = Some(element);
        record
    })
}

struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(out)
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: by_tier(150, 1000),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_export_returns_every_byte(
        mut all in vec(prop_oneof![3 => record(), 1 => element()], 0..4),
    ) {
        let files = [Format::JsonLines, Format::Csv].map(|format| write(&all, format));
        let mut tabs = Writer::tab_separated(Vec::new()).unwrap();
        all.iter().for_each(|record| tabs.write(record).unwrap());

        all.iter_mut().for_each(|record| record.values.sort());
        for file in files.into_iter().chain([tabs.finish().unwrap()]) {
            prop_assert_eq!(&records(&file, &Options::default()), &all);
        }
    }

    #[test]
    fn no_line_is_joined_or_dropped_without_a_word(
        rows in vec(vec(select(&["a", "a", "a", "\"a", "a\"", "\"", "id"][..]), 2), 1..6),
        delimiter in select(&[",", "\t"][..]),
    ) {
        let lines: Vec<_> = rows.iter().map(|row| row.join(delimiter)).collect();
        let file = format!("id{delimiter}a\n{}", lines.join("\n"));
        let mut reader = Reader::new(file.as_bytes(), &keyed("id")).unwrap();

        let read: Result<Vec<_>, _> = reader.by_ref().map(|row| row.unwrap().record).collect();
        let is_short = read.is_ok_and(|records| records.len() < rows.len());
        prop_assert!(!is_short || !reader.warnings().is_empty());
    }

    #[test]
    fn any_input_reads_the_same_in_single_bytes(
        start in select(&["", "key,value,sibling\n", "{\"key\":1,\"value\":2}\n"][..]),
        parts in vec(bytes(), 0..12),
        wide: bool,
    ) {
        let body = [start.as_bytes(), &parts.concat()].concat();
        // The blank lines move the body past the sample, which is read whole.
        for mut file in [body.clone(), [vec![b'\n'; 1024], body].concat()] {
            if wide {
                file = utf16(&format!("\u{feff}{}", String::from_utf8_lossy(&file)), u16::to_le_bytes);
            }
            for options in [Options::default(), keyed("key")] {
                prop_assert_eq!(read(Trickle(&file), &options), read(&file[..], &options));

                let mut bounded = options.clone();
                bounded.quoted_bytes_max = Some(1 << 20);
                prop_assert_eq!(read(Trickle(&file), &bounded), read(&file[..], &options));
            }
        }
    }
}
