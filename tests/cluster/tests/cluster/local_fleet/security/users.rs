//! Permissions through the client and the command line, revocation, and the limit on failed logins.

use thermocline_proto::v1::{self, admin_client::AdminClient, kv_client::KvClient};

use super::methods::channel;
use super::*;

async fn a_denied_request_does_not_fail_its_batch(alice: &Client) {
    let (own, shared, other) =
        tokio::join!(alice.put("alice/key", "1"), alice.put("shared/key", "1"), alice.put("bob/key", "1"));
    assert_eq!([own, shared, other].map(code), [Code::Ok, Code::PermissionDenied, Code::PermissionDenied]);
    let (own, shared, other) = tokio::join!(alice.get("alice/key"), alice.get("shared/key"), alice.get("bob/key"));
    assert_eq!([own, shared, other].map(code), [Code::Ok, Code::Ok, Code::PermissionDenied]);
}

async fn commands_show_only_permitted_keys(fleet: &Fleet, root: &Client) {
    let file = fleet.secret_file("alice/password");
    let as_alice =
        |command: &[&'static str]| [&["--user", "alice", "--password-file", file.to_str().unwrap()], command].concat();
    root.put("bob/key", "1").await.unwrap();
    for round in 0.. {
        let heat = fleet.ok(&["heat", "-o", "json"]);
        if heat.contains("alice/key") && heat.contains("bob/key") {
            break;
        }
        assert!(round < 100, "the keys do not become hot: {heat}");
        futures::future::try_join_all(["alice/key", "bob/key"].repeat(100).into_iter().map(|key| root.get(key)))
            .await
            .unwrap();
    }
    for command in [&["heat", "-o", "json"][..], &["explain", "alice/key"], &["scan", "--prefix", "alice/"]] {
        let shown = fleet.ok(&as_alice(command));
        assert!(shown.contains("alice/key") && !shown.contains("bob/"), "{shown}");
    }
    let mut command = fleet.command();
    command.args(as_alice(&["heat", "--html", "-", "--for", "1s"]));
    let recorder = std::thread::spawn(move || command.output().unwrap());
    while !recorder.is_finished() {
        futures::future::try_join(root.get("alice/key"), root.get("bob/key")).await.unwrap();
    }
    let page = String::from_utf8(recorder.join().unwrap().stdout).unwrap();
    assert!(page.contains("alice/key") && !page.contains("bob/"), "{page}");
    for command in [&["explain", "bob/key"][..], &["scan"], &["stats"]] {
        assert!(fleet.refused(&as_alice(command), 1).contains("user alice has no permission"), "{command:?}");
    }
    assert!(fleet.refused(&["get", "alice/key"], 1).contains("requires a user name and a password"));
}

async fn deleting_a_user_ends_its_streams(fleet: &Fleet, alice: &Client) {
    // More than the flow control windows hold.
    for number in 0..24 {
        alice.put(format!("alice/{number}"), vec![0; 1 << 20]).await.unwrap();
    }
    let connect = |user| channel(&alice.nodes()[0].kv, &fleet.login(user));
    let watch =
        async |user| AdminClient::new(connect(user)).status(v1::StatusRequest::default()).await.unwrap().into_inner();
    let (mut revoked, mut kept) = (watch("alice").await, watch("bob").await);
    let range = v1::ScanRequest { start: "alice/".into(), end: "alice0".into(), ..Default::default() };
    let mut scan = KvClient::new(connect("alice")).scan(range).await.unwrap().into_inner();
    fleet.ok(&["delete", "storageuser", "alice"]);
    let end = tokio::time::timeout(Duration::from_secs(60), async {
        while revoked.message().await.is_ok() {}
        loop {
            match scan.message().await {
                Ok(chunk) => assert!(chunk.is_some(), "the scan was completed"),
                Err(status) => return status,
            }
        }
    });
    assert!(end.await.unwrap().message().contains("access has changed"));
    let again = KvClient::new(alice.admin_channel(0).unwrap()).route(v1::RouteRequest::default()).await;
    assert_eq!(again.unwrap_err().code(), Code::Unauthenticated);
    let uptime = watch("bob").await.message().await.unwrap().unwrap().uptime_ms;
    while kept.message().await.unwrap().unwrap().uptime_ms <= uptime {}
}

async fn guessing_blocks_new_logins_but_not_established_ones(fleet: &Fleet) {
    let connect = |credentials| KvClient::new(channel(&format!("{}:7400", fleet.address), &credentials));
    let mut established = connect(fleet.login("bob"));
    established.route(v1::RouteRequest::default()).await.unwrap();
    for guess in 0.. {
        let mut guesser = connect(fleet.anonymous().with_login("bob", password(&guess.to_string())));
        if guesser.route(v1::RouteRequest::default()).await.unwrap_err().message().contains("too many failed logins") {
            break;
        }
        assert!(guess < 20, "guesses are not limited");
    }
    established.route(v1::RouteRequest::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_its_prefixes_until_it_is_deleted() {
    let fleet = Fleet::secured();
    let alice = fleet.connect_with(&fleet.login("alice")).await.unwrap();
    a_denied_request_does_not_fail_its_batch(&alice).await;
    commands_show_only_permitted_keys(&fleet, &fleet.connect_with(&fleet.login("root")).await.unwrap()).await;
    deleting_a_user_ends_its_streams(&fleet, &alice).await;
    guessing_blocks_new_logins_but_not_established_ones(&fleet).await;
    fleet.ok(&["delete", "secret/bob"]);
    fleet.wait_for_reason("tcu/bob", "Ready", "SecretUnusable");

    let layout = fleet.layout();
    for file in [
        layout.supervisor_log(),
        layout.events(),
        layout.memory(),
        layout.node_log("main-0"),
        fleet.secret_file("demo-security/access.json"),
    ] {
        let content = std::fs::read_to_string(&file).unwrap();
        assert!(!content.contains(&password("")) && !content.contains("PRIVATE KEY"), "{}", file.display());
    }
}
