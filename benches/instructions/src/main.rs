//! The instructions and allocations of the hot paths, counted by callgrind, beside those that were
//! accepted. benches/instructions/run.sh runs it.
//!
//! | command | what it does |
//! |---|---|
//! | `check FILE` | fails if a path takes 5 % more or less than the file says, is new, or is gone |
//! | `accept FILE` | writes what is counted |
//! | `profile PATH FILE` | counts one path, and keeps the output of callgrind in the file |
//! | `run PATH` | only does what is counted |

mod paths;
mod requests;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::process::{Command, ExitCode};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::paths::Path;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The functions of that allocator whose calls count as allocations.
const ALLOCATING: [&str; 8] = [
    "mi_malloc",
    "mi_malloc_aligned",
    "mi_realloc",
    "mi_realloc_aligned",
    "mi_wmalloc_small",
    "mi_wzalloc_small",
    "mi_zalloc",
    "mi_zalloc_aligned",
];

/// Keeps `memcpy` and `memset` from `rep`, which callgrind counts as an instruction for each byte.
const NO_REP: &str =
    "glibc.cpu.x86_rep_movsb_threshold=0x10000000:glibc.cpu.x86_rep_stosb_threshold=0x10000000";

type Result<T = (), E = Box<dyn Error>> = std::result::Result<T, E>;
/// Instructions or allocations of 100 rounds, by path.
type Counts = BTreeMap<String, u64>;

fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["run", name] => {
            let ((_, path), _) = find(name)?;
            path()?;
        }
        ["profile", name, file] => {
            let (_, rounds) = find(name)?;
            let (instructions, allocations) = count(name, rounds, file)?;
            println!("100 rounds: {instructions} instructions, {allocations} allocations");
            println!("the profile of {rounds} rounds: callgrind_annotate {file}");
        }
        ["accept", file] => fs::write(file, text(&count_all()?)?)?,
        ["check", file] => {
            let accepted = toml::from_str(&fs::read_to_string(file)?)?;
            return Ok(check(&accepted, &count_all()?));
        }
        _ => return Err("usage: instructions check FILE | accept FILE | profile PATH FILE".into()),
    }
    Ok(ExitCode::SUCCESS)
}

/// Every path with its number of rounds. No test calls this, so that tests compile no node here.
fn all() -> impl Iterator<Item = (Path, usize)> {
    let parts = paths::PATHS.map(|path| (path, paths::ROUNDS));
    let requests = requests::PATHS.map(|path| (path, requests::ROUNDS));
    parts.into_iter().chain(requests)
}

fn find(name: &str) -> Result<(Path, usize)> {
    let found = all().find(|((known, _), _)| *known == name);
    let names: Vec<&str> = all().map(|((name, _), _)| name).collect();
    Ok(found.ok_or_else(|| format!("{name:?} is no path; the paths are {names:?}"))?)
}

// -- Counting

fn count_all() -> Result<Counted> {
    let mut counted = Counted {
        processor: std::env::consts::ARCH.to_owned(),
        instructions: Counts::new(),
        allocations: Counts::new(),
    };
    for ((name, _), rounds) in all() {
        let (instructions, allocations) = count(name, rounds, NamedTempFile::new()?)?;
        counted.instructions.insert(name.to_owned(), instructions);
        counted.allocations.insert(name.to_owned(), allocations);
    }
    Ok(counted)
}

/// Runs one path, in a process of its own, under the profiler, which writes to `file`. Returns the
/// instructions and the allocations of 100 rounds.
fn count(name: &str, rounds: usize, file: impl AsRef<std::path::Path>) -> Result<(u64, u64)> {
    if !cfg!(feature = "mimalloc") {
        return Err("counting needs `mimalloc`: run benches/instructions/run.sh".into());
    }
    let output = Command::new("valgrind")
        .env("GLIBC_TUNABLES", NO_REP)
        .args(["--tool=callgrind", "--quiet", "--dump-instr=yes"])
        .args(["--compress-strings=no", "--compress-pos=no"])
        .arg(format!("--callgrind-out-file={}", file.as_ref().display()))
        .args(["--collect-atstart=no", "--toggle-collect=*counted_path*"])
        .arg(std::env::current_exe()?)
        .args(["run", name])
        .output()
        .map_err(|error| format!("valgrind: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{name} has failed: {said}").into());
    }
    let profile = fs::read_to_string(&file)?;
    let instructions = instructions(&profile).filter(|count| *count > 0);
    let instructions = instructions.ok_or_else(|| format!("{name}: nothing was counted"))?;
    let of_100 = |count| count * 100 / rounds as u64;
    Ok((of_100(instructions), of_100(allocations(&profile))))
}

fn instructions(profile: &str) -> Option<u64> {
    let mut lines = profile.lines();
    lines.find_map(|line| line.strip_prefix("totals: ")?.parse().ok())
}

/// Returns how often the first instruction of an allocating function was counted. The numbers of
/// calls in a profile would not do: they include those outside of the counted path.
fn allocations(profile: &str) -> u64 {
    let of_function = |name| {
        let blocks = profile.split("\nfn=").map(str::lines);
        let own = blocks.filter_map(|mut lines| (lines.next() == Some(name)).then_some(lines));
        let (_, count) = own.flatten().filter_map(address_and_count).min()?;
        Some(count)
    };
    ALLOCATING.into_iter().filter_map(of_function).sum()
}

/// Parses the line of an instruction: `0xADDRESS LINE COUNT`.
fn address_and_count(line: &str) -> Option<(u64, u64)> {
    let mut fields = line.strip_prefix("0x")?.split(' ');
    let address = u64::from_str_radix(fields.next()?, 16).ok()?;
    Some((address, fields.nth(1)?.parse().ok()?))
}

// -- Comparing

/// The counts of all paths, as the file has them.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Counted {
    /// Counts of other processors cannot be compared.
    processor: String,
    instructions: Counts,
    allocations: Counts,
}

fn text(counted: &Counted) -> Result<String> {
    Ok(HEAD.to_owned() + &toml::to_string(counted)?)
}

fn check(accepted: &Counted, counted: &Counted) -> ExitCode {
    let mut lines = Vec::new();
    for (unit, accepted, counted) in [
        (
            "instructions",
            &accepted.instructions,
            &counted.instructions,
        ),
        ("allocations", &accepted.allocations, &counted.allocations),
    ] {
        println!("{unit} of 100 rounds");
        for (path, count) in counted {
            let before = accepted.get(path).filter(|before| **before > 0);
            let change = before.map_or(String::new(), |before| {
                format!("{:+.2} %", (*count as f64 / *before as f64 - 1.0) * 100.0)
            });
            println!("  {path:16} {count:>12} {change:>12}");
        }
        lines.extend(differences(unit, accepted, counted));
    }
    if accepted.processor != counted.processor {
        let processor = &accepted.processor;
        println!("the accepted counts are those of {processor}: nothing to compare with here");
        return ExitCode::SUCCESS;
    }
    if lines.is_empty() {
        return ExitCode::SUCCESS;
    }
    for line in lines {
        eprintln!("{line}");
    }
    eprintln!(
        "if it must be so: `benches/instructions/run.sh accept`, in the commit of the change"
    );
    ExitCode::FAILURE
}

/// What must be acknowledged.
fn differences(unit: &str, accepted: &Counts, counted: &Counts) -> Vec<String> {
    let mut lines = Vec::new();
    for (path, count) in counted {
        match accepted.get(path) {
            None => lines.push(format!("{path}: is new, with {count} {unit}")),
            Some(before) if count.abs_diff(*before) * 100 > before * TOLERANCE_PERCENT => {
                lines.push(format!("{path}: {count} {unit}, {before} were accepted"));
            }
            Some(_) => {}
        }
    }
    let gone = accepted.keys().filter(|path| !counted.contains_key(*path));
    lines.extend(gone.map(|path| format!("{path}: is not counted any more")));
    lines
}

const TOLERANCE_PERCENT: u64 = 5;
const HEAD: &str = "# The counts of 100 rounds of each hot path, written by `benches/instructions/run.sh accept`.\n";

#[cfg(test)]
mod tests {
    use super::*;

    fn of(counts: &[(&str, u64)]) -> Counts {
        let each = counts.iter();
        each.map(|(path, count)| ((*path).to_owned(), *count))
            .collect()
    }

    #[test]
    fn up_to_a_twentieth_more_or_less_is_no_difference() {
        let accepted = of(&[("join", 10_000)]);
        for count in [9_500, 10_000, 10_500] {
            let lines = differences("instructions", &accepted, &of(&[("join", count)]));
            assert_eq!(lines, [""; 0], "{count}");
        }
        for count in [0, 9_499, 10_501, 20_000] {
            let lines = differences("instructions", &accepted, &of(&[("join", count)]));
            assert_eq!(
                lines,
                [format!("join: {count} instructions, 10000 were accepted")]
            );
        }
    }

    #[test]
    fn paths_that_come_or_go_are_differences() {
        let lines = differences("instructions", &of(&[("a", 1)]), &of(&[("b", 2)]));
        assert_eq!(
            lines,
            [
                "b: is new, with 2 instructions",
                "a: is not counted any more"
            ]
        );
    }

    #[test]
    fn what_was_accepted_is_read_back() {
        let accepted = Counted {
            processor: "x86_64".to_owned(),
            instructions: of(&[("a", 1), ("b b", u64::from(u32::MAX) + 1)]),
            allocations: of(&[("a", 0), ("b b", 2)]),
        };
        let read: Counted = toml::from_str(&text(&accepted).unwrap()).unwrap();
        assert_eq!(read, accepted);
    }

    #[test]
    fn the_sums_are_found_in_a_profile() {
        let profile = "events: Ir\nfn=put\n0x10 7 20\n\
            cfn=mi_malloc_aligned\ncalls=8 0xa0 0 \n0x14 8 90\n\
            fn=mi_free\n0x90 0 5\n\
            fn=mi_malloc_aligned\n0xa4 0 2\n0xa0 0 3\n\
            fn=mi_realloc_aligned\n0xb0 0 10\ncfn=other\ncalls=12 0xc0 0 \n0xb0 0 500\n\
            totals: 6125\n";
        assert_eq!(instructions(profile), Some(6_125));
        assert_eq!(allocations(profile), 13);
        assert_eq!((instructions(""), allocations("")), (None, 0));
    }

    #[test]
    fn every_path_without_nodes_can_be_taken() {
        for (_, path) in paths::PATHS {
            path().unwrap();
        }
    }
}
