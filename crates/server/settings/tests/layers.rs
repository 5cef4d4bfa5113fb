//! Compares the layers with a simple oracle, and checks every error message.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;

use dynamokv_settings::{Error, Invalid, Kind, Layers, Origin, Schema, Settings};
use proptest::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Colour {
    /// As blood.
    #[default]
    Red,
    /// As the sea, also
    /// wrapped.
    DeepBlue,
}

/// All kinds of settings.
#[derive(Debug, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", default)]
struct Lamp {
    /// Its name, wrapped
    /// in the source.
    #[schemars(length(min = 1, max = 4), extend("x-section" = "Looks"))]
    name: Option<String>,
    /// Its colour.
    colour: Colour,
    /// Watts.
    #[schemars(range(min = -5, max = 60))]
    power: i32,
    /// A count.
    count: u32,
    /// Hours.
    #[schemars(range(min = 0.5), extend("x-section" = "Use"))]
    hours: Option<f64>,
    /// Whether it is lit.
    lit: bool,
    /// Rooms.
    rooms: Vec<String>,
}

impl Settings for Lamp {
    const VARIABLES: &'static str = "LAMP";

    fn check(&self) -> Result<(), Invalid> {
        match self.lit && self.power < 0 {
            true => Err(Invalid::new("lit", "needs `power`")),
            false => Ok(()),
        }
    }
}

fn file(text: &str) -> Result<Layers, Error> {
    Layers::of::<Lamp>().file(Path::new("lamp.toml"), text)
}

proptest! {
    /// The oracle: the last source that sets a value wins.
    #[test]
    fn the_last_source_wins(
        in_file in proptest::option::of(-5i32..=60),
        in_environment in proptest::option::of(-5i32..=60),
        in_flags in proptest::option::of(-5i32..=60),
    ) {
        let text = in_file.map_or(String::new(), |power| format!("# a comment\npower = {power}"));
        let said = |value: Option<i32>, name: &'static str| {
            move |asked: &str| value.filter(|_| asked == name).map(|value| value.to_string())
        };
        let loaded = file(&text).unwrap()
            .environment(said(in_environment, "LAMP_POWER")).unwrap()
            .flags(said(in_flags, "power")).unwrap()
            .resolve::<Lamp>().unwrap();
        prop_assert_eq!(loaded.settings.power, in_flags.or(in_environment).or(in_file).unwrap_or(0));
        let origin = loaded.origin("power").to_string();
        let expected = match (in_flags, in_environment, in_file) {
            (Some(_), _, _) => "flag --power",
            (_, Some(_), _) => "environment variable LAMP_POWER",
            (_, _, Some(_)) => "lamp.toml:2",
            _ => "default",
        };
        prop_assert_eq!(origin, expected);
    }

    /// A flag as text and the same value in TOML have equal results.
    #[test]
    fn text_and_toml_have_equal_results(
        power in any::<i32>(), count in any::<i64>(), hours in any::<f64>(), name in "[a-z]{0,6}",
        colour in "red|blue|deep-blue", lit in any::<bool>(), rooms in proptest::collection::vec("[a-z]{1,4}", 0..3),
    ) {
        let values = BTreeMap::from([
            ("power", (power.to_string(), power.to_string())),
            ("count", (count.to_string(), count.to_string())),
            ("hours", (format!("{hours:?}"), hours.to_string())),
            ("name", (format!("{name:?}"), name)),
            ("colour", (format!("{colour:?}"), colour)),
            ("lit", (lit.to_string(), lit.to_string())),
            ("rooms", (format!("{rooms:?}"), rooms.join(","))),
        ]);
        for (key, (toml, text)) in values {
            let by_file = file(&format!("{key} = {toml}"));
            let by_flag = Layers::of::<Lamp>().flags(|asked| (asked == key).then(|| text.clone()));
            match (by_file, by_flag) {
                (Ok(by_file), Ok(by_flag)) => prop_assert_eq!(
                    by_file.resolve::<Lamp>().map(|of| of.settings).map_err(|_| ()),
                    by_flag.resolve::<Lamp>().map(|of| of.settings).map_err(|_| ()),
                ),
                // The same reason, from another origin.
                (Err(Error::Invalid { invalid: one, .. }), Err(Error::Invalid { invalid: other, .. })) => {
                    prop_assert_eq!(one.key, other.key);
                }
                (one, other) => prop_assert!(false, "{} {:?} {:?}", key, one.err(), other.err()),
            }
        }
    }
}

#[test]
fn errors_name_the_setting_the_limit_and_the_origin() {
    let table = [
        (
            "power = 61",
            "lamp.toml:1: `power` is 61, but must be a whole number from -5 to 60",
        ),
        (
            "\n\ncount = -1",
            "lamp.toml:3: `count` is -1, but must be a whole number from 0 to 4294967295",
        ),
        (
            "power = \"much\"",
            "lamp.toml:1: `power` is \"much\", but must be a whole number from -5 to 60",
        ),
        (
            "name = \"lantern\"",
            "lamp.toml:1: `name` has 7 bytes, but must be text of 1 to 4 bytes",
        ),
        (
            "colour = \"blue\"",
            "lamp.toml:1: `colour` is \"blue\", but must be one of `red`, `deep-blue`",
        ),
        (
            "hours = nan",
            "lamp.toml:1: `hours` is nan, but must be a number of at least 0.5",
        ),
        (
            "lit = 1",
            "lamp.toml:1: `lit` is 1, but must be `true` or `false`",
        ),
        (
            "rooms = [1]",
            "lamp.toml:1: `rooms` is [1], but must be a list of strings",
        ),
        (
            "coluor = \"red\"",
            "lamp.toml:1: unknown setting `coluor`; did you mean `colour`?",
        ),
        ("zzz = 1", "lamp.toml:1: unknown setting `zzz`"),
    ];
    for (text, expected) in table {
        assert_eq!(file(text).unwrap_err().to_string(), expected);
    }
    let error = file("lit = true\npower = -1")
        .unwrap()
        .resolve::<Lamp>()
        .unwrap_err();
    assert_eq!(error.to_string(), "lamp.toml:1: `lit` needs `power`");
    let error = file("power = ").unwrap_err().to_string();
    assert!(
        error.starts_with("lamp.toml: ") && error.contains("line 1"),
        "{error}"
    );
}

#[test]
fn an_empty_variable_is_not_set() {
    let loaded = Layers::of::<Lamp>()
        .environment(|_| Some(String::new()))
        .unwrap()
        .resolve::<Lamp>()
        .unwrap();
    assert_eq!(loaded.settings, Lamp::default());
    assert_eq!(loaded.origin("rooms"), &Origin::Default);
}

#[test]
fn common_forms_of_values_are_accepted() {
    let saved_by_windows = "\u{feff}name = \" a \"\r\npower = \"7\"\r\nrooms = \"hall, bath\"\r\n";
    let quoted = |asked: &str| (asked == "LAMP_COUNT").then(|| "\"3\"\r".to_owned());
    let blank = |asked: &str| (asked == "LAMP_HOURS").then(|| "\" \"".to_owned());
    let loaded = file(saved_by_windows)
        .unwrap()
        .environment(|asked| quoted(asked).or_else(|| blank(asked)))
        .unwrap()
        .resolve::<Lamp>()
        .unwrap();
    let expected = Lamp {
        name: Some("a".to_owned()),
        power: 7,
        count: 3,
        rooms: vec!["hall".to_owned(), "bath".to_owned()],
        ..Lamp::default()
    };
    assert_eq!(loaded.settings, expected);
    let told: Vec<_> = loaded.quoted().iter().map(Origin::to_string).collect();
    assert_eq!(told, ["environment variable LAMP_COUNT"]);
}

#[test]
fn a_struct_is_checked_like_a_file() {
    let schema = Schema::of::<Lamp>();
    let check = |change: fn(&mut Lamp)| {
        let mut lamp = Lamp::default();
        change(&mut lamp);
        schema.check(&lamp).map_err(|invalid| invalid.key)
    };
    assert_eq!(check(|_| {}), Ok(()));
    assert_eq!(check(|lamp| lamp.power = 61), Err("power".to_owned()));
    assert_eq!(
        check(|lamp| lamp.hours = Some(0.0)),
        Err("hours".to_owned())
    );
    assert_eq!(
        check(|lamp| (lamp.lit, lamp.power) = (true, -1)),
        Err("lit".to_owned())
    );
}

#[test]
fn the_page_describes_all_settings() {
    let page = Schema::of::<Lamp>().to_markdown();
    let expected = "
## Looks

| setting | default | values | meaning |
|---|---|---|---|
| `name` | not set | text of 1 to 4 bytes | Its name, wrapped in the source. |
| `colour` | `red` | `red`, `deep-blue` | Its colour. `red`: As blood. `deep-blue`: As the sea, also wrapped. |
| `power` | `0` | a whole number from -5 to 60 | Watts. |
| `count` | `0` | a whole number from 0 to 4294967295 | A count. |

## Use

| setting | default | values | meaning |
|---|---|---|---|
| `hours` | not set | a number of at least 0.5 | Hours. |
| `lit` | `false` | `true` or `false` | Whether it is lit. |
| `rooms` | `[]` | a list of strings | Rooms. |
";
    assert_eq!(page, expected);
    assert_eq!(Schema::unsupported_fields::<Lamp>(), [""; 0]);
}

#[test]
fn unsupported_fields_are_reported() {
    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    #[serde(default)]
    struct Nested {
        /// A map.
        map: BTreeMap<String, u32>,
        /// A number.
        number: u32,
    }
    impl Settings for Nested {
        const VARIABLES: &'static str = "N";
    }
    assert_eq!(Schema::unsupported_fields::<Nested>(), ["map"]);
    let schema = Schema::of::<Nested>();
    assert!(matches!(
        schema.get("number").unwrap().kind,
        Kind::Integer { .. }
    ));
    assert!(schema.get("map").is_none());
}
