//! A profile that is changed while the store is open.

use std::fs;
use std::path::{Path, PathBuf};

use thermocline_engine::{Compression, Durability, Engine, EngineOptions, Environment, Medium, Profile, TierSpec};

fn open(folder: &Path, profile: &Profile) -> Engine {
    let hot =
        TierSpec { profile: profile.clone(), ..TierSpec::new("hot", 0, Medium::Nvme, folder.join("hot"), 1 << 30) };
    let cold = TierSpec::new("cold", 20, Medium::Hdd, folder.join("cold"), 1 << 30);
    Engine::open(EngineOptions::new(vec![hot, cold], 64 << 20), Environment::system(1)).unwrap()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// What RocksDB has written down last of its column families.
fn written_down(folder: &Path) -> Vec<String> {
    let is_of_options = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("OPTIONS-");
    let text = fs::read_to_string(files(folder).into_iter().filter(is_of_options).max().unwrap()).unwrap();
    let lines = text.lines().skip_while(|line| !line.starts_with("[CFOptions"));
    // A filter that was made through its C interface is written in another way: of filters the kinds are compared.
    let comparable = |line: &str| {
        line.split(|sign| sign == ':' && line.contains("filter_policy")).next().unwrap().replace("{id=", "")
    };
    lines.map(comparable).collect()
}

#[test]
fn a_tier_whose_profile_is_changed_is_set_up_as_one_that_was_opened_with_it_and_has_its_records() {
    let [nvme, ssd, hdd] = [Medium::Nvme, Medium::Ssd, Medium::Hdd].map(Profile::for_medium);
    let compression_per_level = vec![Compression::None, Compression::Lz4, Compression::Zstd(5)];
    let by_level = Profile { compression_per_level, write_buffer_bytes: 1 << 20, filter_bits: 0, ..nvme };
    let folder = tempfile::tempdir().unwrap();
    let mut engine = open(folder.path(), &nvme);
    for (number, profile) in (0_u8..).zip([ssd, hdd, by_level, nvme]) {
        let before = written_down(folder.path());
        engine.set_tier_profile("hot", profile.clone()).unwrap();
        engine.put(&[number], b"value", Durability::Wal).unwrap();
        engine.flush().unwrap();
        assert!((0..=number).all(|key| engine.get(&[key]).unwrap().is_some()));
        let changed = written_down(folder.path());
        assert!(changed != before, "nothing has changed for {profile:?}");
        drop(engine);
        engine = open(folder.path(), &profile);
        let opened = written_down(folder.path());
        let differing: Vec<_> = changed.iter().zip(&opened).filter(|(changed, opened)| changed != opened).collect();
        assert!(differing.is_empty() && changed.len() == opened.len(), "{profile:?}: {differing:#?}");
    }
}
