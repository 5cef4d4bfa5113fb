//! The modules of the node stand on floors, which `lib.rs` lists. None imports from its own floor
//! or a higher one, so there are no cycles among them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn a_module_imports_only_from_lower_floors() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(src.join("lib.rs")).unwrap();
    let floors = floors(&lib);
    let exported = exported(&lib);
    let mut wrong = Vec::new();
    for (module, floor) in &floors {
        let files = [
            files(&src.join(module)),
            files(&src.join(format!("{module}.rs"))),
        ]
        .concat();
        assert!(!files.is_empty(), "{module} has no file");
        for file in files {
            for name in imports(&fs::read_to_string(&file).unwrap()) {
                let other = exported.get(&name).unwrap_or(&name);
                if other != module && floors.get(other).is_some_and(|its| its >= floor) {
                    wrong.push(format!("{} imports {other}", file.display()));
                }
            }
        }
    }
    assert!(floors["node"] > floors["config"], "{floors:?}");
    assert_eq!(wrong, [""; 0], "move what is needed to a lower floor");
}

#[test]
fn imports_are_found_in_paths_and_groups_but_not_in_comments() {
    let code = "use crate::{Error, a::{b, c},\n d};\n/// [`crate::e`]\nfn f() -> crate::g::H {}";
    assert_eq!(imports(code), ["Error", "a", "d", "g"]);
}

/// Returns the floor of each module.
fn floors(lib: &str) -> BTreeMap<String, usize> {
    let mut floors = BTreeMap::new();
    for (floor, paragraph) in lib.split("\n\n").enumerate() {
        let modules = paragraph
            .lines()
            .filter_map(|line| line.strip_prefix("mod "));
        floors.extend(modules.map(|rest| (word(rest), floor)));
    }
    floors
}

/// Returns the module of each name that the crate exports.
fn exported(lib: &str) -> BTreeMap<String, String> {
    let mut modules = BTreeMap::new();
    for rest in lib.split("pub use ").skip(1) {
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

/// Returns the names that follow `crate::` in the code.
fn imports(code: &str) -> Vec<String> {
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let mut names = Vec::new();
    for path in code.split("crate::").skip(1) {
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
