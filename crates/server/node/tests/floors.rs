//! The modules of the node stand on floors, which `lib.rs` lists. None imports from its own floor
//! or a higher one, so there are no cycles among them.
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
        let directory = src.join(part);
        let list = fs::read_to_string(directory.join("mod.rs")).unwrap_or_default();
        wrong.extend(upward_imports(
            &directory,
            &format!("crate::{part}::"),
            &list,
        ));
    }
    assert_eq!(wrong, [""; 0], "move what is needed to a lower floor");
}

#[test]
fn imports_are_found_in_paths_and_groups_but_not_in_comments() {
    let code = "use crate::{Error, a::{b, c},\n d};\n/// [`crate::e`]\nfn f() -> crate::g::H {}";
    assert_eq!(imports(code, "crate::"), ["Error", "a", "d", "g"]);
    assert_eq!(imports(code, "crate::g::"), ["H"]);
}

/// Checks the modules of `directory`, whose paths begin with `prefix`, against the floors in
/// `list`.
fn upward_imports(directory: &Path, prefix: &str, list: &str) -> Vec<String> {
    let floors = floors(list);
    let exported = exported(list);
    let mut wrong = Vec::new();

    for (module, floor) in &floors {
        let mut sources = files(&directory.join(module));
        sources.extend(files(&directory.join(format!("{module}.rs"))));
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
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let crates = crates.canonicalize().unwrap();
    files(&crates)
        .into_iter()
        .filter(|file| file.extension().is_some_and(|ending| ending == "rs"))
        .filter_map(move |file| {
            let name = file.strip_prefix(&crates).unwrap().display().to_string();
            name.contains("/src/")
                .then(|| (name, fs::read_to_string(file).unwrap()))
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
