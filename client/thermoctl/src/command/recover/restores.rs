//! The commands that restore recreated ranges from before their loss.

use std::collections::BTreeSet;

use base64::{Engine, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use serde_json::Value;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_structures::keys;

use crate::{
    command::{auxiliary, fleet},
    context::Context,
};

/// Where the lost records are.
pub(super) struct Source {
    /// The URL and the S3 options. `None`: the command takes the repository from a shell variable.
    repository: Option<String>,
    /// No backup or cut completes while a range is lost, so any time between the loss and the recovery selects the last good state.
    before: Timestamp,
}

impl Source {
    /// Only a local cluster's objects name the repository.
    pub fn find(context: &Context, before: Timestamp) -> Self {
        let objects = fleet::layout(context).and_then(|layout| auxiliary::list(&layout)).unwrap_or_default();
        let destinations = objects.iter().map(|object| &object["spec"]["destination"]).filter(|found| !found.is_null());
        let mut all: BTreeSet<Option<String>> = destinations.map(repository_arguments).collect();
        Self { repository: all.pop_first().flatten().filter(|_| all.is_empty()), before }
    }

    pub const fn advice(&self) -> &'static str {
        if self.repository.is_some() {
            "restore them with"
        } else {
            "set URL to your backup repository, and restore them with"
        }
    }

    /// A line for a POSIX shell.
    pub fn command(&self, start: &[u8], end: &[u8]) -> String {
        let mut bounds = vec![("start", start), ("end", end)];
        bounds.retain(|(_, key)| !key.is_empty() && *key != FIRST_OWN_KEY);
        let is_text = bounds.iter().all(|(_, key)| is_shell_word(key));
        let mut words = vec![format!("thermoctl restore {}", self.repository.as_deref().unwrap_or("\"$URL\""))];
        for (name, key) in bounds {
            let key = if is_text { key.escape_ascii().to_string() } else { BASE64_STANDARD.encode(key) };
            words.push(format!("--{name} {key}"));
        }
        let [_, mapped, _] = keys::partition(start, end);
        words.extend((!is_text).then(|| "--base64".to_owned()));
        words.extend(mapped.map(|_| "--stored-keys".to_owned()));
        words.push(format!("--before {:.3}", self.before));
        words.join(" ")
    }
}

/// `None` if one of them would need quotes.
fn repository_arguments(destination: &Value) -> Option<String> {
    let options = [("url", ""), ("endpoint", " --s3-endpoint "), ("region", " --s3-region ")].into_iter();
    let given = options.filter_map(|(field, flag)| Some((flag, destination[field].as_str()?)));
    given.map(|(flag, value)| is_shell_word(value.as_bytes()).then(|| format!("{flag}{value}"))).collect()
}

/// Whether a shell passes it on unchanged, and the command takes it for a value.
fn is_shell_word(text: &[u8]) -> bool {
    !text.starts_with(b"-") && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:@+,".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_keeps_its_endpoint_and_cannot_inject_a_command() {
        let arguments = |url: &str| repository_arguments(&serde_json::json!({"url": url, "endpoint": "https://s3:9"}));
        assert_eq!(arguments("s3://b/p").as_deref(), Some("s3://b/p --s3-endpoint https://s3:9"));
        assert_eq!(arguments("s3://b/p;true"), None);
    }

    #[test]
    fn bounds_that_a_shell_would_interpret_are_encoded() {
        let source = Source { repository: None, before: Timestamp::UNIX_EPOCH };
        let cases: [(&[u8], &[u8], &str); 4] = [
            (b"user:1", b"user:5", "--start user:1 --end user:5"),
            (b"$(x)", b"a", "--start JCh4KQ== --end YQ== --base64"),
            (b"", b"-a", "--end LWE= --base64"),
            (b"m", FIRST_OWN_KEY, "--start m --stored-keys"),
        ];
        for (start, end, range) in cases {
            let expected = format!("thermoctl restore \"$URL\" {range} --before 1970-01-01T00:00:00.000Z");
            assert_eq!(source.command(start, end), expected);
        }
    }
}
