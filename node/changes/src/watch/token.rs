//! Resume tokens: a format version, a hash of the cluster id, a cursor, and a checksum of all three. Pure.
//!
//! A token grants nothing. The range of a watch comes from its request.

use bytes::Bytes;
use prost::Message;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::FeedCursor;
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use xxhash_rust::xxh3::xxh3_64;

const FORMAT: u8 = 1;
/// A cursor has about one range for each shard. This bounds the work that a forged one causes.
const MAX_RANGES: usize = 16_384;

fn hash(bytes: &[u8]) -> [u8; 8] {
    xxh3_64(bytes).to_be_bytes()
}

pub(super) fn encode(cluster: &str, cursor: &Cursor) -> Bytes {
    let mut token = [&[FORMAT][..], &hash(cluster.as_bytes()), &cursor.encode().encode_to_vec()].concat();
    token.extend(hash(&token));
    token.into()
}

/// The token's positions for a span. A token of another cluster has none, so its consumer resyncs after a restore.
pub(super) fn decode(cluster: &str, token: &[u8], span: &Span) -> Result<Cursor> {
    let (issuer, cursor) =
        parse(token).ok_or_else(|| ErrorKind::Invalid.error("resume_token is damaged or is not a resume token"))?;
    if !cursor.span().covers(span) {
        return Err(ErrorKind::Invalid.error("resume_token is from a watch that did not cover this key range"));
    }
    Ok(if issuer == hash(cluster.as_bytes()) { cursor.slice(span) } else { Cursor::new(span.clone(), UNSYNCED) })
}

fn parse(token: &[u8]) -> Option<([u8; 8], Cursor)> {
    let (body, _) = token.split_last_chunk::<8>().filter(|(body, checksum)| hash(body) == **checksum)?;
    let (issuer, cursor) = body.strip_prefix(&[FORMAT])?.split_first_chunk()?;
    let cursor = FeedCursor::decode(cursor).ok().filter(|cursor| cursor.positions.len() <= MAX_RANGES)?;
    Some((*issuer, Cursor::decode(&cursor)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_only_intact_within_its_range_and_in_its_cluster() {
        let (span, part) = (Span::new(b"a", b"m").unwrap(), Span::new(b"c", b"d").unwrap());
        let token = encode("one", &Cursor::new(span.clone(), 7));
        assert_eq!(decode("one", &token, &part).unwrap(), Cursor::new(part, 7));
        assert_eq!(decode("two", &token, &span).unwrap().unsynced(), Some(span.clone()));
        assert!(decode("one", &token, &Span::ALL).is_err());
        for byte in 0..token.len() {
            let mut damaged = token.to_vec();
            damaged[byte] ^= 1;
            assert!(decode("one", &damaged, &span).is_err() && decode("one", &token[..byte], &span).is_err());
        }
    }
}
