use anyhow::Result;
use thermocline_harness::Spec;

use super::{Client, start};

#[suite::slow]
#[test]
fn any_name_is_a_separate_key_in_each_database() -> Result<()> {
    let cluster = start(Spec::default())?;
    let names = [Vec::new(), b"a".to_vec(), vec![b'l'; 5000], b"\xff\xffdigest".to_vec()];
    let mut clients = [Client::connect(&cluster, 0)?, Client::connect(&cluster, 1)?];
    for (database, client) in clients.iter_mut().enumerate() {
        client.run(("SELECT", database))?;
        names.iter().try_for_each(|name| client.run(("SET", name, database)))?;
    }
    for (database, client) in clients.iter_mut().enumerate() {
        let mut listed: Vec<Vec<u8>> = client.query(("KEYS", "*"))?;
        listed.sort();
        assert_eq!(listed, names);
        assert_eq!(client.query::<Vec<usize>>(("MGET", &names))?, [database; 4]);
        client.run("FLUSHDB")?;
        assert_eq!(client.query::<usize>("DBSIZE")?, 0);
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn watch_sees_a_key_that_was_created_and_deleted() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let (mut watcher, mut writer) = (Client::connect(&cluster, 0)?, Client::connect(&cluster, 1)?);
    for (written, expected) in [("a:watched", None), ("a:other", Some((1,)))] {
        watcher.run(("WATCH", "a:watched"))?;
        writer.run(("SET", written, 1))?;
        writer.run(("DEL", written))?;
        assert_eq!(redis::pipe().atomic().incr("n:commits", 1).query::<Option<(u32,)>>(&mut watcher.0)?, expected);
    }
    cluster.finish()
}
