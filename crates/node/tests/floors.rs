//! The modules of the node stand on floors, which `lib.rs` lists. None imports from its own floor
//! or a higher one, so there are no cycles among them. The `deprecated` modules of all crates stand
//! above the whole product.
#![allow(clippy::unwrap_used)]

#[path = "floors/message_texts.rs"]
mod message_texts;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn a_module_imports_only_from_lower_floors() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(src.join("lib.rs")).unwrap();
    let parts = floors(&lib);
    assert!(parts["process"] > parts["local"], "{parts:?}");

    let mut wrong = upward_imports(&src, "crate::", &lib);
    for part in parts.keys() {
        let folder = src.join(part);
        let list = fs::read_to_string(folder.join("mod.rs")).unwrap_or_default();
        wrong.extend(upward_imports(&folder, &format!("crate::{part}::"), &list));
    }
    assert_eq!(wrong, [""; 0], "move what is needed to a lower floor");
}

#[test]
fn imports_are_found_in_paths_and_groups_but_not_in_comments() {
    let code = "use crate::{Error, a::{b, c},\n d};\n/// [`crate::e`]\nfn f() -> crate::g::H {}";
    assert_eq!(imports(code, "crate::"), ["Error", "a", "d", "g"]);
    assert_eq!(imports(code, "crate::g::"), ["H"]);
}

/// The compiler warns of each use of a deprecated item, and a warning fails the lints. That guards
/// the `deprecated` modules as long as they mark all their items, and no other module mutes it.
#[test]
fn the_product_uses_nothing_of_a_deprecated_module() {
    for (name, code) in sources() {
        if name.contains("deprecated") {
            // The files of such a folder may share items among themselves.
            let is_inner = name.contains("deprecated/") && !name.ends_with("mod.rs");
            let code = if is_inner {
                code.replace("pub(super) ", "")
            } else {
                code
            };

            let advice = "mark these as `#[deprecated]`, or move them out";
            assert_eq!(unmarked_items(&code), [""; 0], "{name}: {advice}");
        } else {
            assert!(!mutes_deprecation(&code), "{name} allows deprecated items");
        }
    }
}

#[test]
fn unmarked_items_and_muted_warnings_are_found() {
    let code = "pub use a::B;\n#[deprecated]\n#[must_use]\npub fn c() {}\npub(crate) struct D;";
    assert_eq!(unmarked_items(code), ["pub(crate) struct D;"]);

    assert!(mutes_deprecation(
        "#![allow(unused, deprecated)]\nuse a::B;"
    ));
    assert!(!mutes_deprecation("#[allow(deprecated)]\npub use a::B;"));
}

/// Returns the visible items that lack the attribute `deprecated`, except re-exports and fields.
fn unmarked_items(code: &str) -> Vec<&str> {
    let mut unmarked = Vec::new();
    let mut is_marked = false;

    for line in code.lines().map(str::trim) {
        if line.starts_with("#[deprecated") {
            is_marked = true;
        } else if word(line) == "pub" && !line.starts_with("pub use ") && !line.ends_with(',') {
            if !is_marked {
                unmarked.push(line);
            }
            is_marked = false;
        }
    }
    unmarked
}

/// Returns whether the code allows deprecated items, other than for a re-export, or for the crypto
/// provider that rustls has deprecated.
fn mutes_deprecation(code: &str) -> bool {
    code.lines().zip(code.lines().skip(1)).any(|(line, next)| {
        let mutes = line.contains("[allow(") || line.contains("[expect(");
        let is_excused = next.starts_with("pub use ") || next.contains("provider()");
        mutes && line.contains("deprecated") && !is_excused
    })
}

/// Checks the modules of `folder`, whose paths begin with `prefix`, against the floors in `list`.
fn upward_imports(folder: &Path, prefix: &str, list: &str) -> Vec<String> {
    let floors = floors(list);
    let exported = exported(list);
    let mut wrong = Vec::new();

    for (module, floor) in &floors {
        let mut sources = files(&folder.join(module));
        sources.extend(files(&folder.join(format!("{module}.rs"))));
        assert!(!sources.is_empty(), "{module} has no file");

        for file in sources {
            for name in imports(&fs::read_to_string(&file).unwrap(), prefix) {
                let other = exported.get(&name).unwrap_or(&name);
                if other != module && floors.get(other).is_some_and(|its| its >= floor) {
                    wrong.push(format!("{} imports {other}", file.display()));
                }
            }
        }
    }
    wrong
}

/// Returns the floor of each module that is listed with a comment.
fn floors(list: &str) -> BTreeMap<String, usize> {
    let mut floors = BTreeMap::new();
    for (floor, paragraph) in list.split("\n\n").enumerate() {
        let modules = paragraph
            .lines()
            .filter(|line| line.contains("; // "))
            .filter_map(|line| line.split_once("mod "));
        floors.extend(modules.map(|(_, rest)| (word(rest), floor)));
    }
    floors
}

/// Returns the module of each name that the crate exports.
fn exported(lib: &str) -> BTreeMap<String, String> {
    let mut modules = BTreeMap::new();
    for rest in lib.split(" use ").skip(1) {
        let path = rest.split(';').next().unwrap_or_default();
        let names = path
            .rsplit("::")
            .next()
            .unwrap_or_default()
            .split(['{', ',']);
        modules.extend(names.map(|name| (word(name), word(path))));
    }
    modules
}

/// Returns the names that follow `prefix` in the code.
fn imports(code: &str, prefix: &str) -> Vec<String> {
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let mut names = Vec::new();
    for path in code.split(prefix).skip(1) {
        names.push(word(path));
        let mut depth = 0;
        for (at, sign) in path.char_indices() {
            depth += i32::from(sign == '{') - i32::from(sign == '}');
            match (depth, sign) {
                (0, _) => break,
                (1, '{' | ',') => names.push(word(&path[at + 1..])),
                _ => {}
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn word(text: &str) -> String {
    let signs = text.trim_start().chars();
    signs
        .take_while(|sign| sign.is_alphanumeric() || *sign == '_')
        .collect()
}

/// Returns the source files of all crates: the path below `crates`, and the code.
fn sources() -> impl Iterator<Item = (String, String)> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    fs::read_dir(crates)
        .unwrap()
        .flat_map(|entry| files(&entry.unwrap().path().join("src")))
        .filter(|file| file.extension().is_some_and(|ending| ending == "rs"))
        .map(move |file| {
            let name = file.strip_prefix(crates).unwrap().display().to_string();
            (name, fs::read_to_string(file).unwrap())
        })
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files(&entry.path()))
            .collect(),
        Err(_) => path
            .is_file()
            .then(|| path.to_owned())
            .into_iter()
            .collect(),
    }
}
