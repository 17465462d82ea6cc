//! Rewrites the expiry arguments of a program, for a caller whose clocks disagree.
//!
//! Version 1 code is rewritten before it runs, to commands that every build knows. Version 2 code carries the rules, which then
//! also cover the calls of scripts.

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes};

use crate::error::Result;
use crate::program::{Step, decode, is_dynamic, is_v2, with_rules};
use crate::wire::{put_bytes, put_list, take_option, take_text};
use crate::{Program, lookup, parse_integer};

/// What to do with the deadlines of a program. Internal to Thermocline's crates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadlineRules {
    /// The Unix time from which TTLs count, instead of the time at which the program runs.
    pub ttl_origin_ms: Option<u64>,
    /// Absolute deadlines that are errors, and the reason.
    pub refused: Option<(RangeInclusive<u64>, String)>,
}

impl DeadlineRules {
    /// The reason to refuse an absolute deadline.
    pub fn refusal(&self, at_ms: u64) -> Option<&str> {
        self.refused.as_ref().filter(|(range, _)| range.contains(&at_ms)).map(|(_, reason)| reason.as_str())
    }

    pub(crate) fn check(&self, at_ms: u64) -> Result<()> {
        self.refusal(at_ms).map_or(Ok(()), |reason| Err(format!("ERR {reason}").into()))
    }

    /// The program under these rules. A refused command becomes its error reply, and the others still run.
    pub fn apply(&self, code: Bytes) -> Bytes {
        if is_v2(&code) {
            let applies = (self.ttl_origin_ms.is_some() || self.refused.is_some()) && sets_expiry(&code);
            return if applies { with_rules(code, self) } else { code };
        }
        let Some(decoded) = decode(&code).filter(|decoded| decoded.steps.iter().any(has_expiry)) else { return code };
        let mut program = Program::new(decoded.context.protocol, decoded.context.seed);
        decoded.watched.into_iter().for_each(|(key, version)| program.watch(key, version));
        for step in decoded.steps {
            match step {
                Step::Reply(encoded) => program.push_encoded_reply(&encoded),
                Step::Select(database) => program.select(database),
                Step::Command(args) => match self.rewrite(args) {
                    Ok(args) => program.push(&args),
                    Err(error) => program.push_reply(&error.into()),
                },
            }
        }
        program.encode()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, self.ttl_origin_ms.as_slice(), |out, origin_ms| out.put_u64(*origin_ms));
        put_list(out, self.refused.as_slice(), |out, (range, reason)| {
            out.put_u64(*range.start());
            out.put_u64(*range.end());
            put_bytes(out, reason.as_bytes());
        });
    }

    pub(crate) fn decode(input: &mut Bytes) -> Option<Self> {
        let time = |input: &mut Bytes| input.try_get_u64().ok();
        Some(Self {
            ttl_origin_ms: take_option(input, time)?,
            refused: take_option(input, |input| Some((time(input)?..=time(input)?, take_text(input)?)))?,
        })
    }

    pub(crate) fn rewrite(&self, args: Vec<Bytes>) -> Result<Vec<Bytes>> {
        let expiry = Expiry::of(&args);
        let absolute = expiry.as_ref().filter(|expiry| !expiry.is_relative).map(|expiry| expiry.millis);
        loaded_deadlines(&args).chain(absolute).try_for_each(|at_ms| self.check(at_ms))?;
        let Some((expiry, origin_ms)) = expiry.filter(|expiry| expiry.is_relative).zip(self.ttl_origin_ms) else {
            return Ok(args);
        };
        let at = Bytes::from(origin_ms.saturating_add(expiry.millis).to_string());
        Ok(match (expiry.form, args.as_slice()) {
            (Form::Setex, [_, key, _, value]) => vec!["set".into(), key.clone(), value.clone(), "pxat".into(), at],
            (Form::Expire { absolute }, [_, key, _, rest @ ..]) => [&[absolute.into(), key.clone(), at], rest].concat(),
            (Form::Restore, [name, key, _, payload, options @ ..]) => {
                [&[name.clone(), key.clone(), at, payload.clone(), "absttl".into()], options].concat()
            }
            (Form::Options { within, unit }, _) => {
                let (mut rewritten, mut rest) = (Vec::new(), args.iter().enumerate());
                while let Some((index, arg)) = rest.next() {
                    // The option may repeat. Its last amount counts.
                    if within.contains(&index) && arg.eq_ignore_ascii_case(unit.as_bytes()) && rest.next().is_some() {
                        rewritten.extend(["pxat".into(), at.clone()]);
                    } else {
                        rewritten.push(arg.clone());
                    }
                }
                rewritten
            }
            _ => args,
        })
    }
}

/// Whether a program may give a key an expiry. Internal to Thermocline's crates.
pub fn sets_expiry(code: &Bytes) -> bool {
    is_dynamic(code) || decode(code).is_some_and(|program| program.steps.iter().any(has_expiry))
}

fn has_expiry(step: &Step) -> bool {
    let Step::Command(args) = step else { return false };
    // The fields in a payload can have deadlines.
    let has_payload = args.first().is_some_and(|name| name.eq_ignore_ascii_case(b"restore"));
    has_payload || Expiry::of(args).is_some() || loaded_deadlines(args).next().is_some()
}

/// The deadlines of the fields that an import adds.
fn loaded_deadlines(args: &[Bytes]) -> impl Iterator<Item = u64> {
    let fields = args.get(2..).filter(|_| args.first().is_some_and(|name| name.eq_ignore_ascii_case(b"hload")));
    let deadlines = fields.unwrap_or_default().iter().skip(2).step_by(3);
    deadlines.filter_map(|word| u64::try_from(parse_integer(word)?).ok()).filter(|at_ms| *at_ms != 0)
}

/// Where a command has its expiry.
enum Form {
    /// `SETEX key amount value`
    Setex,
    /// `EXPIRE key amount flags`. The `absolute` command takes Unix milliseconds.
    Expire { absolute: &'static str },
    /// `RESTORE key amount payload options`
    Restore,
    /// After the option `unit`, among the options `within` these indexes.
    Options { within: Range<usize>, unit: &'static str },
}

struct Expiry {
    form: Form,
    is_relative: bool,
    millis: u64,
}

impl Expiry {
    /// `None` also for an amount that is invalid or not positive, which means the same at any time.
    fn of(args: &[Bytes]) -> Option<Self> {
        let command = lookup(args.first()?).filter(|command| command.accepts(args.len()))?;
        let expire = Form::Expire { absolute: if command.group == "hash" { "hpexpireat" } else { "pexpireat" } };
        let (form, unit, amount) = match command.name {
            "setex" => (Form::Setex, "ex", args.get(2)?),
            "psetex" => (Form::Setex, "px", args.get(2)?),
            "expire" | "hexpire" => (expire, "ex", args.get(2)?),
            "pexpire" | "hpexpire" => (expire, "px", args.get(2)?),
            "expireat" | "hexpireat" => (expire, "exat", args.get(2)?),
            "pexpireat" | "hpexpireat" => (expire, "pxat", args.get(2)?),
            "restore" => {
                let is_absolute = args.iter().skip(4).any(|option| option.eq_ignore_ascii_case(b"absttl"));
                (Form::Restore, if is_absolute { "pxat" } else { "px" }, args.get(2)?)
            }
            "set" => last_option(args, 3..args.len())?,
            "getex" => last_option(args, 2..args.len())?,
            "hgetex" | "hsetex" => {
                let options = args.iter().skip(2).position(|word| word.eq_ignore_ascii_case(b"fields"))?;
                last_option(args, 2..2 + options)?
            }
            _ => return None,
        };
        let millis = parse_integer(amount)?.checked_mul(if unit.starts_with('p') { 1 } else { 1000 })?;
        let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0)?;
        Some(Self { form, is_relative: !unit.ends_with("at"), millis })
    }
}

/// `None` if the options mix units, which is a syntax error.
fn last_option(args: &[Bytes], within: Range<usize>) -> Option<(Form, &'static str, &Bytes)> {
    let (mut options, mut found) = (args.get(within.clone())?.iter(), None);
    while let Some(option) = options.next() {
        let mut units = ["ex", "px", "exat", "pxat"].into_iter();
        let Some(unit) = units.find(|unit| option.eq_ignore_ascii_case(unit.as_bytes())) else { continue };
        if found.is_some_and(|(earlier, _)| earlier != unit) {
            return None;
        }
        found = Some((unit, options.next()?));
    }
    found.map(|(unit, amount)| (Form::Options { within, unit }, unit, amount))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::words;
    use crate::{Memory, Protocol, Reply, run};

    /// Runs commands at the time 100 s, and returns their replies.
    fn replies(rules: &DeadlineRules, lines: &[&str]) -> String {
        let mut program = Program::new(Protocol::Resp2, 1);
        for line in lines {
            program.push(&line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>());
        }
        program.push_reply(&Reply::Status("END"));
        let Ok(effects) = run(&rules.apply(program.encode()), 100_000, &mut Memory::default());
        String::from_utf8_lossy(&effects.reply).trim_end().replace("\r\n", " ")
    }

    #[test]
    fn every_ttl_counts_from_the_given_origin() {
        let rules = DeadlineRules { ttl_origin_ms: Some(500_000), refused: None };
        for line in [
            "SET ex ex EX 7",
            "SET ex v XX px 1 GET PX 7000",
            "SETEX ex 7 v",
            "PSETEX ex 7000 v",
            "GETEX ex EX 7",
            "EXPIRE ex 7 NX",
            "PEXPIRE ex 7000",
            "SET ex v EXAT 507",
        ] {
            let replies = replies(&rules, &["SET ex v", line, "PEXPIRETIME ex"]);
            assert!(replies.ends_with(":507000 +END"), "{line}: {replies}");
        }
    }

    #[test]
    fn invalid_and_immediate_expiries_keep_their_meaning() {
        let none = DeadlineRules { ttl_origin_ms: None, refused: None };
        let rules = DeadlineRules { ttl_origin_ms: Some(500_000), refused: Some((50_000..=100_000, "no".to_owned())) };
        for line in ["SET k v EX 0", "SET k v EX 1 PXAT 5", "SET k v EX", "SETEX k x v", "EXPIRE k 0", "EXPIREAT k 9"] {
            let lines = ["SET k v", line, "EXISTS k"];
            assert_eq!(replies(&rules, &lines), replies(&none, &lines), "{line}");
        }
    }

    #[test]
    fn restore_gets_an_absolute_deadline() {
        let rules = DeadlineRules { ttl_origin_ms: Some(500), refused: Some((50..=100, "no".to_owned())) };
        assert_eq!(rules.rewrite(words("restore k 7 p replace")), Ok(words("restore k 507 p absttl replace")));
        assert_eq!(rules.rewrite(words("restore k 0 p")), Ok(words("restore k 0 p")));
        assert!(rules.rewrite(words("restore k 60 p ABSTTL")).is_err());
    }

    #[test]
    fn the_deadlines_of_fields_follow_the_same_rules() {
        let rules = DeadlineRules { ttl_origin_ms: Some(500), refused: Some((50..=100, "no".to_owned())) };
        for (line, rewritten) in [
            ("hexpire h 7 nx fields 1 f", "hpexpireat h 7500 nx fields 1 f"),
            ("hpexpire h 0 fields 1 f", "hpexpire h 0 fields 1 f"),
            ("hgetex fields px 7 fields 2 px 1", "hgetex fields pxat 507 fields 2 px 1"),
            ("hsetex h fnx ex 7 fields 1 ex 9", "hsetex h fnx pxat 7500 fields 1 ex 9"),
            ("hsetex h fields 1 pxat 60", "hsetex h fields 1 pxat 60"),
            ("hload h 60 60 0", "hload h 60 60 0"),
        ] {
            assert_eq!(rules.rewrite(words(line)), Ok(words(rewritten)));
        }
        for line in ["hpexpireat h 60 fields 1 f", "hsetex h pxat 60 fields 1 f v", "hload h a 1 0 b 2 60"] {
            assert!(rules.rewrite(words(line)).is_err(), "{line}");
        }
    }

    #[test]
    fn a_refused_deadline_fails_its_command_alone() {
        let rules = DeadlineRules { ttl_origin_ms: None, refused: Some((50_000..=100_000, "no".to_owned())) };
        for line in ["SET k w EXAT 60", "SET k w PXAT 100000", "GETEX k EXAT 60", "EXPIREAT k 60", "PEXPIREAT k 50000"]
        {
            assert_eq!(replies(&rules, &["SET k v", line, "GET k"]), "+OK -ERR no $1 v +END", "{line}");
        }
    }
}
