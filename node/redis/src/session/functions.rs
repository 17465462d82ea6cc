//! `FUNCTION`.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_lua::Function;
use thermocline_structures::Reply;

use super::scripts::NOT_BUSY;
use super::{Session, check_name, count, help, is_flush_mode, keyword, map, matching};
use crate::Permission;
use crate::error::{Error, Result, excerpt};
use crate::libraries::{Libraries, Library};

const FORMS: &[&str] = &[
    "DELETE <library>",
    "DUMP",
    "FLUSH [ASYNC|SYNC]",
    "KILL",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "LOAD [REPLACE] <source>",
    "RESTORE <payload> [APPEND|FLUSH|REPLACE]",
    "STATS",
];
const ENGINE: &str = "LUA";
const NO_LIBRARY: Error = Error::fixed("ERR Library not found");

impl Session {
    pub(super) async fn function_command(&self, subcommand: &[u8], args: &[Bytes]) -> Result<Reply> {
        let (name, frontend) = (keyword(subcommand), &self.frontend);
        // A function runs with the permissions of its caller, who may be any user.
        if matches!(name.as_str(), "delete" | "flush" | "load" | "restore") {
            self.require(Permission::Write(b""))?;
        }
        match (name.as_str(), args) {
            ("delete", [library]) => {
                let library = String::from_utf8_lossy(library);
                frontend.update_libraries(|all| all.0.remove(&*library).map(drop).ok_or(NO_LIBRARY)).await?;
                Ok(Reply::OK)
            }
            ("dump", []) => Ok(Reply::Bulk(frontend.libraries().await?.libraries.dump())),
            ("flush", mode) if is_flush_mode(mode) => {
                frontend.replace_libraries(&Libraries::default()).await.map(|()| Reply::OK)
            }
            ("flush", [_]) => Err(Error::fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
            ("kill", []) => Err(NOT_BUSY),
            ("list", options) => list(&frontend.libraries().await?.libraries, options).await,
            ("load", [options @ .., source]) => self.load_library(options, source).await,
            ("restore", [payload]) => self.restore_libraries(payload, "append").await,
            ("restore", [payload, policy]) => self.restore_libraries(payload, &keyword(policy)).await,
            ("stats", []) => Ok(statistics(&frontend.libraries().await?.libraries)),
            ("help", []) => Ok(help("FUNCTION", FORMS)),
            _ => Err(Error::usage("FUNCTION", subcommand)),
        }
    }

    async fn load_library(&self, options: &[Bytes], source: &Bytes) -> Result<Reply> {
        if let Some(unknown) = options.iter().find(|option| keyword(option) != "replace") {
            return Err(format!("ERR Unknown option given: {}", excerpt(unknown)).into());
        }
        let library = self.frontend.parse_library(source.clone()).await?;
        let add = |all: &mut Libraries| match all.0.insert(library.name.clone(), Arc::clone(&library)) {
            Some(old) if options.is_empty() => Err(format!("ERR Library '{}' already exists", old.name).into()),
            _ => Ok(()),
        };
        self.frontend.update_libraries(add).await?;
        Ok(Reply::bulk(library.name.clone()))
    }

    async fn restore_libraries(&self, payload: &[u8], policy: &str) -> Result<Reply> {
        if !matches!(policy, "append" | "flush" | "replace") {
            return Err(Error::fixed(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        let restored = self.frontend.parse_libraries(payload).await?;
        let merge = |all: &mut Libraries| {
            for (name, library) in &restored.0 {
                if all.0.insert(name.clone(), Arc::clone(library)).is_some() && policy == "append" {
                    return Err(format!("ERR Library {name} already exists").into());
                }
            }
            Ok(())
        };
        match policy {
            "flush" => self.frontend.replace_libraries(&restored).await?,
            _ => self.frontend.update_libraries(merge).await?,
        }
        Ok(Reply::OK)
    }
}

async fn list(libraries: &Libraries, options: &[Bytes]) -> Result<Reply> {
    const NO_PATTERN: Error = Error::fixed("ERR library name argument was not given");
    let (mut options, mut with_code, mut pattern) = (options.iter(), false, None);
    while let Some(option) = options.next() {
        match keyword(option).as_str() {
            "withcode" if !with_code => with_code = true,
            "libraryname" if pattern.is_none() => pattern = Some(&options.next().ok_or(NO_PATTERN)?[..]),
            _ => return Err(format!("ERR Unknown argument {}", excerpt(option)).into()),
        }
    }
    let pattern = pattern.unwrap_or(b"*").to_ascii_lowercase();
    check_name(&pattern)?;
    let named = libraries.0.iter().map(|(name, library)| (name.to_lowercase().into(), library)).collect();
    Ok(Reply::Array(matching(&pattern, named).await.iter().map(|(_, library)| describe(library, with_code)).collect()))
}

fn describe(library: &Library, with_code: bool) -> Reply {
    let function = |function: &Function| {
        map([
            ("name", Reply::bulk(function.name.clone())),
            ("description", function.description.clone().map_or(Reply::Null, Reply::bulk)),
            ("flags", Reply::Set(function.flags.iter().cloned().map(Reply::Text).collect())),
        ])
    };
    let fields = [
        ("library_name", Reply::bulk(library.name.clone())),
        ("engine", Reply::bulk(ENGINE)),
        ("functions", Reply::Array(library.functions.iter().map(function).collect())),
    ];
    map(fields.into_iter().chain(with_code.then(|| ("library_code", Reply::Bulk(library.source.clone())))))
}

fn statistics(libraries: &Libraries) -> Reply {
    let counts =
        [("libraries_count", count(libraries.0.len())), ("functions_count", count(libraries.functions().count()))];
    map([("running_script", Reply::Null), ("engines", map([(ENGINE, map(counts))]))])
}
