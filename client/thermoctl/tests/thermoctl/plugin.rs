//! The kubectl plugin, with a `kubectl` whose `exec` runs this `thermoctl` locally.

use std::io::{Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};

const THERMOCTL: &str = env!("CARGO_BIN_EXE_thermoctl");
const OBJECTS: &str =
    r#"{"items":[{"metadata":{"name":"demo"},"status":{"conditions":[{"type":"Ready","status":"True"}]}}]}"#;
const INTACT: &str = r#""$THERMOCTL" "$@""#;

/// Runs `export --help`, which needs no cluster.
fn export(exec: &str) -> Output {
    plugin("export --help", Stdio::null(), exec)
}

/// `exec` is the shell command that stands for the pod and its stream.
fn plugin(line: &str, input: impl Into<Stdio>, exec: &str) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let kubectl = directory.path().join("kubectl");
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = exec ] || exec echo '{OBJECTS}'\nwhile [ \"$1\" != /bin/thermoctl ]; do shift; done\nshift\n{exec}\n"
    );
    std::fs::write(&kubectl, script).unwrap();
    std::fs::set_permissions(&kubectl, PermissionsExt::from_mode(0o755)).unwrap();
    let mut plugin = Command::new(THERMOCTL);
    plugin.arg0("kubectl-thermocline").args(line.split(' ')).stdin(input).env("THERMOCTL", THERMOCTL);
    plugin.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display())).output().unwrap()
}

#[test]
fn truncated_output_fails_and_complete_output_is_unchanged() {
    let expected = Command::new(THERMOCTL).args(["export", "--help"]).output().unwrap().stdout;
    let complete = export(INTACT);
    assert!(complete.status.success() && complete.stdout == expected && complete.stderr.is_empty(), "{complete:?}");

    let truncated = export(&format!("{INTACT} </dev/null | head -c 200"));
    assert_eq!(truncated.status.code(), Some(1), "{truncated:?}");
    assert!(String::from_utf8_lossy(&truncated.stderr).contains("truncated"), "{truncated:?}");

    let released = export(&format!("case $1 in --end-marker=*) exit 2;; esac; {INTACT}"));
    assert!(released.status.success() && released.stdout == expected, "{released:?}");
    assert!(String::from_utf8_lossy(&released.stderr).contains("cannot detect"), "{released:?}");
}

#[test]
fn a_failed_probe_does_not_disable_the_check() {
    let truncated = export(&format!("case $2 in --version) exit 1;; esac; {INTACT} </dev/null | head -c 200"));
    assert_eq!(truncated.status.code(), Some(1), "{truncated:?}");
}

#[test]
fn the_exit_code_survives_a_connection_that_loses_it() {
    let failed = export(r#"[ "$2" = --version ] || set -- "$1" --unknown; "$THERMOCTL" "$@"; exit 0"#);
    assert_eq!(failed.status.code(), Some(2), "{failed:?}");
}

#[test]
fn the_command_in_the_pod_runs_until_its_output_has_been_read() {
    // The plugin never sees the marker, so only the timeout ends the command.
    let exec = r#"[ "$2" = --version ] && exit 0; timeout 1 "$THERMOCTL" "$@" >/dev/null; echo "ended with $?""#;
    let waiting = export(exec);
    assert_eq!(String::from_utf8_lossy(&waiting.stdout), "ended with 124\n", "{waiting:?}");
}

#[test]
fn a_change_whose_connection_closes_early_has_an_unknown_outcome() {
    for line in ["backup s3://bucket/a", "restore s3://bucket/a", "import -", "del --prefix a --yes"] {
        let lost = plugin(line, Stdio::null(), "exit 0");
        assert_eq!(lost.status.code(), Some(7), "{line}: {lost:?}");
        assert!(String::from_utf8_lossy(&lost.stderr).contains("closed early"), "{line}: {lost:?}");
    }
}

#[test]
fn a_command_that_inherits_the_input_does_not_wait_for_its_end() {
    let (input, _open) = std::io::pipe().unwrap();
    let help = plugin("import --help", input, &format!("timeout 20 {INTACT} || echo timed out >&2"));
    assert!(help.status.success() && help.stderr.is_empty(), "{help:?}");
}

#[test]
fn an_export_can_read_its_password_from_standard_input() {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(b"secret").unwrap();
    input.rewind().unwrap();
    let echoed = plugin("export - --user a --password-file /dev/stdin", input, "timeout 5 cat");
    assert_eq!(echoed.stdout, b"secret", "{echoed:?}");
}

#[test]
fn options_that_name_local_files_are_refused() {
    for line in ["import - --progress-file progress", "import --from rediss://source --from-ca-file ca.crt"] {
        let refused = plugin(line, Stdio::null(), "exit 0");
        assert_eq!(refused.status.code(), Some(2), "{line}: {refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("port-forward"), "{line}: {refused:?}");
    }
}
