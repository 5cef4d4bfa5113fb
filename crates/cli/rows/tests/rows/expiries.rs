//! The times at which values expire.

use dynamokv_rows::{Expiry, Options, TimeUnit};

use crate::{keyed, read};

const NOON: Expiry = Expiry::At(1_896_091_200_000);

fn expiry(file: &str, options: &Options) -> Result<Expiry, String> {
    let record = read(file.as_bytes(), options)?.remove(0).record?;
    Ok(record.values[0].expiry)
}

fn with_column(unit: Option<TimeUnit>) -> Options {
    let mut options = keyed("id");
    options.expires = Some("until".into());
    options.expires_unit = unit;
    options
}

#[test]
fn a_date_and_time_needs_its_offset() {
    let of_each_format = |text: &str| {
        let json = format!(r#"{{"id":1,"until":"{text}"}}"#);
        [
            expiry(
                &format!("key;value;expires\nk;v;{text}"),
                &Options::default(),
            ),
            expiry(&format!("id;until\n1;{text}"), &with_column(None)),
            expiry(&json, &with_column(None)),
        ]
    };

    for text in [
        "2030-01-31T12:00:00.000Z",
        "2030-01-31t12:00:00z",
        "2030-01-31 12:00:00Z",
        "2030-01-31T13:30:00+01:30",
        "2030-01-31 07:00:00.000000-0500",
        "2030-01-31 12:00:00+00",
    ] {
        assert_eq!(of_each_format(text), [const { Ok(NOON) }; 3], "{text}");
    }
    for text in [
        "2030-01-31 12:00:00",
        "2030-01-31",
        "01/02/2030 12:00:00Z",
        "01-02-03 12:00:00Z",
        "2030-02-30T12:00:00Z",
        "1.9E+09",
        "soon",
    ] {
        for refused in of_each_format(text) {
            assert!(refused.unwrap_err().contains("with an offset"), "{text}");
        }
    }
}

#[test]
fn a_number_needs_its_unit() {
    let of = |number: &str, unit| {
        let file = format!(r#"{{"id":1,"until":{number}}}"#);
        expiry(&file, &with_column(unit))
    };
    let seconds = Some(TimeUnit::Seconds);
    let ms = Some(TimeUnit::Milliseconds);

    assert_eq!(of("1896091200", seconds), Ok(NOON));
    assert_eq!(of("1896091200.0", seconds), Ok(NOON));
    assert_eq!(of(r#""1896091200000""#, ms), Ok(NOON));
    assert_eq!(of("null", None), Ok(Expiry::Unstated));

    for (number, unit) in [
        ("1896091200", None),
        ("1896091200", ms),
        ("1896091200000", seconds),
        ("3600", seconds),
        ("0", seconds),
    ] {
        let cause = of(number, unit).unwrap_err();
        assert!(cause.contains("--expires-unit"), "{number}: {cause}");
    }
    assert!(of("true", seconds).is_err());
}

#[test]
fn a_mistyped_column_is_refused() {
    for file in ["id,ends\n1,", r#"{"id":1,"ends":null}"#] {
        let error = expiry(file, &with_column(None)).unwrap_err();
        assert!(error.contains("pass one of them to --expires"), "{error}");
    }
}
