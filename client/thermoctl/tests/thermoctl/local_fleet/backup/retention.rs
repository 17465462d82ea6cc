//! Scheduled and incremental backups, and their expiry.

use std::io::{Read, Write};

use super::*;

const RECORDS: u64 = 500;
const BYTES: u64 = RECORDS * 4096;

fn last_success_metric(fleet: &Fleet) -> i64 {
    let (mut stream, mut page) = (std::net::TcpStream::connect((fleet.address.as_str(), 7402)).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut page).unwrap();
    let line = page.lines().find(|line| line.starts_with("thermocline_backup_last_success_timestamp_seconds"));
    line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_frees_expired_backups_and_keeps_all_data_of_the_others() {
    let fleet = cluster(1, json!({}), &[]);
    let (s3, client) = (S3::beside(&fleet, false), fleet.client().await);
    fill(&client, 0..RECORDS, 0).await;
    assert_eq!(last_success_metric(&fleet), 0);
    s3.ok(&fleet, &["backup", "--name", "base"]);
    fill(&client, (0..RECORDS).step_by(50), 1).await;
    let (manual, at_manual) = (s3.ok(&fleet, &["backup", "--name", "manual"]), contents(&client, "").await);
    assert!(manual["uploadedBytes"].as_u64().unwrap() < BYTES / 20, "{manual}");
    let started: jiff::Timestamp = manual["startedAt"].as_str().unwrap().parse().unwrap();
    assert_eq!(last_success_metric(&fleet), started.as_second());
    s3.ok(&fleet, &["backup", "--delete", "--name", "base"]);

    let spec = json!({"schedule": "* * * * * *", "destination": s3.destination(), "retention": {"keepLast": 2}});
    let mut schedule = object("BackupSchedule", "often", spec);
    fill(&client, 0..RECORDS, 2).await;
    apply(&fleet, &[s3.secret(), schedule.clone()]);
    until("a scheduled backup", || (s3.listed(&fleet).len() > 1).then_some(()));
    fill(&client, 0..RECORDS, 3).await;
    let rewritten = jiff::Timestamp::now().strftime("often-%Y%m%d-%H%M%S").to_string();
    until("the older backups expire", || s3.listed(&fleet)[1..].iter().all(|name| *name > rewritten).then_some(()));
    schedule["spec"]["schedule"] = json!("0 0 29 2 *");
    apply(&fleet, std::slice::from_ref(&schedule));
    until("no more backups start", || {
        (condition(&fleet.get(&["tcbs", "often"]), "Ready")["observedGeneration"] == 2).then_some(())
    });
    until("two Backup objects are left", || {
        let backups = fleet.get(&["tcb"]);
        let phases: Vec<_> = backups.as_array()?.iter().map(|backup| &backup["status"]["phase"]).collect();
        (phases == ["Completed", "Completed"]).then_some(())
    });
    // A suspended schedule deletes nothing.
    schedule["spec"]["retention"]["keepLast"] = json!(1);
    schedule["spec"]["suspend"] = json!(true);
    apply(&fleet, &[schedule]);
    until("it is suspended", || {
        (condition(&fleet.get(&["tcbs", "often"]), "Ready")["reason"] == "Paused").then_some(())
    });

    let (kept, stored) = (s3.listed(&fleet), s3.objects().await.iter().map(|object| object.size).sum::<u64>());
    assert!(kept.len() == 3 && stored < BYTES * 5 / 2, "{kept:?} take {stored} bytes");
    s3.ok(&fleet, &["backup", "--verify"]);
    for (name, expected) in [("manual", at_manual), (&kept[1], contents(&client, "").await)] {
        let target = cluster(1, json!({}), &[]);
        s3.ok(&target, &["restore", "--name", name]);
        assert!(contents(&target.client().await, "").await == expected, "{name}");
    }
}
