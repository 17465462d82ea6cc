//! The outline of metrics: names, types, labels and enumerated label values.

use crate::Outline;

/// The labels whose values the product chooses and queries select. The others hold names, versions or load-dependent codes.
const ENUMERATED: [&str; 8] = ["le", "outcome", "phase", "pool", "reason", "role", "rpc", "state"];

/// From Prometheus' text format.
pub fn outline(scrape: &str) -> Outline {
    let mut outline = Outline::default();
    let mut family = "";
    for line in scrape.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            family = name;
            outline.add(family, "type", kind);
        } else if !line.starts_with('#') {
            for (label, value) in labels(line) {
                outline.add(family, "label", label);
                if ENUMERATED.contains(&label) {
                    outline.add(family, &format!("label.{label}"), value);
                }
            }
        }
    }
    outline
}

/// From the tables of the generated reference, whose columns are name, type, labels and help.
pub fn reference(markdown: &str) -> Outline {
    let mut outline = Outline::default();
    for row in markdown.lines().filter(|line| line.starts_with("| `")) {
        let mut cells = row.split('|').skip(1).map(|cell| cell.trim().trim_matches('`'));
        let (Some(name), Some(kind), Some(labels)) = (cells.next(), cells.next(), cells.next()) else { continue };
        outline.add(name, "type", kind);
        labels.split("`, `").filter(|label| !label.is_empty()).for_each(|label| outline.add(name, "label", label));
    }
    outline
}

fn labels(sample: &str) -> impl Iterator<Item = (&str, &str)> {
    let inside = sample.split_once('{').and_then(|(_, rest)| rest.rsplit_once("\"}"));
    inside.into_iter().flat_map(|(pairs, _)| pairs.split("\",")).filter_map(|pair| pair.split_once("=\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = "\
# HELP calls_total Calls that ended.
# TYPE calls_total counter
calls_total{rpc=\"get\",tier=\"hot\"} 7
";

    fn breaks(from: &str, to: &str) -> Vec<String> {
        breaks_of_edit(outline, SOURCE, from, to)
    }

    #[test]
    fn removals_are_found() {
        assert_eq!(breaks("TYPE calls_total", "TYPE requests_total"), ["calls_total | removed"]);
        assert_eq!(breaks(",tier=\"hot\"", ""), ["calls_total | label [tier] -> []"]);
    }

    #[test]
    fn changes_are_found() {
        assert_eq!(breaks("counter", "gauge"), ["calls_total | type [counter] -> [gauge]"]);
        assert_eq!(breaks("get", "Get"), ["calls_total | label.rpc [get] -> [Get]"]);
    }

    #[test]
    fn the_reference_states_names_types_and_labels() {
        let table =
            "| Metric | Type | Labels | Help |\n| `a` | counter | `x`, `y` | Calls. |\n| `b` | gauge |  | Up. |";
        assert_eq!(reference(table).to_string(), "a | label x\na | label y\na | type counter\nb | type gauge\n");
    }

    #[test]
    fn additions_other_data_and_new_wording_pass() {
        for (from, to) in [(" 7\n", " 8\n# TYPE up gauge\nup 1\n"), ("hot", "warm"), ("Calls that ended", "Requests")] {
            assert_eq!(breaks(from, to), [""; 0], "{to}");
        }
    }
}
