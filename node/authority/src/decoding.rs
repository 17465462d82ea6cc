//! Decodes untrusted protobuf in bounded memory.

use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};
use thermocline_authority_client::signing::Hash;
use thermocline_authority_client::validation::{Invalid, require};

/// Decodes a message that has no padding and at most `max_fields` fields, including those of the submessages with the tags `nested`.
///
/// A size limit is not enough: an empty element of a repeated field has two bytes on the wire, and over a hundred in memory.
pub(crate) fn bounded<M: Message + Default>(bytes: &Bytes, nested: &[u32], max_fields: usize) -> Result<M, Invalid> {
    let malformed = |error: DecodeError| Invalid(error.to_string());
    let fields = count_fields(bytes.clone(), nested, max_fields).map_err(malformed)?;
    require(fields <= max_fields, "the message has too many elements")?;
    let message = M::decode(bytes.clone()).map_err(malformed)?;
    require(message.encoded_len() == bytes.len(), "the message has unknown or redundant fields")?;
    Ok(message)
}

fn count_fields(mut bytes: Bytes, nested: &[u32], limit: usize) -> Result<usize, DecodeError> {
    let mut count = 0;
    while !bytes.is_empty() && count <= limit {
        let (tag, wire_type) = encoding::decode_key(&mut bytes)?;
        count += 1;
        if nested.contains(&tag) {
            let mut message = Bytes::new();
            encoding::bytes::merge(wire_type, &mut message, &mut bytes, DecodeContext::default())?;
            count += count_fields(message, &[], limit)?;
        } else {
            encoding::skip_field(wire_type, tag, &mut bytes, DecodeContext::default())?;
        }
    }
    Ok(count)
}

pub(crate) fn hash(bytes: &[u8]) -> Result<Hash, Invalid> {
    bytes.try_into().map_err(|_| Invalid(format!("a digest has 32 bytes, not {}", bytes.len())))
}
