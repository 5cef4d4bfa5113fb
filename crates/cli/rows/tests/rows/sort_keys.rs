//! Numbers as sort keys.

use dynamokv_rows::{Options, Reader, SortNumbers};
use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use crate::{keyed, read};

fn sorted(numbers: SortNumbers) -> Options {
    let mut options = keyed("id");
    options.sort = Some("no".into());
    options.sort_numbers = numbers;
    options
}

fn json(numbers: &[impl ToString]) -> String {
    let row = |number: String| format!("{{\"id\":1,\"no\":{number}}}\n");
    numbers.iter().map(|it| row(it.to_string())).collect()
}

/// Returns the sort keys, or the first error or cause.
fn sort_keys(file: &str, options: &Options) -> Result<Vec<String>, String> {
    let rows = read(file.as_bytes(), options)?.into_iter();
    rows.map(|row| Ok(String::from_utf8(row.record?.sort.unwrap().into()).unwrap()))
        .collect()
}

#[test]
fn json_numbers_that_would_be_out_of_order_need_an_option() {
    let file = json(&[2, 9, 10, 100]);
    let error = sort_keys(&file, &sorted(SortNumbers::Checked)).unwrap_err();
    assert!(error.starts_with("line 3: the number \"10\""), "{error}");
    assert!(error.contains("--sort-digits") && error.contains("--sort-as-text"));

    let keys = |numbers| sort_keys(&file, &sorted(numbers)).map(|keys| keys.join(" "));
    assert_eq!(keys(SortNumbers::Text).unwrap(), "2 9 10 100");
    assert_eq!(keys(SortNumbers::Padded(3)).unwrap(), "002 009 010 100");
    assert!(
        keys(SortNumbers::Padded(2))
            .unwrap_err()
            .contains("\"100\"")
    );
}

#[test]
fn times_of_one_length_need_none() {
    let keys = sort_keys(
        &json(&["1896091200", "1896091199.5"]),
        &sorted(SortNumbers::Checked),
    );
    assert_eq!(keys.unwrap(), ["1896091200", "1896091199.5"]);
}

#[test]
fn the_numbers_of_a_further_file_must_fit() {
    let first = json(&[9]);
    let mut reader = Reader::new(first.as_bytes(), &sorted(SortNumbers::Checked)).unwrap();
    assert!(reader.next().unwrap().is_ok());
    assert!(sort_keys(&json(&[10]), reader.options()).is_err());
}

#[test]
fn cells_and_strings_keep_their_text_with_a_warning() {
    for file in [
        "id,no\n1,9\n1,x\n1,10",
        &json(&["\"9\"", "\"x\"", "\"10\""]),
    ] {
        let mut reader = Reader::new(file.as_bytes(), &sorted(SortNumbers::Checked)).unwrap();
        assert!(reader.by_ref().all(|row| row.unwrap().record.is_ok()));
        assert!(matches!(reader.warnings(), [only] if only.cause.contains("--sort-digits")));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn accepted_numbers_have_the_order_of_their_values(
        mut quarters in vec(-4..500_i32, 2..4),
        is_padded: bool,
    ) {
        quarters.sort_unstable();
        let numbers = Vec::from_iter(quarters.iter().map(|it| f64::from(*it) / 4.0));
        let how = if is_padded { SortNumbers::Padded(3) } else { SortNumbers::Checked };

        match sort_keys(&json(&numbers), &sorted(how)) {
            Ok(keys) => prop_assert!(keys.is_sorted(), "{keys:?}"),
            Err(_) => prop_assert!(!is_padded || numbers[0] < 0.0),
        }
    }
}
