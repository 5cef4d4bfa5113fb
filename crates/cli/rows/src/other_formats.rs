//! Recognises files that an import cannot read, such as workbooks, archives and the dumps of other
//! stores. Each function returns an error message that says how to convert the file.

const RECIPES: &str =
    "convert it as docs/guides/backup.md shows in \"Import from etcd, Consul or DynamoDB\"";

/// Returns the cause if the first bytes of a file are no text that the reader takes.
pub(crate) fn of_bytes(sample: &[u8]) -> Option<&'static str> {
    Some(match sample {
        [b'P', b'K', 3, 4, ..] => {
            "the file is an xlsx workbook or a zip archive; save it as CSV, or unpack it"
        }
        [0xD0, 0xCF, 0x11, 0xE0, ..] => "the file is an xls workbook; save it as CSV",
        [0x1F, 0x8B, ..] => "the file is compressed with gzip; unpack it with `gzip -dc`",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => {
            "the file is compressed with zstd; unpack it with `zstd -dc`"
        }
        _ if is_redis_dump(sample) => {
            "the file is a dump of Redis; load it by `redis-server --dir DIRECTORY --dbfilename FILE \
             --bind 127.0.0.1 --port 6390`, and import redis://127.0.0.1:6390"
        }
        _ if sample.starts_with(b"*2\r\n$6\r\nSELECT\r\n") => {
            "the file is an append-only file of Redis; start redis-server with it, and import \
             redis://HOST:PORT"
        }
        [0xFF, 0xFE, 0, 0, ..]
        | [0, 0, 0xFE, 0xFF, ..]
        | [1..=255, 0, 0, 0, ..]
        | [0, 0, 0, 1..=255, ..] => "the file is UTF-32; save it as UTF-8",
        _ => return None,
    })
}

/// Recognises an RDB file by its name and version, and a first opcode that is no text in UTF-8.
fn is_redis_dump(sample: &[u8]) -> bool {
    let has_name = sample.starts_with(b"REDIS0") || sample.starts_with(b"VALKEY");
    has_name && matches!(sample.get(8..10), Some([b'0'..=b'9', 0xFA..=0xFF]))
}

/// Returns the cause if the fields of a first JSON object are those that another store exports. They
/// look like keys and values, but would be stored in their encoded form.
pub(crate) fn of_fields(names: &[String]) -> Option<String> {
    let has = |wanted: &str| names.iter().any(|name| name == wanted);

    let export = if has("key") && has("flags") && has("value") {
        "Consul, whose values are base64"
    } else if has("header") && has("kvs") || has("key") && has("mod_revision") {
        "etcd, whose keys and values are base64"
    } else if has("Item") && names.len() == 1 || has("Items") && has("ScannedCount") {
        "DynamoDB, whose values have type tags"
    } else {
        return None;
    };
    Some(format!("the file is an export of {export}; {RECIPES}"))
}

/// Returns the cause for a file that is one JSON array.
pub(crate) fn of_array() -> String {
    format!(
        "the file is a JSON array, not JSON Lines; if it is an export of Consul, {RECIPES}, and \
         otherwise with `jq -c '.[]'`"
    )
}
