//! Scheduled and incremental backups, and their expiry.

use super::*;

const RECORDS: u64 = 500;
const BYTES: u64 = RECORDS * 4096;

fn last_success_metric(fleet: &Fleet) -> i64 {
    fleet.metric("main-0", "thermocline_backup_last_success_timestamp_seconds").unwrap() as i64
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn retention_frees_expired_backups_and_keeps_all_data_of_the_others() {
    let fleet = cluster(1, json!({}), &[]);
    let (s3, client) = (S3::start().unwrap(), fleet.client().await);
    fill(&client, 0..RECORDS, 0).await;
    assert_eq!(last_success_metric(&fleet), 0);
    on_repository(&s3, &fleet, &["backup", "--name", "base"]);
    fill(&client, (0..RECORDS).step_by(50), 1).await;
    let (manual, at_manual) =
        (on_repository(&s3, &fleet, &["backup", "--name", "manual"]), contents(&client, "").await);
    assert!(manual["uploadedBytes"].as_u64().unwrap() < BYTES / 20, "{manual}");
    let started: jiff::Timestamp = manual["startedAt"].as_str().unwrap().parse().unwrap();
    assert_eq!(last_success_metric(&fleet), started.as_second());
    on_repository(&s3, &fleet, &["backup", "--delete", "--name", "base"]);

    let mut spec = json!({"schedule": "* * * * * *", "destination": s3.destination(), "retention": {"keepLast": 2}});
    let schedule = |spec: &Value| object("BackupSchedule", "often", spec.clone());
    fill(&client, 0..RECORDS, 2).await;
    apply(&fleet, &[s3.secret(), schedule(&spec)]);
    until("a scheduled backup", || listed(&s3, &fleet).len() > 1);
    fill(&client, 0..RECORDS, 3).await;
    let rewritten = jiff::Timestamp::now().strftime("often-%Y%m%d-%H%M%S").to_string();
    until("the older backups expire", || listed(&s3, &fleet)[1..].iter().all(|name| *name > rewritten));
    spec["schedule"] = json!("0 0 29 2 *");
    apply(&fleet, &[schedule(&spec)]);
    until("no more backups start", || condition(&fleet.get(&["tcbs", "often"]), "Ready")["observedGeneration"] == 2);
    until("two Backup objects are left", || {
        let backups = fleet.get(&["tcb"]);
        let phases: Vec<_> = backups.as_array()?.iter().map(|backup| &backup["status"]["phase"]).collect();
        (phases == ["Completed", "Completed"]).then_some(())
    });
    // A suspended schedule deletes nothing.
    spec["retention"]["keepLast"] = json!(1);
    spec["suspend"] = json!(true);
    apply(&fleet, &[schedule(&spec)]);
    until("it is suspended", || condition(&fleet.get(&["tcbs", "often"]), "Ready")["reason"] == "Paused");

    let (kept, stored) = (listed(&s3, &fleet), objects(&s3).await.iter().map(|object| object.size).sum::<u64>());
    assert!(kept.len() == 3 && stored < BYTES * 5 / 2, "{kept:?} take {stored} bytes");
    on_repository(&s3, &fleet, &["backup", "--verify"]);
    for (name, expected) in [("manual", at_manual), (&kept[1], contents(&client, "").await)] {
        let target = cluster(1, json!({}), &[]);
        on_repository(&s3, &target, &["restore", "--name", name]);
        assert!(contents(&target.client().await, "").await == expected, "{name}");
    }
}
