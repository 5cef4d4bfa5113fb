//! Makes two folders equal. Hashes find the files that differ, so only those are read and copied,
//! however many there are. Of two versions, the newer one wins; deleted files come back.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;

use dynamokv_antientropy::{HashTrees, Item, Listing, ListingDiff, Prefix, TreeDiff};
use dynamokv_ring::Token;
use xxhash_rust::xxh3::xxh3_128;

/// The files of a folder, with a hash tree over them.
struct Folder {
    /// The files, in the order of their tokens.
    files: BTreeMap<(Token, String), u128>,
    trees: HashTrees,
}

impl Folder {
    fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let mut files = BTreeMap::new();
        let trees = HashTrees::new(true);
        for entry in fs::read_dir(path)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let token = Token::of(b"", name.as_bytes());

            // One hash covers name and content. The trees combine hashes by XOR, so with two
            // separate hashes, the same change to two files would cancel out.
            let content = fs::read(path.join(&name))?;
            let hash = xxh3_128(&[name.as_bytes(), b"\0", &content].concat());
            trees.change(token, None, Some(hash));
            files.insert((token, name), hash);
        }
        Ok(Self { files, trees })
    }

    /// The files whose tokens are in the ranges.
    fn within(
        &self,
        listing: impl Fn(Token) -> bool,
    ) -> impl Iterator<Item = (&(Token, String), &u128)> {
        self.files
            .iter()
            .filter(move |((token, _), _)| listing(*token))
    }
}

/// Returns the names of the files that differ. Over a network, `theirs` answers two kinds of requests.
fn differing(ours: &Folder, theirs: &Folder) -> Result<Vec<String>, Box<dyn Error>> {
    let mut diff = TreeDiff::new(&ours.trees, [Prefix::ROOT]);
    while let Some(asked) = diff.ask(&ours.trees) {
        let sums = theirs.trees.sums(&asked)?;
        diff.answered(&ours.trees, &asked, &sums)?;
    }
    let ranges = diff.into_ranges();

    let files = ours.within(|token| ranges.contains(token));
    let items = files
        .map(|((token, _), hash)| Item {
            token: *token,
            hash: *hash,
        })
        .collect();
    let listing = Listing::new(ranges, items, usize::MAX)?;
    let mut diff = ListingDiff::new(&listing);
    for ((token, name), hash) in theirs.within(|token| listing.ranges().contains(token)) {
        let _ = diff.add_local(*token, *hash, name.len(), name.clone());
    }
    let difference = diff.finish();
    let only_ours = ours.within(|token| difference.wanted.contains(&token));
    let mut names: Vec<String> = only_ours.map(|((_, name), _)| name.clone()).collect();
    names.extend(difference.entries);
    names.sort();
    names.dedup();
    Ok(names)
}

/// Makes the folders equal, and returns the names of the copied files.
fn sync(one: &Path, other: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let names = differing(&Folder::read(one)?, &Folder::read(other)?)?;
    for name in &names {
        let changed =
            |folder: &Path| fs::metadata(folder.join(name)).and_then(|file| file.modified());
        let (from, to) = match (changed(one), changed(other)) {
            (Ok(ours), Ok(theirs)) if ours < theirs => (other, one),
            (Err(_), _) => (other, one),
            _ => (one, other),
        };
        fs::copy(from.join(name), to.join(name))?;
    }
    Ok(names)
}

fn main() -> Result<(), Box<dyn Error>> {
    let root = std::env::temp_dir().join(format!("folder-sync-{}", std::process::id()));
    let [one, other] = ["one", "other"].map(|name| root.join(name));
    for folder in [&one, &other] {
        fs::create_dir_all(folder)?;
        for number in 0..500 {
            fs::write(
                folder.join(format!("{number}.txt")),
                format!("page {number}"),
            )?;
        }
    }
    println!("equal folders: {} files copied", sync(&one, &other)?.len());

    fs::write(one.join("new.txt"), "only here")?;
    fs::write(other.join("7.txt"), "page seven")?;
    println!("copied: {}", sync(&one, &other)?.join(", "));
    println!(
        "then: {} files differ",
        differing(&Folder::read(&one)?, &Folder::read(&other)?)?.len()
    );
    Ok(fs::remove_dir_all(root)?)
}
