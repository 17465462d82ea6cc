//! The prefixes by which applications group their keys, such as `bull:` and `bull:mail:` in `bull:mail:wait`.

use crate::keys::name_offset;

/// The prefixes of a stored key that end with a punctuation mark in its name, shortest first.
pub fn namespaces(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let name = key.iter().enumerate().skip(name_offset(key).unwrap_or(key.len()));
    name.filter(|(_, byte)| byte.is_ascii_punctuation()).filter_map(|(at, _)| key.get(..=at))
}

/// The longest namespace of both keys.
pub fn common_namespace<'a>(first: &'a [u8], second: &[u8]) -> Option<&'a [u8]> {
    namespaces(first).take_while(|namespace| second.starts_with(namespace)).last()
}

/// The prefix of a stored key through its hash tag, which Redis Cluster defines as the first `{`, some text and the next `}`.
pub fn tagged_namespace(key: &[u8]) -> Option<&[u8]> {
    let mut namespaces = namespaces(key);
    let opening = namespaces.find(|namespace| namespace.ends_with(b"{"))?;
    namespaces.find(|namespace| namespace.ends_with(b"}")).filter(|tagged| tagged.len() > opening.len() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::stored;

    #[test]
    fn namespaces_end_at_punctuation_within_the_name() {
        assert_eq!(Vec::from_iter(namespaces(b"bull:my-mail:7")), [&b"bull:"[..], b"bull:my-", b"bull:my-mail:"]);
        assert_eq!(common_namespace(b"bull:mail:wait", b"bull:mail:waiting-children"), Some(&b"bull:mail:"[..]));
        assert_eq!(common_namespace(b"jobs", b"jobs:done"), None);

        let [first, second, other] = ["q:a", "q:b", "r:a"].map(|name| stored(3, &name.into()));
        assert_eq!(common_namespace(&first, &second), Some(&stored(3, &"q:".into())[..]));
        assert_eq!(common_namespace(&first, &other), None);
    }

    #[test]
    fn a_hash_tag_is_the_first_pair_of_braces_unless_that_is_empty() {
        assert_eq!(tagged_namespace(b"bull:{a:b}:{c}"), Some(&b"bull:{a:b}"[..]));
        for key in ["plain", "a{}{b}", "a{b", "a}b{"] {
            assert_eq!(tagged_namespace(key.as_bytes()), None, "{key}");
        }
    }
}
