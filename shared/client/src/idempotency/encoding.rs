//! Adapts a compressed replay (the stored response that a retry receives) to the retry's `Accept-Encoding`.

use std::io::Read;

use flate2::read::{MultiGzDecoder, ZlibDecoder};

use super::{Reason, Reply};

/// The limit on a decompressed body, because a small stored one can expand enormously.
const DECODED_BYTES_MAX: usize = 2 << 20;
/// These headers describe the compressed bytes.
const ENCODED_ONLY: [&str; 6] = ["content-encoding", "content-digest", "content-md5", "digest", "etag", "repr-digest"];

/// Returns the replay in an encoding that the client accepts, or a 406.
pub fn negotiate(mut replay: Reply, accept_encoding: &str) -> Reply {
    let Some((_, stored)) = replay.headers.iter().find(|(name, _)| name == "content-encoding") else { return replay };
    let stored = stored.trim().to_ascii_lowercase();
    if replay.body.is_empty() || stored.split(',').all(|coding| accepts(accept_encoding, coding.trim())) {
        return replay;
    }
    let Some(body) = decode(&stored, &replay.body) else {
        let detail = format!("the request already ran; retry with `Accept-Encoding: {stored}` to get its response");
        return Reply::problem(Reason::ENCODING_NOT_ACCEPTED, &detail);
    };
    replay.headers.retain(|(name, _)| !ENCODED_ONLY.contains(&name.as_str()));
    Reply { body, ..replay }
}

fn accepts(accept_encoding: &str, coding: &str) -> bool {
    let allows = |wanted: &str| {
        let mut entries = accept_encoding.split(',').map(|entry| entry.split_once(';').unwrap_or((entry, "")));
        let (_, weight) = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
        Some(weight.split_once('=').is_none_or(|(_, weight)| weight.trim().parse::<f32>().is_ok_and(|weight| weight > 0.0)))
    };
    matches!(coding, "" | "identity") || allows(coding).or_else(|| allows("*")).unwrap_or(false)
}

fn decode(coding: &str, body: &[u8]) -> Option<Vec<u8>> {
    let decoder: &mut dyn Read = match coding {
        "gzip" | "x-gzip" => &mut MultiGzDecoder::new(body),
        "deflate" => &mut ZlibDecoder::new(body),
        _ => return None,
    };
    let mut decoded = Vec::new();
    decoder.take(DECODED_BYTES_MAX as u64 + 1).read_to_end(&mut decoded).ok()?;
    (decoded.len() <= DECODED_BYTES_MAX).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;

    #[test]
    fn a_named_coding_overrides_the_wildcard() {
        for header in ["gzip", "br, GZIP;q=0.5", "*", "*;q=0, gzip"] {
            assert!(accepts(header, "gzip"), "{header}");
        }
        for header in ["", "identity", "br", "gzip; q=0", "*, gzip;q=0.0"] {
            assert!(!accepts(header, "gzip"), "{header}");
        }
    }

    #[test]
    fn oversized_and_truncated_bodies_are_not_decoded() {
        let gzip = |bytes: usize| {
            let mut encoded = Vec::new();
            GzEncoder::new(&vec![0; bytes][..], Compression::fast()).read_to_end(&mut encoded).expect("reading from memory");
            encoded
        };
        let largest = gzip(DECODED_BYTES_MAX);
        assert_eq!(decode("gzip", &largest).map(|body| body.len()), Some(DECODED_BYTES_MAX));
        assert!(decode("gzip", &largest[..100]).is_none());
        assert!(decode("gzip", &gzip(DECODED_BYTES_MAX + 1)).is_none());
    }
}
