//! Unpacks a gzip file (RFC 1952) for an import. It accepts what `gzip -t` accepts: *members*, the
//! compressed streams of a file, and then only zeros.
//!
//! The whole file is checked before any row is returned. The checksum of a member follows its data,
//! and damaged data can unpack to well-formed rows.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read, Seek, SeekFrom};

use flate2::bufread::GzDecoder;

const MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Returns the text of a file or a pipe, after it has checked all of a gzip. The content decides what
/// is gzip, since earlier releases have exported plain text as `.gz`.
pub(super) fn unpacked(mut file: File) -> io::Result<Box<dyn Read + Send>> {
    let mut start = Vec::new();
    (&file).take(MAGIC.len() as u64).read_to_end(&mut start)?;
    if start != MAGIC {
        return Ok(Box::new(Cursor::new(start).chain(file)));
    }

    // A pipe cannot be read twice, so it is copied. The copy has no name, so no other user can read
    // it.
    if !file.metadata()?.is_file() {
        let mut copy = tempfile::tempfile().map_err(without_space)?;
        io::copy(&mut file, &mut copy).map_err(without_space)?;
        copy.rewind()?;
        file = copy;
    }

    let after_magic = file.stream_position()?;
    io::copy(&mut Members::after_magic(&file), &mut io::sink())?;
    file.seek(SeekFrom::Start(after_magic))?;
    Ok(Box::new(Members::after_magic(file)))
}

fn without_space(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "cannot copy the gzip data to {} for its check: {error}; name a file, or set TMPDIR",
        directory.display()
    ))
}

/// Returns whether reading has failed because the gzip data is damaged.
pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}

type Packed<R> = BufReader<io::Chain<&'static [u8], R>>;

/// The text of all members. The multi-member decoder of `flate2` takes padding for damage.
struct Members<R> {
    /// `None` after the last one.
    current: Option<GzDecoder<Packed<R>>>,
}

impl<R: Read> Members<R> {
    fn after_magic(rest: R) -> Self {
        let packed = BufReader::new(MAGIC.as_slice().chain(rest));
        Self {
            current: Some(GzDecoder::new(packed)),
        }
    }

    fn unpack(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.current {
            let length = member.read(out)?;
            if length > 0 || out.is_empty() {
                return Ok(length);
            }

            let has_next = has_member(member.get_mut())?;
            let ended = self.current.take().filter(|_| has_next);
            self.current = ended.map(|ended| GzDecoder::new(ended.into_inner()));
        }
        Ok(0)
    }
}

impl<R: Read> Read for Members<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // An error that is not from the operating system comes from the data.
        self.unpack(out)
            .map_err(|error| match error.raw_os_error() {
                Some(_) => error,
                None => {
                    let message = format!("the gzip data is damaged: {error}");
                    io::Error::new(ErrorKind::InvalidData, message)
                }
            })
    }
}

/// Returns whether another member follows. Other data is refused, since it may be a damaged member.
fn has_member(rest: &mut impl BufRead) -> io::Result<bool> {
    if rest.fill_buf()?.first() == MAGIC.first() {
        return Ok(true);
    }

    for byte in rest.bytes() {
        if byte? != 0 {
            return Err(io::Error::other("other bytes follow its end"));
        }
    }
    Ok(false)
}
