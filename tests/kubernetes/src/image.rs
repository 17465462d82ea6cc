//! Container images without Docker and without a registry: a list of files as a docker-archive.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;
use tar::{Builder, EntryType, Header};

/// Something in an image.
#[derive(Debug, Clone)]
pub enum Entry {
    /// A program or another file: where it is, and where it will be.
    File(PathBuf, String),
    /// An empty folder that everybody may write to.
    Folder(&'static str),
}

/// An image of one layer.
#[derive(Debug, Clone)]
pub struct Image {
    /// `name:tag`, or several separated by commas.
    pub name: String,
    /// What is in it.
    pub entries: Vec<Entry>,
    /// What runs, with its first arguments.
    pub entrypoint: Vec<String>,
    /// As whom.
    pub user: String,
}

impl Image {
    /// All that is in a folder, run by an ordinary user. Its `tmp` is the one empty folder that is kept.
    ///
    /// # Errors
    /// When it cannot be listed.
    pub fn of_folder(name: &str, root: &Path) -> Result<Self> {
        let (mut files, mut folders) = (Vec::new(), vec![root.to_owned()]);
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder).with_context(|| format!("list {}", folder.display()))? {
                let path = entry?.path();
                if path.is_dir() { folders.push(path) } else { files.push(path) }
            }
        }
        files.sort();
        let mut entries = vec![Entry::Folder("tmp")];
        for file in files {
            let within = file.strip_prefix(root)?.display().to_string();
            entries.push(Entry::File(file, within));
        }
        Ok(Self { name: name.to_owned(), entries, entrypoint: Vec::new(), user: "65532:65532".to_owned() })
    }

    /// Writes it as `docker save` would. The same files give the same bytes.
    ///
    /// # Errors
    /// When a file cannot be read or written.
    pub fn save(&self, to: &Path) -> Result<()> {
        let layer = to.with_extension("layer");
        self.write_layer(File::create(&layer)?)?;
        let digest = digest(&layer)?;
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }, "os": "linux",
            "config": {"Entrypoint": self.entrypoint, "User": self.user, "Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{digest}")]},
        });
        let names: Vec<&str> = self.name.split(',').collect();
        let manifest = json!([{"Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"]}]);
        let mut archive = Builder::new(File::create(to).with_context(|| format!("create {}", to.display()))?);
        append(&mut archive, "config.json", config.to_string().as_bytes(), 0o644)?;
        append(&mut archive, "manifest.json", manifest.to_string().as_bytes(), 0o644)?;
        let mut content = File::open(&layer)?;
        let size = content.metadata()?.len();
        append_sized(&mut archive, "layer.tar", &mut content, size, 0o644)?;
        archive.into_inner()?.flush()?;
        std::fs::remove_file(layer).context("remove the layer")
    }

    fn write_layer(&self, to: File) -> Result<()> {
        let mut layer = Builder::new(to);
        for entry in &self.entries {
            match entry {
                Entry::File(from, path) => {
                    let mut content = File::open(from).with_context(|| format!("open {}", from.display()))?;
                    let size = content.metadata()?.len();
                    append_sized(&mut layer, path, &mut content, size, 0o755)?;
                }
                Entry::Folder(path) => {
                    let mut header = header(0, 0o1777);
                    header.set_entry_type(EntryType::Directory);
                    layer.append_data(&mut header, path, std::io::empty())?;
                }
            }
        }
        layer.into_inner()?.flush().context("write the layer")
    }
}

fn append(archive: &mut Builder<File>, path: &str, bytes: &[u8], mode: u32) -> Result<()> {
    append_sized(archive, path, &mut &*bytes, bytes.len() as u64, mode)
}

fn append_sized(archive: &mut Builder<File>, path: &str, from: &mut dyn Read, size: u64, mode: u32) -> Result<()> {
    archive.append_data(&mut header(size, mode), path, from).with_context(|| format!("add {path}"))
}

fn header(size: u64, mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(0);
    header
}

/// By the program that every system has; nothing else here needs a hash.
fn digest(file: &Path) -> Result<String> {
    let said = crate::command::run("sha256sum", [file])?;
    said.split_whitespace().next().map(ToOwned::to_owned).context("sha256sum said nothing")
}
