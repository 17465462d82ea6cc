//! Switches TLS on and off and rotates certificates, while a client writes and reads.

use thermocline_proto::v1::{self, kv_client::KvClient};
use thermocline_security::{Bundle, Stage, authority::Authority};
use tokio::sync::oneshot;

use super::methods::channel;
use super::*;

/// Repeats a request, which must not fail, for as long as `change` takes.
async fn during<F: Future<Output = ()> + Send>(request: impl Fn(usize) -> F + Send + 'static, change: impl FnOnce()) {
    let (stop, mut stopped) = oneshot::channel();
    let load = tokio::spawn(async move {
        let mut sent = 0;
        while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
            request(sent).await;
            sent += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        sent
    });
    change();
    let _ = stop.send(());
    assert!(load.await.unwrap() > 1);
}

async fn under_load(client: &Client, change: impl FnOnce()) {
    let client = client.clone();
    let request = move |number: usize| {
        let client = client.clone();
        async move {
            client.put("alice/key", number.to_string()).await.unwrap();
            assert_eq!(client.get("alice/key").await.unwrap().unwrap().value, number.to_string());
        }
    };
    during(request, change).await;
}

impl Fleet {
    fn set_security(&self, fields: &[&str]) {
        self.ok(&[
            "apply",
            "-f",
            &self.edited("cluster.yaml", "\nspec:\n", &format!("\nspec:\n  {}\n", fields.join("\n  "))),
        ]);
    }

    fn wait_for_bundle(&self, what: &str, is_so: impl Fn(&Bundle) -> bool) -> Bundle {
        until(what, || Bundle::read(&self.secret_file("demo-security")).ok().filter(&is_so))
    }

    fn wait_for_restarts(&self, before: &[(String, u32)]) {
        for restarted in 1..=3 {
            until("a restart", || self.pids().iter().filter(|node| !before.contains(node)).count() >= restarted);
        }
    }
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_switches_security_on_and_off_without_a_failed_request() {
    let fleet = Fleet::new().started(3);
    for about in ["Encrypted", "Authenticated"] {
        fleet.wait_for_reason("tc/demo", about, "NotConfigured");
    }
    fleet.declare_user("alice");
    let (plain, unsecured) = (fleet.connect_with(&Credentials::default()).await.unwrap(), fleet.pids());
    under_load(&plain, || {
        fleet.set_security(&["tls: {allowPlaintext: true}"]);
        fleet.wait_for_restarts(&unsecured);
        fleet.wait_for_reason("tcu/alice", "Ready", "Enforced");
    })
    .await;

    let (alice, secured) = (fleet.connect_with(&fleet.login("alice")).await.unwrap(), fleet.pids());
    under_load(&alice, || {
        fleet.set_security(&["auth: {required: true}"]);
        fleet.wait_for_reason("tc/demo", "Authenticated", "Enforced");
    })
    .await;
    assert_eq!(code(plain.get("alice/key").await), Code::Unauthenticated);
    let unencrypted = fleet.connect_with(&Credentials::default().with_login("alice", password("alice"))).await.unwrap();
    fleet.set_security(&["tls: {}", "auth: {required: true}"]);
    fleet.wait_for_reason("tc/demo", "Encrypted", "Enforced");
    assert_eq!(
        [code(unencrypted.get("alice/key").await), code(alice.get("alice/key").await)],
        [Code::Unauthenticated, Code::Ok]
    );
    assert_eq!(fleet.pids(), secured);

    fleet.set_security(&[]);
    fleet.wait_for_bundle("all nodes accept anyone", |bundle| bundle.policy.stage <= Stage::Accept);
    under_load(&plain, || fleet.wait_for_restarts(&secured)).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_the_ca_rotate_without_a_restart_or_a_failed_request() {
    let fleet = Fleet::secured();
    let (credentials, nodes, before) = (fleet.login("alice"), fleet.endpoints().unwrap(), fleet.pids());
    // A new connection each time, and no retries.
    let request = move |number: usize| {
        let mut kv = KvClient::new(channel(&nodes.nodes()[number % 3].kv, &credentials));
        async move {
            kv.put(v1::PutRequest { key: "alice/key".into(), ..Default::default() }).await.unwrap();
        }
    };
    let foreign = Authority::generate(now()).unwrap();
    let issue = |name: &str| {
        let issued = foreign.issue(&[name.to_owned()], now(), Duration::from_hours(1)).unwrap();
        let data = json!({"ca.crt": issued.ca, "tls.crt": issued.chain, "tls.key": issued.key});
        fleet.apply_manifests(&secret("issued", &data)).unwrap();
        issued
    };
    during(request.clone(), || {
        fleet.set_security(&["tls: {certificateLifetime: 24s}"]);
        let is_short = |bundle: &Bundle| bundle.certificates.expiry().unwrap() < now() + Duration::from_mins(1);
        let expiry = fleet.wait_for_bundle("a short-lived certificate", is_short).certificates.expiry().unwrap();
        until("it has expired", || now() > expiry + Duration::from_secs(2));

        let issued = issue("localhost");
        fleet.set_security(&["tls: {mode: Secret, secretName: issued}"]);
        fleet.wait_for_bundle("only the new CA is trusted", |bundle| bundle.certificates == issued);

        issue("misspelled");
        until("the unusable certificate is reported", || {
            condition(&fleet.get(&["tc/demo"]), "Degraded")["message"].as_str()?.contains("Secret issued").then_some(())
        });
    })
    .await;
    futures::future::join_all((0..3).map(request)).await;
    assert_eq!(fleet.pids(), before);
}
