//! An import believes gzip only as far as its checksums do.

use std::fs::{self, File};
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::program::{Dynamokv, exit, single};

/// Returns a member that has the text as it is, so that a test can change a letter.
fn member(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_or_pipe_writes_nothing() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let value = "v".repeat(100);
    let rows: String = (0..600).map(|key| format!("k{key},{value}\n")).collect();
    let mut packed = member(&format!("key,value\n{rows}"));
    let first_key = packed.windows(3).position(|it| it == b"k0,").unwrap();
    packed[first_key] ^= 1;

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &packed).unwrap();
    let named = shell.run(&["import", file.path().to_str().unwrap()]).await;
    let mut redirected = shell.command(&["import"]);
    redirected.stdin(File::open(&file).unwrap());
    let piped = shell.run_with_input(&["import"], &packed).await;
    for output in [named, redirected.output().await.unwrap(), piped] {
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("nothing was written"), "{said}");
        assert_eq!(exit(&output), 1);
    }
    assert_eq!(shell.text(&["export"]).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_accepts_what_gzip_accepts() {
    let node = single().await;
    let shell = Dynamokv::through([node.address()]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let first = member("key,value\na,1\nb,");
    let second = member("2\n");

    for (rest, is_sound) in [
        (&[&second[..]][..], true),
        (&[&member(""), &second, &[0]], true),
        (&[&second, &[0; 20_000]], true),
        (&[&[0; 512], &second], false),
        (&[&second, b"\n"], false),
        (&[&second, b"\x1f"], false),
        (&[&second[1..]], false),
        (&[&second[..second.len() - 1]], false),
    ] {
        let packed = [first.clone(), rest.concat()].concat();
        fs::write(&file, &packed).unwrap();
        let named = shell.run(&["import", path]).await;
        let piped = shell.run_with_input(&["import"], &packed).await;
        for output in [named, piped] {
            assert_eq!(exit(&output), i32::from(!is_sound), "{output:?}");
        }
    }
    assert_eq!(shell.text(&["get", "b"]).await, "2\n");
}
