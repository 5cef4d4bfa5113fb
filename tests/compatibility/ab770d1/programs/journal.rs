//! A journal on the engine `log` reads a range of its entries after a restart.

use std::ops::Bound::{Excluded, Included};

use dynamokv_storage::{Batch, Engine, Family, LogEngine, LogOptions};

#[test]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let temporary = tempfile::tempdir()?;
    let folder = temporary.path().join("journal");
    let readings = Family::new("readings")?;
    let open = || LogEngine::open(&folder, [readings.clone()], &LogOptions::default());

    let journal = open()?;
    let mut batch = Batch::new();
    batch.put(&readings, "cellar/09:10", "11.5");
    batch.put(&readings, "attic/09:00", "24.0");
    batch.put(&readings, "cellar/09:00", "11.2");
    journal.write(batch)?;
    journal.sync()?;
    drop(journal);

    let journal = open()?;
    let cellar = (Included(&b"cellar/"[..]), Excluded(&b"cellar0"[..]));
    let mut values = Vec::new();
    for entry in journal.snapshot().range(&readings, cellar)? {
        let (_, value) = entry?;
        values.push(value.escape_ascii().to_string());
    }
    assert_eq!(values, ["11.2", "11.5"]);
    Ok(())
}
