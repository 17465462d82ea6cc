//! A scheduled backup to MinIO, and its restore in another namespace.

use serde_json::{Value, json};

use crate::place::{Place, QUICKSTART};

/// The kubelet creates a `subPath` as a directory, which MinIO takes for a bucket.
const MINIO: &str = "
apiVersion: v1
kind: Pod
metadata: {name: minio, labels: {app: minio}}
spec:
  volumes: [{name: data, emptyDir: {}}]
  initContainers:
    - name: bucket
      image: thermocline.test/tools:test
      command: [/bin/minio, --version]
      env: [{name: HOME, value: /tmp}]
      volumeMounts: [{name: data, mountPath: /bucket, subPath: backups}]
  containers:
    - name: minio
      image: thermocline.test/tools:test
      command: [/bin/minio, server, --quiet, /data]
      env:
        - {name: HOME, value: /tmp}
        - {name: MINIO_ROOT_USER, value: test-access-key}
        - {name: MINIO_ROOT_PASSWORD, value: test-secret-key}
        - {name: MINIO_UPDATE, value: 'off'}
        - {name: MINIO_BROWSER, value: 'off'}
      readinessProbe: {httpGet: {path: /minio/health/ready, port: 9000}, periodSeconds: 2}
      volumeMounts: [{name: data, mountPath: /data}]
---
{apiVersion: v1, kind: Service, metadata: {name: s3}, spec: {selector: {app: minio}, ports: [{port: 9000}]}}
";
const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: s3},
    stringData: {AWS_ACCESS_KEY_ID: test-access-key, AWS_SECRET_ACCESS_KEY: test-secret-key}}";
const APPLY: [&str; 3] = ["apply", "-f", "-"];

fn apply(place: &Place, kind: &str, name: &str, spec: Value) {
    let object =
        json!({"apiVersion": "thermocline.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    place.feed(&APPLY, &object.to_string());
}

#[test]
fn a_scheduled_backup_is_restored_in_another_namespace() {
    let storage = Place::new("backup-storage");
    storage.feed(&APPLY, MINIO);
    let repository = json!({
        "url": "s3://backups/demo", "endpoint": "http://s3.backup-storage.svc:9000", "credentialsSecretRef": {"name": "s3"},
    });
    let source = Place::with_store("backup-source");
    let records = source.fill(2000);
    storage.kubectl(&["wait", "--for=condition=Ready", "pod/minio", "--timeout=5m"]);
    source.feed(&APPLY, SECRET);
    apply(&source, "Backup", "outside", json!({"cluster": "demo", "destination": {"url": "file:///backups/other"}}));
    source.wait_until_told("tcb/outside", "Complete", "must be under /backups/backup-source");

    let spec = json!({"cluster": "demo", "schedule": "*/10 * * * * *", "destination": repository, "retention": {"keepLast": 1}});
    apply(&source, "BackupSchedule", "often", spec);
    source.wait_for("a backup to expire", || {
        source.events("often", "RetentionApplied", "{.message}").contains("deleted 1")
    });
    source.declare("tcbs/often", r#"{"schedule": "0 0 29 2 *"}"#);
    source.wait_for("no more backups to start", || {
        source.field("tcbs/often", "{.status.conditions[0].observedGeneration}") == "2"
    });
    let phases = ["get", "tcb", "-l", "thermocline.dev/backup-schedule", "-o", "jsonpath={.items[*].status.phase}"];
    source.wait_for("one Backup to be left", || source.kubectl(&phases) == "Completed");
    drop(source);

    let target = Place::new("backup-target");
    target.feed(&APPLY, SECRET);
    apply(&target, "StorageCluster", "demo", json!({"version": crate::place::VERSION, "restoreFrom": repository}));
    target.kubectl(&["apply", "-f", &format!("{QUICKSTART}/tiers.yaml"), "-f", &format!("{QUICKSTART}/pool.yaml")]);
    target.wait_ready();
    target.holds(&records);
}

#[test]
fn a_prefix_and_a_new_cluster_are_restored_to_the_time_before_a_delete() {
    let storage = Place::new("continuous-storage");
    storage.feed(&APPLY, MINIO);
    let mut repository = json!({
        "url": "s3://backups/demo", "endpoint": "http://s3.continuous-storage.svc:9000", "credentialsSecretRef": {"name": "s3"},
    });
    let source = Place::with_store("continuous-source");
    storage.kubectl(&["wait", "--for=condition=Ready", "pod/minio", "--timeout=5m"]);
    source.feed(&APPLY, SECRET);
    let spec = json!({"cluster": "demo", "schedule": "0 0 29 2 *", "continuous": true, "destination": repository});
    apply(&source, "BackupSchedule", "always", spec);
    source.wait_until_told("tcbs/always", "Shipping", "shipping changes");
    let window_end = || source.field("tcbs/always", "{.status.windows[0].to}");
    let wait_for_window = |time: jiff::Timestamp| {
        source
            .wait_for("the window to advance", || window_end().parse::<jiff::Timestamp>().is_ok_and(|end| end >= time));
    };
    let records = source.fill(2000);
    wait_for_window(jiff::Timestamp::now() + jiff::SignedDuration::from_secs(10));
    let time = window_end();
    repository["time"] = json!(time);
    source.thermoctl(&["del", "k/000000"], "");
    wait_for_window(jiff::Timestamp::now());

    let access = [
        ("AWS_ACCESS_KEY_ID", "test-access-key"),
        ("AWS_SECRET_ACCESS_KEY", "test-secret-key"),
        ("AWS_ENDPOINT_URL", "http://s3.continuous-storage.svc:9000"),
    ];
    source.plugin_with_env(&access, &["backup", "s3://backups/manual"]);
    source.plugin_with_env(&access, &["verify", "s3://backups/manual"]);
    source.plugin_with_env(
        &access,
        &["restore", "s3://backups/demo", "--at", &time, "--prefix", "k/", "--replace", "--yes"],
    );
    source.holds(&records);
    drop(source);

    let target = Place::new("continuous-target");
    target.feed(&APPLY, SECRET);
    apply(&target, "StorageCluster", "demo", json!({"version": crate::place::VERSION, "restoreFrom": repository}));
    target.kubectl(&["apply", "-f", &format!("{QUICKSTART}/tiers.yaml"), "-f", &format!("{QUICKSTART}/pool.yaml")]);
    target.wait_ready();
    target.holds(&records);
}
