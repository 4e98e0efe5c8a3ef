//! Claim tokens, which are all that a worker needs to complete, release or extend a claim. A worker gets one with each grant: the `first`
//! verdict of its claim.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use hmac::Mac;
use subtle::ConstantTimeEq;
use uuid::Uuid;

use crate::{Digest, Fence, Group, HomeId, HomeTable, Secret, Topic};

/// Identifies one grant of a key. It is authenticated, so a former owner that learns a newer fence cannot forge the new owner's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimToken {
    /// The key's home.
    pub home: HomeId,
    /// The topic. The caller that presents the token must have access to it.
    pub topic: Topic,
    /// Consumer group, used to reject the token after all keys of that group are forgotten. Tokens of release 0.1.0-alpha have none.
    pub group: Option<Group<'static>>,
    /// The keyed hash that identifies the key.
    pub digest: Digest,
    /// The grant's fencing token, which increases with every change of owner.
    pub fence: Fence,
    /// The home that granted the key and issued the fence in place of the key's own home (a fallback home), if any.
    pub decided_in: Option<HomeId>,
}

/// The text is not a claim token of this deployment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("is malformed or was not issued by this deployment")]
pub struct ClaimTokenError;

const PREFIX: &str = "dc1.";
/// Marks a grant by a fallback home, whose name precedes that of the key's home.
const PREFIX_FALLBACK: &str = "dc2.";
const MAC_BYTES: usize = 12;

impl ClaimToken {
    /// Encodes the token as `dc1.` followed by the base64url of digest, fence, home, topic, group (empty for `default`) and MAC. A fallback
    /// home's grant starts with `dc2.`, and has that home's name after the fence.
    pub fn to_text(&self, secret: &Secret, homes: &HomeTable) -> String {
        let home = homes.get(self.home).name.as_bytes();
        let topic = self.topic.as_str().as_bytes();
        let group = self.group.as_ref().filter(|group| **group != Group::default()).map_or("", Group::as_str).as_bytes();
        let decided_in = self.decided_in.map(|home| homes.get(home).name.as_bytes());
        let mut raw = Vec::with_capacity(
            16 + 8 + 1 + home.len() + 1 + topic.len() + group.len() + MAC_BYTES + decided_in.map_or(0, |name| 1 + name.len()),
        );
        raw.extend_from_slice(self.digest.as_bytes());
        raw.extend_from_slice(&self.fence.0.to_be_bytes());
        if let Some(name) = decided_in {
            raw.push(u8::try_from(name.len()).expect("home names have at most 64 bytes"));
            raw.extend_from_slice(name);
        }
        raw.push(u8::try_from(home.len()).expect("home names have at most 64 bytes"));
        raw.extend_from_slice(home);
        raw.push(u8::try_from(topic.len()).expect("topic names have at most 249 bytes"));
        raw.extend_from_slice(topic);
        raw.extend_from_slice(group);
        let prefix = if decided_in.is_some() { PREFIX_FALLBACK } else { PREFIX };
        let mac = tag(secret, prefix, &raw);
        raw.extend_from_slice(&mac);
        let mut text = String::with_capacity(prefix.len() + raw.len() * 4 / 3 + 3);
        text.push_str(prefix);
        BASE64_URL_SAFE_NO_PAD.encode_string(&raw, &mut text);
        text
    }

    /// Parses and authenticates a text. `topic_exists` decides between the current encoding and that of
    /// release 0.1.0-alpha when both fit, which takes a topic name of 45 bytes or more.
    pub fn parse(text: &str, secret: &Secret, homes: &HomeTable, topic_exists: impl Fn(&Topic) -> bool) -> Result<Self, ClaimTokenError> {
        let prefix = if text.starts_with(PREFIX_FALLBACK) { PREFIX_FALLBACK } else { PREFIX };
        let raw = text.strip_prefix(prefix).and_then(|t| BASE64_URL_SAFE_NO_PAD.decode(t).ok()).ok_or(ClaimTokenError)?;
        let (signed, mac) = raw.split_at_checked(raw.len().wrapping_sub(MAC_BYTES)).ok_or(ClaimTokenError)?;
        if !bool::from(tag(secret, prefix, signed).ct_eq(mac)) {
            return Err(ClaimTokenError);
        }
        let (digest, rest) = signed.split_first_chunk::<16>().ok_or(ClaimTokenError)?;
        let (fence, rest) = rest.split_first_chunk::<8>().ok_or(ClaimTokenError)?;
        let home_named = |name: &[u8]| homes.iter().find(|(_, h)| h.name.as_bytes() == name).map(|(id, _)| id).ok_or(ClaimTokenError);
        let (decided_in, rest) = match prefix {
            PREFIX => (None, rest),
            _ => {
                let (name, rest) = split_field(rest)?;
                (Some(home_named(name)?), rest)
            }
        };
        let (home, rest) = split_field(rest)?;
        // In release 0.1.0-alpha the rest was the topic alone, without a length.
        let (topic, group) = match (parse_topic_and_group(rest), parse_topic(rest)) {
            (Some((topic, _)), Some(legacy)) if !topic_exists(&topic) && topic_exists(&legacy) => (legacy, None),
            (Some((topic, group)), _) => (topic, Some(group)),
            (None, legacy) => (legacy.ok_or(ClaimTokenError)?, None),
        };
        let fence = Fence(i64::from_be_bytes(*fence));
        Ok(Self { home: home_named(home)?, topic, group, digest: Digest(Uuid::from_bytes(*digest)), fence, decided_in })
    }
}

fn parse_topic(raw: &[u8]) -> Option<Topic> {
    Topic::from_stored(std::str::from_utf8(raw).ok()?).ok()
}

fn parse_topic_and_group(raw: &[u8]) -> Option<(Topic, Group<'static>)> {
    let (topic, group) = split_field(raw).ok()?;
    let group = if group.is_empty() { Group::default() } else { Group::parse(std::str::from_utf8(group).ok()?).ok()?.into_owned() };
    Some((parse_topic(topic)?, group))
}

/// Splits off a field with a one-byte length prefix, and returns it and the remaining bytes.
fn split_field(raw: &[u8]) -> Result<(&[u8], &[u8]), ClaimTokenError> {
    let (len, rest) = raw.split_first().ok_or(ClaimTokenError)?;
    rest.split_at_checked(usize::from(*len)).ok_or(ClaimTokenError)
}

/// Computes the MAC. It covers the prefix `dc2.`, so that changing the prefix cannot turn one kind of token into the other.
fn tag(secret: &Secret, prefix: &str, signed: &[u8]) -> [u8; MAC_BYTES] {
    let mut mac = secret.token_mac();
    if prefix != PREFIX {
        mac.update(prefix.as_bytes());
    }
    mac.update(signed);
    mac.finalize().into_bytes()[..MAC_BYTES].try_into().expect("12 of 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HomeSpec;

    #[test]
    fn only_an_unmodified_token_with_the_same_secret_is_accepted() {
        let homes =
            HomeTable::new(vec![HomeSpec { name: "eu".into(), region: "eu".into(), prefixes: vec!["eu".into()] }]).expect("one home");
        let secret = Secret::new([1; 32]);
        let token = ClaimToken {
            home: HomeId(0),
            topic: Topic::parse("pay").expect("topic"),
            group: Some(Group::default()),
            digest: Digest(Uuid::from_u128(77)),
            fence: Fence(4711),
            decided_in: None,
        };
        let text = token.to_text(&secret, &homes);
        assert_eq!(ClaimToken::parse(&text, &secret, &homes, |_| true), Ok(token.clone()));
        assert_eq!(ClaimToken::parse(&text, &Secret::new([2; 32]), &homes, |_| true), Err(ClaimTokenError));
        for at in PREFIX.len()..text.len() {
            let mut forged = text.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).expect("ASCII");
            assert_ne!(
                ClaimToken::parse(&forged, &secret, &homes, |_| true).as_ref(),
                Ok(&ClaimToken { fence: Fence(4712), ..token.clone() })
            );
            assert_eq!(ClaimToken::parse(&forged, &secret, &homes, |_| true), Err(ClaimTokenError), "byte {at}");
        }
        let fallback = ClaimToken { decided_in: Some(HomeId(0)), ..token.clone() };
        let text = fallback.to_text(&secret, &homes);
        assert_eq!(ClaimToken::parse(&text, &secret, &homes, |_| true), Ok(fallback));
        assert_eq!(ClaimToken::parse(&text.replacen("dc2", "dc1", 1), &secret, &homes, |_| true), Err(ClaimTokenError));
        let other = ClaimToken { group: Some(Group::parse("other \u{e9}").expect("group")), ..token.clone() };
        assert_eq!(ClaimToken::parse(&other.to_text(&secret, &homes), &secret, &homes, |_| true), Ok(other));
        for text in ["", "dc1.", "dc1.AAAA", "dc2.AAAA", "x"] {
            assert_eq!(ClaimToken::parse(text, &secret, &homes, |_| true), Err(ClaimTokenError));
        }
    }
}
