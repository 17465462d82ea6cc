//! The outline of a JSON document: the path and type of each field, and the values of enumerated fields.

use serde_json::Value;

use crate::Outline;

/// The fields whose values scripts compare.
const ENUMERATED: [&str; 8] = ["apiVersion", "change", "kind", "medium", "operation", "role", "state", "workload"];

/// The subjects are `NAME: PATH`, with paths as `jq` writes them.
pub fn outline(name: &str, document: &Value) -> Outline {
    let mut outline = Outline::default();
    add(&mut outline, &format!("{name}: ."), document);
    outline
}

fn add(outline: &mut Outline, subject: &str, value: &Value) {
    let kind = match value {
        Value::Null => return outline.add(subject, "exists", ""),
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(text) => {
            let is_enumerated = subject.rsplit('.').next().is_some_and(|field| ENUMERATED.contains(&field));
            // Several words are a message.
            if is_enumerated && !text.contains(' ') {
                outline.add(subject, "value", value);
            }
            "string"
        }
        Value::Array(elements) => {
            elements.iter().for_each(|element| add(outline, &format!("{subject}[]"), element));
            "array"
        }
        Value::Object(members) => {
            let parent = subject.trim_end_matches('.');
            for (name, member) in members {
                // Field names are camelCase. A capitalised key is data, such as the reason of a move.
                let name = if name.starts_with(char::is_uppercase) { "*" } else { name };
                add(outline, &format!("{parent}.{name}"), member);
            }
            "object"
        }
    };
    outline.add(subject, "type", kind);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = r#"{"moves": [{"id": 1, "state": "completed", "message": "done"}], "reason": null}"#;

    fn breaks(from: &str, to: &str) -> Vec<String> {
        breaks_of_edit(|source| outline("moves", &serde_json::from_str(source).unwrap()), SOURCE, from, to)
    }

    #[test]
    fn removals_are_found() {
        assert_eq!(breaks(r#""id""#, r#""number""#), ["moves: .moves[].id | removed"]);
        assert_eq!(breaks(r#", "reason": null"#, ""), ["moves: .reason | removed"]);
    }

    #[test]
    fn changes_are_found() {
        assert_eq!(breaks("1", r#""1""#), ["moves: .moves[].id | type [integer] -> [string]"]);
        assert_eq!(breaks("1", "1.0"), ["moves: .moves[].id | type [integer] -> [float]"]);
        assert_eq!(breaks("completed", "ended"), [r#"moves: .moves[].state | value ["completed"] -> ["ended"]"#]);
    }

    #[test]
    fn the_keys_of_a_map_are_not_fields() {
        let extract = |source: &str| outline("moves", &serde_json::from_str(source).unwrap());
        assert_eq!(breaks_of_edit(extract, r#"{"DiskFull": 1}"#, "DiskFull", "Rebalance"), [""; 0]);
    }

    #[test]
    fn additions_other_data_and_new_wording_pass() {
        for (from, to) in [("1", r#"2, "bytes": 3"#), ("null", r#""Full""#), ("done", "finished")] {
            assert_eq!(breaks(from, to), [""; 0], "{to}");
        }
    }
}
