//! Sibling modules depend on each other in one direction, at every depth of the crate.
//!
//! The check reads the paths that start with `crate` or `super`, outside comments and tests. A module may use its parent's own items.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The paths in a source file that start with one of `roots`, with the braces of imports expanded.
fn paths(source: &str, roots: &[&str]) -> Vec<Vec<String>> {
    let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    let mut code = lines.filter_map(|line| line.split("//").next()).collect::<Vec<_>>().join(" ").replace("::", "§");
    code =
        code.chars().flat_map(|c| if c.is_alphanumeric() || c == '_' { vec![c] } else { vec![' ', c, ' '] }).collect();
    let (mut found, mut groups, mut path, mut previous) = (Vec::new(), Vec::new(), Vec::<String>::new(), "");
    for token in code.split_whitespace() {
        match (previous, token) {
            (_, "§") => {}
            ("§", "{") => groups.push(std::mem::take(&mut path)),
            ("§", _) => path.push(token.to_owned()),
            _ => {
                found.push(path);
                if token == "}" {
                    groups.pop();
                }
                path = groups.last().cloned().unwrap_or_default();
                path.push(token.to_owned());
            }
        }
        previous = token;
    }
    found.retain(|path| path.len() > 1 && roots.contains(&path[0].as_str()));
    found
}

/// The source of each module, by its path.
type Sources = BTreeMap<Vec<String>, String>;

fn read_sources(directory: &Path, module: &[String], sources: &mut Sources) {
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_str().unwrap();
        let child = [module, &[name.to_owned()]].concat();
        if name == "tests" || name.ends_with("_test") {
            continue;
        } else if path.is_dir() {
            read_sources(&path, &child, sources);
        } else {
            let module = if name == "mod" { module.to_vec() } else { child };
            sources.insert(module, std::fs::read_to_string(&path).unwrap());
        }
    }
}

/// The uses that are part of a cycle.
fn cyclic_uses(sources: &Sources) -> Vec<String> {
    let mut edges = BTreeMap::<_, BTreeSet<String>>::new();
    for (module, source) in sources {
        for path in paths(source, &["crate", "super"]) {
            let levels = path.iter().take_while(|part| *part == "super").count();
            let base = if levels == 0 { &[] } else { &module[..module.len().saturating_sub(levels)] };
            let target = [base, &path[levels.max(1)..]].concat();
            let Some(fork) = module.iter().zip(&target).position(|(ours, theirs)| ours != theirs) else { continue };
            let siblings = (module[..=fork].join("::"), target[..=fork].join("::"));
            edges.entry(siblings).or_default().insert(module.join("::"));
        }
    }
    let reaches = |start, goal| {
        let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
        while let Some(module) = pending.pop() {
            pending.extend(edges.keys().filter(|(from, to)| from == module && seen.insert(to)).map(|(_, to)| to));
        }
        seen.contains(goal)
    };
    let cyclic = edges.iter().filter(|((from, to), _)| reaches(to, from));
    cyclic.map(|((from, to), users)| format!("{from} -> {to}, in {users:?}")).collect()
}

#[test]
fn the_modules_have_no_cycle() {
    let mut sources = Sources::new();
    read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &[], &mut sources);
    let uses = cyclic_uses(&sources);
    assert!(uses.is_empty(), "{}", uses.join("\n"));

    sources.insert(vec!["shutdown".into(), "added".into()], "use crate::{VERSION, process::{self}};".into());
    assert!(cyclic_uses(&sources).iter().any(|found| found.starts_with("shutdown -> process")));
}
