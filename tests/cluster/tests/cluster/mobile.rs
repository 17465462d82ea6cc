//! Mobile stores against a secured cluster, directly and through an edge.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_client::ScanOptions;
use thermocline_faults::{Link, Rule};
use thermocline_harness::{Cluster, Edge, Spec, until};
use thermocline_mobile::{Credentials, Error, Lookup, Options, Policy, Remote, Store};
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::v1::{DeleteRangeRequest, Expiry, SetExpiryRequest};

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn devices_sync_exactly_once_directly_and_through_an_edge() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().secured())?;
    let permissions = json!([{"prefix": "ada/", "access": "ReadWrite"}, {"prefix": "news/", "access": "Read"}]);
    let credentials = cluster.add_user("ada", permissions)?;
    let active = cluster.kv("main-0")?;
    let edge = Edge::start(&cluster, &[active], "8Mi")?;
    for (prefix, address) in [("ada/direct/", active), ("ada/edge/", edge.kv)] {
        // The keys before this one are in another shard than the markers.
        cluster.split(&format!("{prefix}note/300"))?;
        let remote = Remote::new([address.to_string()], &credentials)?;
        let route = Route { cluster: &cluster, credentials: &credentials, prefix, address, remote };
        route.survives_a_lost_acknowledgement().await?;
        route.syncs_more_than_the_cap()?;
        route.follows_expiry_and_range_deletes().await?;
        route.resyncs_and_keeps_the_queue()?;
        route.honours_permissions()?;
    }
    let conflicts = "thermocline_mobile_requests_total{operation=\"conflict\"}";
    assert_eq!((cluster.metric("main-0", conflicts)?, edge.metric(conflicts)?), (1.0, 1.0));
    drop(edge);
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn other_readers_of_a_prefix_see_no_markers_unless_they_ask() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let remote = Remote::new([cluster.kv("main-0")?.to_string()], &Credentials::default())?;
    let phone = Store::open(":memory:", "users/ada/", Options::default())?;
    phone.put("note", "text")?;
    phone.sync(&remote)?;

    let mut redis = cluster.connect("main-1")?;
    assert_eq!(redis::cmd("KEYS").arg("users/*").query::<Vec<String>>(&mut redis)?, ["users/ada/note"]);
    assert_eq!(redis::cmd("DBSIZE").query::<u64>(&mut redis)?, 1);
    let file = cluster.directory().join("users.csv");
    cluster.run(&["export", &file.display().to_string()])?;
    assert_eq!(std::fs::read_to_string(file)?.lines().count(), 2, "a header and the note");
    let everyone = Store::open(":memory:", "users/", Options::default())?;
    everyone.sync(&remote)?;
    assert_eq!(everyone.scan("", None, 9)?, [(b"ada/note".to_vec(), value("text"))]);

    let client = cluster.client().await?;
    let mut markers = client.scan(ScanOptions::prefix([&b"users/ada/"[..], &[0xff; 8], b"device/"].concat()));
    assert!(markers.next().await?.is_some() && markers.next().await?.is_none());
    cluster.finish()
}

struct Route<'a> {
    cluster: &'a Cluster,
    credentials: &'a Credentials,
    prefix: &'a str,
    address: SocketAddr,
    remote: Remote,
}

fn value(text: &str) -> Lookup {
    Lookup::Value(text.into())
}

impl Route<'_> {
    fn open(&self, device: &str, options: Options) -> Result<Store> {
        let file = format!("{}{device}.db", self.prefix.replace('/', "-"));
        Ok(Store::open(self.cluster.directory().join(file), self.prefix, options)?)
    }

    async fn survives_a_lost_acknowledgement(&self) -> Result<()> {
        let link = Arc::new(Link::open("127.0.0.1:0".parse()?, self.address).await?);
        let (lossy, endpoints) = (Arc::clone(&link), [link.address().to_string(), self.address.to_string()]);
        // The next call after the callback sends the merged value.
        let merge = Policy::callback(move |conflict| {
            lossy.set(Rule::BACK_LOST);
            Ok(Some([conflict.server.clone().unwrap(), conflict.local.clone().unwrap()].concat()))
        });
        let options = Options::default().with_policy(merge);
        let (phone, laptop) = (self.open("phone", options.clone())?, self.open("laptop", Options::default())?);
        phone.put("list", "tea")?;
        laptop.put("list", "milk,")?;
        laptop.sync(&self.remote)?;

        let over_link = Remote::new(&endpoints[..1], self.credentials)?.with_timeout(Duration::from_secs(60));
        let syncing = std::thread::spawn(move || phone.sync(&over_link));
        until("the merged value is applied", || {
            laptop.sync(&self.remote)?;
            ensure!(laptop.get("list")? == value("milk,tea"));
            Ok(())
        })?;
        link.set(Rule::Refuse);
        assert!(matches!(syncing.join().unwrap(), Err(Error::Offline { .. })));
        laptop.put("list", "done")?;
        laptop.sync(&self.remote)?;
        self.cluster.move_leader(self.prefix)?;

        let phone = self.open("phone", options)?;
        assert_eq!(phone.statistics()?.queued, 1);
        let report = phone.sync(&Remote::new(endpoints, self.credentials)?)?;
        assert_eq!((report.pushed, report.conflicts, phone.get("list")?), (1, 0, value("done")));
        Ok(())
    }

    fn syncs_more_than_the_cap(&self) -> Result<()> {
        let note = |number: usize| (format!("note/{number:03}"), format!("{number:1000}"));
        let notes: Vec<_> = (0..600).map(note).collect();
        let laptop = self.open("laptop", Options::default())?;
        laptop.write(&notes.iter().map(|(key, text)| (key.as_bytes(), Some(text.as_bytes()))).collect::<Vec<_>>())?;
        assert_eq!(laptop.sync(&self.remote)?.pushed, 600);

        let watch = self.open("watch", Options::default().with_max_bytes(50_000))?;
        assert!(watch.sync(&self.remote)?.resynced);
        assert_eq!(watch.scan("note/", None, 1000)?.len(), 600);
        assert!(watch.statistics()?.evicted_keys >= 550);
        for (key, text) in notes.into_iter().step_by(30) {
            assert_eq!(watch.fetch(key, &self.remote)?, Some(text.into()));
        }
        Ok(())
    }

    async fn follows_expiry_and_range_deletes(&self) -> Result<()> {
        let key = |name: &str| bytes::Bytes::from(format!("{}{name}", self.prefix));
        let mut records = RecordsClient::new(self.cluster.channel(self.cluster.kv("main-1")?)?);
        records.delete_range(DeleteRangeRequest { start: key("note/010"), end: key("note/590"), all: false }).await?;
        let expiry = Some(Expiry { ttl_ms: 500, at_ms: 0 });
        records.set_expiry(SetExpiryRequest { header: None, key: key("list"), expiry }).await?;
        let laptop = self.open("laptop", Options::default())?;
        laptop.sync(&self.remote)?;
        assert_eq!(laptop.scan("note/", None, 1000)?.len(), 20);
        until("the record expires without a sync", || {
            ensure!(laptop.get("list")? == Lookup::Absent);
            Ok(())
        })
    }

    fn resyncs_and_keeps_the_queue(&self) -> Result<()> {
        let (phone, laptop) = (self.open("phone", Options::default())?, self.open("laptop", Options::default())?);
        phone.sync(&self.remote)?;
        phone.put("draft", "offline")?;
        laptop.delete("note/000")?;
        // A value of the largest size displaces the earlier changes from the feed.
        let film = vec![7; thermocline_proto::MAX_VALUE_BYTES];
        laptop.put("film", &film)?;
        laptop.sync(&self.remote)?;

        assert!(phone.sync(&self.remote)?.resynced);
        assert!(phone.get("film")? == Lookup::Value(film));
        laptop.sync(&self.remote)?;
        assert_eq!((phone.get("note/000")?, laptop.get("draft")?), (Lookup::Absent, value("offline")));
        Ok(())
    }

    fn honours_permissions(&self) -> Result<()> {
        let is_refused = |store: &Store, remote: &Remote| matches!(store.sync(remote), Err(Error::Refused { .. }));
        let guessing = Remote::new([self.address.to_string()], &self.credentials.clone().with_login("ada", "wrong"))?;
        assert!(is_refused(&self.open("laptop", Options::default())?, &guessing));
        assert!(is_refused(&Store::open(":memory:", "bob/", Options::default())?, &self.remote));

        let reader = Store::open(":memory:", "news/", Options::default())?;
        reader.sync(&self.remote)?;
        reader.put("mine", "x")?;
        self.cluster.run(&["put", "news/today", self.prefix])?;
        assert!(is_refused(&reader, &self.remote));
        assert_eq!((reader.get("today")?, reader.statistics()?.queued), (value(self.prefix), 1));
        Ok(())
    }
}
