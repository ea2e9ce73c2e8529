//! The blocks in which a snapshot has items and rows: a length u32, and then so many bytes.

use std::io::{self, Read, Write};

pub(crate) const BLOCK_HEADER: usize = size_of::<u32>();

pub(crate) fn write_block(out: &mut dyn Write, block: &[u8]) -> io::Result<()> {
    out.write_all(&(block.len() as u32).to_le_bytes())?;
    out.write_all(block)
}

/// Reads a block, which replaces the contents of `buffer`.
pub(crate) fn read_block<'a>(
    input: &mut dyn Read,
    buffer: &'a mut Vec<u8>,
) -> io::Result<&'a [u8]> {
    let mut length = [0; BLOCK_HEADER];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    buffer.clear();
    // The buffer grows only as bytes arrive, so a damaged length cannot cause a huge allocation.
    if input.take(length.into()).read_to_end(buffer)? != length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(buffer)
}
