//! The map in `crates/README.md` is true: it lists each folder and crate, and no folder depends on
//! a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::local_links;

const MAP: &str = "crates/README.md";

/// A crate of the product.
struct Crate {
    /// Its path below `crates`.
    path: String,
    /// The packages that it needs, without those that only its tests need.
    needs: Vec<String>,
}

impl Crate {
    fn folder(&self) -> &str {
        self.path.split('/').next().unwrap()
    }
}

#[test]
fn the_map_lists_each_folder_and_crate() {
    let map = fs::read_to_string(MAP).unwrap();
    let links: BTreeSet<&str> = local_links(&map).collect();
    let crates = crates();

    let folders: BTreeSet<&str> = crates.values().map(Crate::folder).collect();
    assert_eq!(folders, BTreeSet::from_iter(listed_folders(&map)));

    for (name, it) in &crates {
        assert!(links.contains(it.path.as_str()), "the map lacks {name}");
    }
}

#[test]
fn no_folder_depends_on_a_later_one() {
    let map = fs::read_to_string(MAP).unwrap();
    let mut folders = listed_folders(&map);
    let crates = crates();
    assert_eq!(upward_dependencies(&crates, &folders), [""; 0]);

    // The check itself must notice a wrong order.
    folders.reverse();
    let wrong = upward_dependencies(&crates, &folders);
    assert!(wrong.contains(&"dynamokv-storage needs dynamokv-ring".to_owned()));
}

fn upward_dependencies(crates: &BTreeMap<String, Crate>, folders: &[&str]) -> Vec<String> {
    let row = |it: &Crate| folders.iter().position(|folder| *folder == it.folder());
    let mut wrong = Vec::new();

    for (name, it) in crates {
        for needed in &it.needs {
            // A package outside `crates`, such as the test kit, has no place in the product.
            if crates.get(needed).is_none_or(|other| row(other) > row(it)) {
                wrong.push(format!("{name} needs {needed}"));
            }
        }
    }
    wrong
}

/// Returns the folders in the order of the map's first table.
fn listed_folders(map: &str) -> Vec<&str> {
    let rows = map.lines().filter(|line| line.starts_with("| ["));
    rows.filter_map(|row| local_links(row).next()).collect()
}

/// Returns the crates of the product by their package names.
fn crates() -> BTreeMap<String, Crate> {
    let arguments = ["metadata", "--no-deps", "--format-version=1"];
    let output = Command::new(env!("CARGO")).args(arguments).output();
    let metadata: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();

    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let root = Path::new(&text(&metadata["workspace_root"])).join("crates");
    let mut crates = BTreeMap::new();

    for package in metadata["packages"].as_array().unwrap() {
        let name = text(&package["name"]);
        let manifest = text(&package["manifest_path"]);
        let path = match Path::new(&manifest).parent().unwrap().strip_prefix(&root) {
            Ok(path) => path.display().to_string(),
            // The root package only exports the node.
            Err(_) if name == "dynamokv" => "server".to_owned(),
            Err(_) => continue,
        };

        let dependencies = package["dependencies"].as_array().unwrap().iter();
        let ours = dependencies.filter(|it| it["path"].is_string() && it["kind"] != "dev");
        let needs = ours.map(|it| text(&it["name"])).collect();
        crates.insert(name, Crate { path, needs });
    }
    crates
}
