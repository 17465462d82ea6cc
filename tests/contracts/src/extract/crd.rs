//! The outline of a CustomResourceDefinition: names, versions, printer columns and schema.

use serde_json::Value;

use super::schema::{self, each, word};
use crate::Outline;

pub fn outline(definition: &Value) -> Outline {
    let mut outline = Outline::default();
    let spec = &definition["spec"];
    let kind = word(&spec["names"]["kind"]);
    for aspect in ["group", "scope"] {
        outline.add(&kind, aspect, word(&spec[aspect]));
    }
    for aspect in ["plural", "singular", "shortNames", "categories"] {
        each(&spec["names"][aspect]).for_each(|name| outline.add(&kind, aspect, word(name)));
    }
    for version in each(&spec["versions"]).filter(|version| version["served"] == true) {
        let subject = format!("{kind}.{}", word(&version["name"]));
        for (name, settings) in version["subresources"].as_object().into_iter().flatten() {
            outline.add(&subject, "subresource", format!("{name} {settings}"));
        }
        for field in each(&version["selectableFields"]) {
            outline.add(&subject, "selectable", word(&field["jsonPath"]));
        }
        for column in each(&version["additionalPrinterColumns"]) {
            let [name, kind, path] = ["name", "type", "jsonPath"].map(|field| word(&column[field]));
            let wide = if column["priority"].as_i64() > Some(0) { " (wide)" } else { "" };
            outline.add(&subject, "column", format!("{name}: {kind} {path}{wide}"));
        }
        let schema = &version["schema"]["openAPIV3Schema"];
        schema::add(&mut outline, &subject, schema, schema);
    }
    outline
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::breaks_of_edit;

    const SOURCE: &str = "
spec:
  group: example.dev
  scope: Namespaced
  names: {kind: Tier, plural: tiers, singular: tier, shortNames: [tt]}
  versions:
  - name: v1
    served: true
    additionalPrinterColumns: [{name: Rank, type: integer, jsonPath: .rank}]
    schema:
      openAPIV3Schema:
        type: object
        description: A tier.
        required: [rank]
        x-kubernetes-validations: [{rule: self.rank == oldSelf.rank, message: it is fixed}]
        properties:
          rank: {type: integer, format: int32, maximum: 100}
          medium: {type: string, enum: [SSD, HDD], default: SSD}
          size: {type: string, pattern: '^[0-9]+$'}
          limits: {type: object, default: {low: 1}}
          title: {type: string}
";

    fn breaks(from: &str, to: &str) -> Vec<String> {
        breaks_of_edit(|source| outline(&serde_yaml::from_str(source).unwrap()), SOURCE, from, to)
    }

    #[test]
    fn removals_are_found() {
        assert_eq!(breaks("title: {type: string}", ""), ["Tier.v1.title | removed"]);
        assert_eq!(breaks("[SSD, HDD]", "[SSD]"), [r#"Tier.v1.medium | value ["HDD"] -> []"#]);
        assert_eq!(breaks("[tt]", "[]"), ["Tier | shortNames [tt] -> []"]);
        assert!(breaks("served: true", "served: false").contains(&"Tier.v1 | removed".to_owned()));
    }

    #[test]
    fn changes_and_new_restrictions_are_found() {
        assert_eq!(breaks("[rank]", "[rank, size]"), ["Tier.v1 | requires [] -> [size]"]);
        for (from, to) in [
            ("title: {type: string", "title: {type: integer"),
            ("title: {type: string", "title: {type: string, enum: [a]"),
            ("title: {type: string", "title: {type: string, not: {}"),
            ("int32", "int64"),
            ("maximum: 100", "maximum: 99"),
            ("default: SSD", "default: HDD"),
            ("{low: 1}", "{low: 2}"),
            ("[0-9]+", "[1-9]+"),
            ("== oldSelf", "> oldSelf"),
            ("jsonPath: .rank", "jsonPath: .size"),
            ("Namespaced", "Cluster"),
        ] {
            assert_eq!(breaks(from, to).len(), 1, "{to}");
        }
    }

    #[test]
    fn additions_wider_bounds_and_new_wording_pass() {
        for (from, to) in [
            ("title:", "more: {type: object, required: [a], default: {a: 1}}\n          title:"),
            ("[SSD, HDD]", "[NVMe, SSD, HDD]"),
            ("{low: 1}", "{low: 1, high: 2}"),
            ("maximum: 100", "maximum: 200"),
            ("[rank]", "[]"),
            ("A tier.", "One storage tier."),
            ("it is fixed", "rank is immutable"),
        ] {
            assert_eq!(breaks(from, to), [""; 0], "{to}");
        }
    }
}
