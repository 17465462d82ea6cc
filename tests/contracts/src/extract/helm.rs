//! The outline of a Helm chart's values: their defaults and their schema.

use serde_json::Value;

use super::schema;
use crate::Outline;

const ROOT: &str = "values";

pub fn outline(values: &Value, schema: &Value) -> Outline {
    let mut outline = Outline::default();
    defaults(&mut outline, ROOT, values);
    schema::add(&mut outline, ROOT, schema, schema);
    outline
}

fn defaults(outline: &mut Outline, subject: &str, value: &Value) {
    let Value::Object(members) = value else { return outline.add(subject, "default", value) };
    outline.add(subject, "default", "{}");
    for (name, member) in members {
        defaults(outline, &format!("{subject}.{name}"), member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = "
values: {replicas: 2, image: {tag: latest}}
schema:
  type: object
  properties:
    replicas: {type: [integer, string], description: How many.}
    pods: {type: object, properties: {interval: {type: string}}}
    services: {$ref: '#/properties/pods'}
";

    fn breaks(from: &str, to: &str) -> Vec<String> {
        let extract = |source: &str| {
            let chart: Value = serde_yaml::from_str(source).unwrap();
            outline(&chart["values"], &chart["schema"])
        };
        breaks_of_edit(extract, SOURCE, from, to)
    }

    #[test]
    fn removals_are_found_behind_references_too() {
        assert_eq!(breaks("tag:", "version:"), ["values.image.tag | removed"]);
        assert_eq!(
            breaks("interval:", "period:"),
            ["values.pods.interval | removed", "values.services.interval | removed"]
        );
    }

    #[test]
    fn changes_are_found() {
        assert_eq!(breaks("replicas: 2", "replicas: 3"), ["values.replicas | default [2] -> [3]"]);
        assert_eq!(breaks("[integer, string]", "integer"), ["values.replicas | type [string] -> []"]);
        assert_eq!(breaks("  properties:\n", "  additionalProperties: false\n  properties:\n").len(), 1);
    }

    #[test]
    fn additions_and_new_wording_pass() {
        assert_eq!(breaks("tag: latest", "tag: latest, digest: ''"), [""; 0]);
        assert_eq!(breaks("How many.", "Number of operator pods."), [""; 0]);
    }
}
