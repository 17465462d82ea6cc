//! Seeded random commands from `templates.txt`.

use bytes::Bytes;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_structures::lookup;

use super::connection::{Command, command};

/// The first letters of keys, one for each shard.
pub const PREFIXES: [&str; 3] = ["a", "m", "z"];
pub const TYPES: [&str; 6] = ["string", "hash", "set", "zset", "list", "stream"];
pub const TEMPLATES: &str = include_str!("templates.txt");

pub struct Generator {
    random: ChaCha8Rng,
    templates: Vec<&'static str>,
    first_key: Option<String>,
}

impl Generator {
    /// Without `large`, collections grow slowly and mostly stay inline.
    pub fn new(seed: u64, large: bool) -> Self {
        let lines = TEMPLATES.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let templates = lines.filter(|line| large || !line.contains(" *")).collect();
        Self { random: ChaCha8Rng::seed_from_u64(seed), templates, first_key: None }
    }

    /// One command, or a `MULTI` block.
    pub fn request(&mut self) -> Vec<Command> {
        let lines = if self.random.random_ratio(1, 10) { self.random.random_range(2..12) } else { 1 };
        let mut commands: Vec<_> = (0..lines).flat_map(|_| self.line()).collect();
        if commands.len() > 1 {
            commands.insert(0, command("MULTI"));
            commands.push(command("EXEC"));
        }
        commands
    }

    fn line(&mut self) -> Vec<Command> {
        self.first_key = None;
        let template = *self.templates.choose(&mut self.random).unwrap();
        if let Some(exact) = template.strip_prefix("! ") {
            return exact.split(" ; ").map(|template| self.expand(template)).collect();
        }
        let mut command = self.expand(template);
        while self.random.random_ratio(1, 8) {
            self.corrupt(&mut command);
        }
        if is_known_difference(&command) { self.line() } else { vec![command] }
    }

    fn corrupt(&mut self, command: &mut Command) {
        let at = self.random.random_range(1..=command.len());
        if at < command.len() && self.random.random_ratio(2, 3) {
            command.remove(at);
        }
        if self.random.random_ratio(2, 3) {
            let junk = self.pick("|x|0|-1|2|1.5|nan|01|+1|limit|count|9223372036854775807|-9223372036854775808");
            command.insert(at, junk.into());
        }
    }

    fn expand(&mut self, template: &'static str) -> Command {
        let mut command = Vec::new();
        for word in template.split(' ') {
            let (repeats, choices) = match word.split_at(1) {
                ("?", rest) => (0..=1, rest),
                ("+", rest) => (1..=4, rest),
                ("*", rest) => (100..=300, rest),
                _ => (1..=1, word),
            };
            for _ in 0..self.random.random_range(repeats) {
                for argument in self.pick(choices).split(',') {
                    command.push(
                        argument
                            .strip_prefix('$')
                            .map_or_else(|| Bytes::from(argument), |name| self.value(name).into()),
                    );
                }
            }
        }
        command
    }

    fn pick(&mut self, choices: &'static str) -> &'static str {
        choices.split('|').nth(self.random.random_range(0..choices.split('|').count())).unwrap()
    }

    fn value(&mut self, name: &str) -> String {
        let (rare, half) = (self.random.random_ratio(1, 16), self.random.random_ratio(1, 2));
        let choices = match name {
            "same" => return self.first_key.clone().unwrap(),
            "key" | "string" | "hash" | "set" | "zset" | "list" | "stream" => return self.key(name, rare && half),
            "bitmap" => return self.key(name, false),
            // Long members share an index key.
            "member" if rare && half => return "m".repeat(1023) + self.pick("|m|ma|mb|mab|n"),
            "member" if half => return format!("m{}", self.random.random_range(0..400)),
            "member" => "a|b|c|ab|B|1|2|10|-3||é",
            "value" => "|v|hello|0|7|-12|007| 1|1.5|9223372036854775807|line\r\nbreak|nul\0",
            "text" => return (0..self.random.random_range(0..20)).map(|_| self.pick("a|b|c")).collect(),
            "integer" => "0|1|-1|5|-70|9223372036854775807|-9223372036854775808",
            "offset" => "0|0|1|2|40",
            "count" => "0|1|1|2|3|5|40|-1|-2",
            "index" if half => return self.random.random_range(-200..200).to_string(),
            "index" => "0|0|1|2|5|-1|-1|-2|-5",
            // Exact in binary, so that the width of Valkey's `long double` does not matter.
            "decimal" => "1|-3|0.5|-.25|+2.|1e3|125e-3|0|inf|nan|x|",
            "score" if rare => {
                "inf|-inf|+inf|0.1|1e-5|1.5e-7|1e17|1e22|-1.5e300|12345.678|12345.6789012|123456789012345678901"
            }
            "score" => return (f64::from(self.random.random_range(-20..40)) / 2.0).to_string(),
            "bound" if half => "-inf|+inf|0|(0|5",
            "bound" => return self.pick("|(").to_owned() + &self.value("score"),
            "lex" if rare => "|a|-a|+a",
            "lex" if half => "-|+",
            "lex" => return self.pick("[|(").to_owned() + &self.value("member"),
            "pattern" => "*|m1*|?|m?[0-4]|*[^a-m]|m[9-5]*0|\\a*|[ab|*1*2|[]|[\\-]3",
            "bit" => return self.random.random_range(0..200).to_string(),
            "far" => return self.far_bit().to_string(),
            "farbyte" => return (self.far_bit() / 8).to_string(),
            "width" => "i1|u1|i5|u8|i16|u33|u63|i64|u64|x8",
            "longitude" => return self.random.random_range(-180.0..180.0).to_string(),
            "latitude" => return self.random.random_range(-60.0..60.0).to_string(),
            "unique" => return self.random.random::<u64>().to_string(),
            "id" if rare => "0|2|x|1-|-1|01-+2",
            "id" => return format!("{}-{}", self.random.random_range(1..4), self.random.random_range(0..6)),
            "idbound" if half => "-|+|2",
            "idbound" => return self.pick("|(").to_owned() + &self.value("id"),
            "last" if half => "$",
            "last" => return self.value("id"),
            "copy" => "local dump = redis.call(ARGV[1], KEYS[1]) return dump and redis.call(ARGV[2], KEYS[2], 0, dump)",
            "ttl" => "100000|250499|250500|0|-1|x|9223372036854775807",
            "at" => "8000000000|8000000001|8100000000|8200000000|1|0|x|9223372036854775807",
            "atms" => "8000000000000|8000000000499|8100000000500|8200000000000|1|-1",
            _ => panic!("unknown placeholder ${name}"),
        };
        self.pick(choices).to_owned()
    }

    /// A bit near the start of a chunk: the second one, one of a sparse bitmap, or the first one after 8 MiB.
    fn far_bit(&mut self) -> u32 {
        [1_u32, 10, 10, 2048].choose(&mut self.random).unwrap() * 8 * 4096 + self.random.random_range(0..200_u32) - 100
    }

    fn key(&mut self, of: &str, any_type: bool) -> String {
        let of = if any_type || of == "key" { TYPES.choose(&mut self.random).unwrap() } else { of };
        let key = format!("{}:{of}", PREFIXES.choose(&mut self.random).unwrap());
        self.first_key.get_or_insert_with(|| key.clone());
        key
    }
}

/// The inputs for which Valkey's reply depends on its internal encoding: a negative offset in a
/// sorted set, and list indexes that overflow 32 bits.
fn is_known_difference(command: &Command) -> bool {
    let spec = lookup(&command[0]).unwrap();
    let negative_offset = |words: &[Bytes]| words[0].eq_ignore_ascii_case(b"limit") && words[1].starts_with(b"-");
    (spec.name.contains("range") && command.windows(2).any(negative_offset))
        || (spec.name == "lset" && command.get(2).is_some_and(|index| index.len() > 10))
}
