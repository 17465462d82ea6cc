//! The outline of a command, from the `--help` that clap prints without wrapping.
//!
//! Headings, descriptions and value names are prose, so entries are recognised by their shape.

use crate::Outline;

/// clap indents descriptions that stand on their own lines by this much.
const DESCRIPTION_INDENT: &str = "          ";

/// The help of one command.
#[derive(Debug, Default)]
pub struct Help {
    /// The words of the usage line.
    usage: Vec<String>,
    /// The names of the subcommands, each followed by its visible aliases.
    pub commands: Vec<String>,
    arguments: Vec<Argument>,
}

/// A flag or a positional argument.
#[derive(Debug, PartialEq, Eq)]
struct Argument {
    /// `--name` and its visible aliases, or `argument N`.
    names: Vec<String>,
    facts: Vec<(&'static str, String)>,
}

impl Help {
    pub fn parse(text: &str) -> Self {
        let mut help = Self::default();
        let mut lines = text.lines().skip_while(|line| !line.starts_with("Usage:")).peekable();
        help.usage = lines.next().unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        let has_commands = help.usage.iter().any(|word| word.contains("COMMAND"));
        let (mut sections, mut positionals) = (0, 0);
        while let Some(line) = lines.next() {
            if !line.starts_with(' ') {
                sections += usize::from(!line.is_empty());
                continue;
            }
            let mut below = Vec::new();
            while let Some(line) = lines.next_if(|line| line.is_empty() || line.starts_with(DESCRIPTION_INDENT)) {
                below.push(line.trim());
            }
            let (head, beside) = line.trim().split_once("  ").unwrap_or_else(|| (line.trim(), ""));
            let notes = notes(beside, &below);
            if head.starts_with('-') {
                help.arguments.push(Argument::flag(head, notes));
            } else if head.starts_with(['<', '[']) {
                positionals += 1;
                help.arguments.push(Argument::positional(positionals, head, notes));
            } else if has_commands && sections == 1 && head != "help" {
                help.commands.push(head.to_owned());
                help.commands.extend(notes.into_iter().filter(|(aspect, _)| *aspect == "alias").map(|(_, name)| name));
            }
        }
        help
    }

    /// The facts of `command`. A flag that is the same as in `root` is global, and is described only there.
    pub fn outline(&self, command: &str, root: Option<&Self>) -> Outline {
        let mut outline = Outline::default();
        outline.add(command, "is", "command");
        for flag in self.usage.iter().filter(|word| word.starts_with('-')) {
            outline.add(command, "requires", flag);
        }
        let mut global = Vec::new();
        for argument in &self.arguments {
            if root.is_some_and(|root| root.arguments.contains(argument)) {
                global.extend(&argument.names);
                continue;
            }
            for name in &argument.names {
                for (aspect, value) in &argument.facts {
                    match *aspect {
                        "required" => outline.add(command, "requires", name),
                        _ => outline.add(&format!("{command} {name}"), aspect, value),
                    }
                }
            }
        }
        global.into_iter().for_each(|name| outline.add(command, "inherits", name));
        outline
    }
}

impl Argument {
    /// From a head such as `-f, --file <FILE>...`.
    fn flag(head: &str, notes: Vec<(&'static str, String)>) -> Self {
        let words = head.split([' ', ',']).map(|word| word.trim_end_matches("..."));
        let (long, short): (Vec<_>, Vec<_>) =
            words.filter(|word| word.starts_with('-')).partition(|word| word.starts_with("--"));
        let (aliases, mut facts): (Vec<_>, Vec<_>) = notes.into_iter().partition(|(aspect, _)| *aspect == "alias");
        let mut names: Vec<String> =
            if long.is_empty() { &short } else { &long }.iter().map(|&name| name.into()).collect();
        names.extend(aliases.into_iter().map(|(_, name)| name));
        facts.push(("is", if head.contains('<') { "option" } else { "switch" }.to_owned()));
        facts.extend(short.into_iter().map(|name| ("short", name.to_owned())));
        facts.extend(head.ends_with("...").then(|| ("takes", "several".to_owned())));
        Self { names, facts }
    }

    /// From a head such as `<KEYS>...` or `[NAME]`.
    fn positional(number: usize, head: &str, mut facts: Vec<(&'static str, String)>) -> Self {
        facts.push(("is", "positional".to_owned()));
        facts.extend(head.starts_with('<').then(|| ("required", String::new())));
        facts.extend(head.ends_with("...").then(|| ("takes", "several".to_owned())));
        Self { names: vec![format!("argument {number}")], facts }
    }
}

/// What clap appends to a description: defaults, variables, possible values and aliases.
fn notes(beside: &str, below: &[&str]) -> Vec<(&'static str, String)> {
    // Below a head, clap starts a line for them; brackets that end a sentence there are the author's prose.
    let bracketed = below.iter().copied().filter(|line| line.starts_with('[')).chain([beside]);
    let brackets = bracketed.flat_map(|line| line.split('[').skip(1));
    let mut notes = Vec::new();
    for (key, text) in brackets.filter_map(|note| note.rsplit_once(']')?.0.split_once(": ")) {
        match key {
            // Not `default`, whose rule refuses additions: help may begin to state a default that always held.
            "default" => notes.push(("defaults-to", text.to_owned())),
            "env" => notes.push(("env", text.split('=').next().unwrap_or(text).to_owned())),
            "possible values" => notes.extend(text.split(", ").map(|value| ("value", value.to_owned()))),
            "alias" | "aliases" => notes.extend(text.split(", ").map(|name| ("alias", name.to_owned()))),
            _ => {}
        }
    }
    let listed =
        below.iter().skip_while(|line| **line != "Possible values:").filter_map(|line| line.strip_prefix("- "));
    notes.extend(listed.map(|line| ("value", line.split(':').next().unwrap_or(line).to_owned())));
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = "\
Moves keys

Usage: ctl move [OPTIONS] --to <TIER> <KEY> [NAME]

Arguments:
  <KEY>
          The key

  [NAME]
          Its name [default: the only one]

Options:
      --to <TIER>
          The tier

          [env: TIER=]

  -o, --output <FORM>
          The form

          Possible values:
          - table: For people
          - json:  For programs

          [default: table]

      --wait <TIME>  How long [default: 5s] [possible values: 5s, 1m]

Exit codes:
    0  done
";

    fn breaks(from: &str, to: &str) -> Vec<String> {
        breaks_of_edit(|source| Help::parse(source).outline("move", None), SOURCE, from, to)
    }

    #[test]
    fn removals_are_found() {
        assert_eq!(breaks("--wait <TIME>", "--patience <TIME>"), ["move --wait | removed"]);
        assert_eq!(breaks("  [NAME]\n", ""), ["move argument 2 | removed"]);
        assert_eq!(breaks("-o, ", "    "), ["move --output | short [-o] -> []"]);
        assert_eq!(breaks("- json:", "- yaml:"), ["move --output | value [json] -> [yaml]"]);
        assert_eq!(breaks("5s, 1m", "5s"), ["move --wait | value [1m] -> []"]);
    }

    #[test]
    fn changes_are_found() {
        assert_eq!(breaks("[default: table]", "[default: json]"), ["move --output | defaults-to [table] -> [json]"]);
        assert_eq!(breaks("TIER=", "TO="), ["move --to | env [TIER] -> [TO]"]);
        assert_eq!(breaks("--wait <TIME>", "--wait"), ["move --wait | is [option] -> [switch]"]);
        assert_eq!(breaks("[OPTIONS]", "[OPTIONS] --wait <TIME>"), ["move | requires [] -> [--wait]"]);
        assert_eq!(breaks("  [NAME]\n", "  <NAME>\n"), ["move | requires [] -> [argument 2]"]);
    }

    #[test]
    fn additions_aliases_and_new_wording_pass() {
        for (from, to) in [
            ("Options:\n", "Flags:\n      --force  Do it\n"),
            ("--wait <TIME>  How long", "--timeout <DURATION>  The timeout [aliases: --wait]"),
            ("[default: the only one]", "[default: the single policy]"),
            ("For people", "Aligned columns"),
            ("  <KEY>\n", "  <RECORD>\n"),
        ] {
            assert_eq!(breaks(from, to), [""; 0], "{to}");
        }
    }

    #[test]
    fn subcommands_are_listed_and_inherit_global_flags() {
        let root = Help::parse(
            "Usage: ctl <COMMAND>\n\nCommands:\n  put   Write [aliases: set]\n  help  Help\n\nOptions:\n  -v  More\n\nCodes:\n  0  done",
        );
        assert_eq!(root.commands, ["put", "set"]);
        let put = Help::parse("Usage: ctl put\n\nOptions:\n  -v  More");
        assert_eq!(put.outline("put", Some(&root)).to_string(), "put | inherits -v\nput | is command\n");
    }
}
