//! Tables and links of the documentation match the code.
#![allow(clippy::unwrap_used)]

mod map;

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use dynamokv::gossip::Stage;
use dynamokv::ring::{ReadRing, WriteRings};

fn row(stage: Option<Stage>) -> String {
    let writes = match Stage::writes_to(stage) {
        WriteRings::Current => "current",
        WriteRings::Both => "both",
        WriteRings::Next => "next",
    };
    let reads = match Stage::reads_from(stage) {
        ReadRing::Current => "current",
        ReadRing::Next => "next",
    };
    let Some(stage) = stage else {
        return format!("| (none) | | {writes} | {reads} | | |");
    };
    let before = stage
        .before()
        .map_or(String::new(), |before| before.to_string());
    let duty = stage.duty();
    let invariant = stage.invariant();
    format!("| {stage} | {duty} | {writes} | {reads} | {before} | {invariant} |")
}

#[test]
fn each_reason_of_a_failure_is_explained() {
    let page = std::fs::read_to_string("docs/reference/errors.md").unwrap();
    for name in dynamokv::api::Reason::ALL
        .iter()
        .map(|reason| reason.name())
    {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn the_table_of_stages_is_that_of_the_code() {
    let page = std::fs::read_to_string("docs/internals/membership-changes.md").unwrap();
    let rows = std::iter::once(None).chain(Stage::ALL.map(Some)).map(row);
    let rows = rows.collect::<Vec<_>>().join("\n");
    assert!(
        page.contains(&rows),
        "the page must have these rows:\n{rows}"
    );
}

/// Directories that the pages and comments speak of.
const DIRECTORIES: [&str; 10] = [
    "src", "crates", "tests", "docs", "benches", "deploy", "scripts", "examples", "proto",
    "clients",
];

/// All files below the directory whose names have one of the endings.
fn files(directory: &Path, endings: &[&str], found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let is_generated = ["node_modules", "dist", "build", "target"]
            .iter()
            .any(|name| path.ends_with(name));
        if path.is_dir() && !is_generated {
            files(&path, endings, found);
        } else if endings
            .iter()
            .any(|ending| path.to_string_lossy().ends_with(ending))
        {
            found.push(path);
        }
    }
}

fn files_of_the_project(endings: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for directory in DIRECTORIES {
        files(Path::new(directory), endings, &mut found);
    }
    found
}

#[test]
fn no_value_gets_into_a_printed_command_unquoted() {
    let mut sources = Vec::new();
    files(Path::new("crates"), &[".rs"], &mut sources);
    sources.retain(|path| path.iter().any(|part| part == "src"));

    for path in sources {
        let source = std::fs::read_to_string(&path).unwrap();
        for rest in source.split("`dynamokv ").skip(1) {
            let command = rest.split('`').next().unwrap();
            let path = path.display();
            assert!(!command.contains('{'), "{path}: use `command!`: {command}");
        }
    }
}

/// The text without blocks of code.
fn prose(page: &str) -> String {
    let parts = page.split("```").step_by(2);
    parts.collect()
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> HashSet<String> {
    let prose = prose(page);
    let headings = prose.lines().filter(|line| line.starts_with('#'));
    headings
        .map(|heading| {
            let text = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = text
                .chars()
                .filter(|letter| letter.is_alphanumeric() || "-_ ".contains(*letter));
            kept.collect::<String>().replace(' ', "-")
        })
        .collect()
}

/// The targets of the links that stay within the repository.
fn local_links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
        .filter(|link| !link.contains("://"))
}

/// Says why a link of a page leads nowhere. The link is relative to `directory`.
fn broken_link(page: &Path, directory: &Path, link: &str) -> Option<String> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => directory.join(file),
    };
    if !target.exists() {
        return Some(format!("{}: no file {link}", page.display()));
    }
    let is_there =
        anchor.is_empty() || anchors(&std::fs::read_to_string(&target).unwrap()).contains(anchor);
    (!is_there).then(|| format!("{}: no heading {link}", page.display()))
}

#[test]
fn every_link_and_path_of_a_page_leads_somewhere() {
    let mut pages = files_of_the_project(&[".md"]);
    pages.extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(PathBuf::from));
    let mut broken = Vec::new();
    for page in &pages {
        let text = prose(&std::fs::read_to_string(page).unwrap());
        let directory = page.parent().unwrap();
        broken.extend(local_links(&text).filter_map(|link| broken_link(page, directory, link)));

        let names = text.split('`').skip(1).step_by(2);
        let paths = names.filter(|name| {
            let is_plain = !name.contains(|letter: char| " *{<".contains(letter));
            is_plain
                && DIRECTORIES
                    .iter()
                    .any(|directory| name.starts_with(&format!("{directory}/")))
        });
        for path in paths {
            // A crate's own page counts from the crate.
            if !Path::new(path).exists() && !directory.join(path).exists() {
                broken.push(format!("{}: no file `{path}`", page.display()));
            }
        }
    }
    assert!(pages.len() > 30, "{pages:?}");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn the_index_lists_every_page() {
    let docs = Path::new("docs");
    let index = docs.join("README.md");

    let text = std::fs::read_to_string(&index).unwrap();
    let listed: HashSet<PathBuf> = local_links(&text)
        .map(|link| docs.join(link.split('#').next().unwrap()))
        .collect();

    let mut pages = Vec::new();
    files(docs, &[".md"], &mut pages);
    pages.retain(|page| *page != index && !listed.contains(page));
    assert!(pages.is_empty(), "the index lacks {pages:?}");
}

/// The pages of the manual that a source file names, each with its anchor if it has one.
fn named_pages(source: &str) -> impl Iterator<Item = &str> {
    let ends_name = |letter: char| !(letter.is_ascii_alphanumeric() || "/-_.#".contains(letter));
    source
        .match_indices("docs/")
        .filter_map(move |(at, _)| source[at..].split(ends_name).next())
        .map(|name| name.trim_end_matches('.'))
        .filter(|name| name.ends_with(".md") || name.contains(".md#"))
}

#[test]
fn sources_name_pages_and_headings_that_exist() {
    let endings = [
        ".rs", ".proto", ".sh", ".py", ".ts", ".js", ".html", ".json", ".toml", ".yaml", ".yml",
        ".service",
    ];
    let mut sources = files_of_the_project(&endings);
    sources.extend([".ci/run", "Dockerfile", "docker-compose.yml"].map(PathBuf::from));

    let mut broken = Vec::new();
    let mut named = 0;
    for source in &sources {
        let text = std::fs::read_to_string(source).unwrap();
        for link in named_pages(&text) {
            named += 1;
            broken.extend(broken_link(source, Path::new("."), link));
        }
    }

    assert!(named > 10, "{named}");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn the_page_of_a_crate_has_no_link_that_rustdoc_cannot_follow() {
    for manifest in files_of_the_project(&["/Cargo.toml"]) {
        let page = manifest.with_file_name("README.md");
        if !page.starts_with("crates") {
            continue;
        }

        let text = prose(&std::fs::read_to_string(&page).unwrap());
        let to_file = local_links(&text).find(|link| !link.starts_with('#'));
        assert_eq!(to_file, None, "{}", page.display());
    }
}
