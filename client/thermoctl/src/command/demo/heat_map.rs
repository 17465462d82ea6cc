//! The heat map of the demo's own load.

use std::{cell::Cell, path::Path};

use super::stage::Stage;
use crate::{
    CommandError,
    command::heat::{page, recording::Recording},
};

const HOTTEST_KEYS: u32 = 15;

/// Runs `load`, and writes its page to `file` if there is one. A failure of the page does not stop the load.
pub(super) async fn record<T>(
    stage: Stage<'_>,
    file: Option<&Path>,
    load: impl Future<Output = T>,
) -> (T, Result<(), CommandError>) {
    let Some(file) = file else { return (load.await, Ok(())) };
    let mut context = stage.context.clone();
    context.global.home = Some(stage.layout.root().to_path_buf());
    context.global.endpoints = None;
    let is_done = Cell::new(false);
    let load = async {
        let outcome = load.await;
        is_done.set(true);
        outcome
    };
    let written = async {
        let mut recording = Recording::take(&context, || is_done.get()).await?;
        page::write(&context, &mut recording, file, HOTTEST_KEYS).await
    };
    tokio::join!(load, written)
}
