//! The commands and options of Redis 8 that the cluster lacks. Those whose effect depends on the data become scripts. Pure.

use bytes::Bytes;

use super::{
    super::{deadlines::Doubt, lane::MARKER_NAME, protocol::number, write::decimal},
    MALFORMED, Step, Steps, Translator, is, split_list,
};

pub(super) const BIT_OPERATORS: [&str; 4] = ["diff", "diff1", "andor", "one"];
const STREAMS: &str = include_str!("streams.lua");
const ALGEBRA: &str = include_str!("algebra.lua");

impl Translator<'_> {
    /// `XADD` and `XTRIM`.
    pub(super) fn add_and_trim(&self, command: &Bytes, key: &Bytes, mut rest: &[Bytes]) -> Steps {
        let (mut steps, mut trim, mut policy) = (Vec::new(), &rest[..0], None);
        while let [option, after @ ..] = rest {
            let length = match &option.to_ascii_lowercase()[..] {
                b"nomkstream" | b"keepref" => 1,
                b"delref" | b"acked" => {
                    policy = Some(upper(option));
                    1
                }
                // A primary propagates an approximate trim as an exact one, with which clients may not combine this.
                b"limit" => 2,
                name @ (b"idmp" | b"idmpauto") => {
                    steps.push(Step::DropIdempotencyId);
                    2 + usize::from(name == b"idmp")
                }
                b"maxlen" | b"minid" => {
                    let has_operator = after.first().is_some_and(|word| word == "=" || word == "~");
                    trim = rest.get(..2 + usize::from(has_operator)).ok_or(MALFORMED)?;
                    trim.len()
                }
                _ => break,
            };
            rest = rest.get(length..).ok_or(MALFORMED)?;
        }
        let (name, head) = (if is(command, "xadd") { "xadd" } else { "xtrim" }, [command.clone(), key.clone()]);
        let (Some(policy), [strategy, operator @ .., threshold]) = (policy, trim) else {
            steps.extend(self.run(name, [&head[..], trim, rest].concat())?);
            return Ok(steps);
        };
        if name == "xadd" {
            steps.extend(self.run(name, [&head[..], rest].concat())?);
        }
        steps.extend(self.script(
            STREAMS,
            &head[1..],
            &["XTRIM".into(), policy, upper(strategy), threshold.clone()],
            &[],
        )?);
        // Redis replaces an approximate `MINID` with the stream's first id, although it may have trimmed later entries.
        if is(strategy, "minid") && !operator.is_empty() {
            steps.push(Step::Doubt(self.key(key)?, Doubt::Value));
        }
        Ok(steps)
    }

    /// `XDELEX`, and `XACKDEL` with its group.
    pub(super) fn delete_entries(&self, command: &Bytes, key: &Bytes, group: Option<&Bytes>, rest: &[Bytes]) -> Steps {
        let (options, ids) = split_list(rest, "ids", 1)?;
        let policy = options.first().map_or_else(|| "KEEPREF".into(), upper);
        let head = [upper(command), policy, group.cloned().unwrap_or_default()];
        self.script(STREAMS, std::slice::from_ref(key), &head, ids)
    }

    /// `XNACK`.
    pub(super) fn release_entries(&self, key: &Bytes, group: &Bytes, mode: &Bytes, rest: &[Bytes]) -> Steps {
        let (options, ids) = split_list(rest, "ids", 1)?;
        let deliveries = arguments_of(&options, "retrycount").first().unwrap_or(mode);
        let force = options.iter().find(|option| is(option, "force")).map(upper).unwrap_or_default();
        self.script(STREAMS, std::slice::from_ref(key), &["XNACK".into(), upper(deliveries), group.clone(), force], ids)
    }

    /// `BITOP` with one of [`BIT_OPERATORS`].
    pub(super) fn combine_bits(&self, operator: &Bytes, keys: &[Bytes]) -> Steps {
        let temporary = ["a", "b", "c"].map(|name| Bytes::from(format!("{MARKER_NAME}{name}")));
        self.script(ALGEBRA, &[keys, &temporary[..]].concat(), &["BITOP".into(), upper(operator)], &[])
    }

    /// `ZUNIONSTORE` and `ZINTERSTORE`, of at least three words.
    pub(super) fn combine_sorted_sets(&self, name: &str, words: &[Bytes]) -> Steps {
        let (keys, options) =
            number(&words[2]).and_then(|count| words[3..].split_at_checked(count)).ok_or(MALFORMED)?;
        if !arguments_of(options, "aggregate").first().is_some_and(|aggregate| is(aggregate, "count")) {
            return self.run(name, words.to_vec());
        }
        self.script(ALGEBRA, &[&words[1..2], keys].concat(), &[upper(&words[0])], arguments_of(options, "weights"))
    }

    /// The script's arguments are `head` and then `list`.
    fn script(&self, source: &'static str, keys: &[Bytes], head: &[Bytes], list: &[Bytes]) -> Steps {
        let call = ["EVAL".into(), source.into(), decimal(keys.len())];
        self.run("eval", [&call[..], keys, head, list].concat())
    }
}

/// The words after the last use of an option.
fn arguments_of<'a>(options: &'a [Bytes], name: &str) -> &'a [Bytes] {
    &options[options.iter().rposition(|option| is(option, name)).map_or(options.len(), |at| at + 1)..]
}

fn upper(word: &Bytes) -> Bytes {
    word.to_ascii_uppercase().into()
}
