//! Compression and checksums for the files of a backup. Each part is one compressed file, named by its checksum.

use lz4_flex::block::DecompressError;
use sha2::{Digest, Sha256};

use xcron_types::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

pub fn compress(part: &[u8]) -> Vec<u8> {
    lz4_flex::block::compress(part)
}

pub fn decompress(file: &[u8]) -> Result<Vec<u8>, DecompressError> {
    // Try the smaller size limit first: the whole buffer is allocated up front, and only the part with the directory
    // (the cluster settings) can need the larger one.
    let unpacked = |bytes_max| lz4_flex::block::decompress(file, bytes_max);
    unpacked(PEER_MESSAGE_BYTES_MAX).or_else(|_| unpacked(PEER_PARTS_BYTES_MAX))
}

pub fn checksum(file: &[u8]) -> String {
    let bytes: Vec<String> = Sha256::digest(file).iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.concat()
}
