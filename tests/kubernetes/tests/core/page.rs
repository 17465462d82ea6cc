//! A person who types what a page of the documentation says.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Where the commands are typed.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The blocks in a language of a page in `docs`.
pub fn blocks(page: &str, language: &str) -> Vec<String> {
    let page = std::fs::read_to_string(Path::new(ROOT).join("docs").join(page)).expect("the page");
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).map(ToOwned::to_owned).collect()
}

/// The lines of all blocks of commands of a page in `docs`, without their remarks.
pub fn commands(page: &str) -> Vec<String> {
    let blocks = blocks(page, "sh");
    let lines =
        blocks.iter().flat_map(|block| block.lines()).map(|line| line.split("  #").next().unwrap_or(line).trim());
    lines.filter(|line| !line.is_empty()).map(ToOwned::to_owned).collect()
}

/// The shell of somebody who has chosen a namespace once, and has the plugin on `PATH`.
pub struct Shell(TempDir);

impl Shell {
    /// In a namespace.
    pub fn new(namespace: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let settings = std::env::var_os("KUBECONFIG").expect("a cluster is named");
        std::fs::copy(settings, folder.path().join("kubeconfig")).expect("it is there");
        let thermoctl = Path::new(env!("CARGO_BIN_EXE_test-cluster")).with_file_name("thermoctl");
        std::os::unix::fs::symlink(thermoctl, folder.path().join("kubectl-thermocline")).expect("a plugin");
        let shell = Self(folder);
        shell.run(&format!("kubectl config set-context --current --namespace={namespace}"));
        shell
    }

    /// Runs a line, which must succeed; what it printed.
    pub fn run(&self, line: &str) -> String {
        println!("$ {line}");
        let [programs, path] =
            ["THERMOCLINE_CLUSTER_PROGRAMS", "PATH"].map(|name| std::env::var(name).unwrap_or_default());
        let mut command = Command::new("sh");
        command.args(["-euc", line]).current_dir(ROOT).env("KUBECONFIG", self.0.path().join("kubeconfig"));
        let output = command.env("PATH", format!("{}:{programs}:{path}", self.0.path().display())).output();
        let output = output.expect("it starts");
        let (said, wrong) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{line}: {said}{wrong}");
        said.into_owned()
    }
}
