//! `heat --html`: a recording as one self-contained page. `page.js` draws the JSON that is embedded here.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::Path,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use thermocline_proto::v1::{NodeStatus, RangeHeat};

use super::{
    HeatView, KEY_HEADER, MAX_RANGES, clip, key_row,
    recording::Recording,
    timeline::{Column, Series},
};
use crate::{
    CommandError, ExitCode,
    answers::{Answers, Coverage},
    command::{Ended, forecast},
    context::Context,
    interrupt,
    output::bound,
};

const DEFAULT_DURATION: Duration = Duration::from_secs(60);
const KEY_WIDTH: usize = 160;

pub(super) async fn run(context: &Context, file: &Path, duration: Option<Duration>, keys: u32) -> Ended {
    let duration = duration.unwrap_or(DEFAULT_DURATION);
    context.nodes().await?.require_any().await?;
    check_writable(file)?;
    let interrupt = interrupt::listen(|| "ending the recording ...".to_owned(), String::new)?;
    context.printer.remark(&format!("recording for {}; Ctrl-C ends it early", humantime::format_duration(duration)));
    let start = Instant::now();
    let mut recording = Recording::take(context, || interrupt.asked() || start.elapsed() >= duration).await?;
    Box::pin(write(context, &mut recording, file, keys)).await?;
    recording.failures.iter().for_each(|failure| context.printer.warn(failure));
    if !is_standard_output(file) {
        let (name, partial) =
            (file.display().to_string(), recording.timeline.columns.iter().any(|column| column.partial));
        context.printer.print(&json!({"file": name, "partial": partial}), |_| format!("wrote {name}"))?;
    }
    Ok(if recording.failures.is_empty() { ExitCode::Success } else { ExitCode::Unavailable })
}

/// Fails before a long recording instead of after it. An existing file keeps its content.
pub(in crate::command) fn check_writable(file: &Path) -> Result<(), CommandError> {
    if is_standard_output(file) {
        return Ok(());
    }
    let checked = match File::create_new(file) {
        Ok(_) => fs::remove_file(file),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => File::options().append(true).open(file).map(drop),
        Err(error) => Err(error),
    };
    checked.map_err(|source| write_error(file, source))
}

/// Writes the page, with the `keys` hottest keys and the forecast if the cluster still responds.
pub(in crate::command) async fn write(
    context: &Context,
    recording: &mut Recording,
    file: &Path,
    keys: u32,
) -> Result<(), CommandError> {
    let state = Box::pin(ClusterState::read(context, keys)).await.unwrap_or_else(|error| {
        recording.note(error.to_string());
        ClusterState::default()
    });
    state.coverage.failures().for_each(|failure| recording.note(failure));
    let page = render(recording, &state);
    if is_standard_output(file) {
        return context.printer.text(&page);
    }
    fs::write(file, page).map_err(|source| write_error(file, source))
}

fn is_standard_output(file: &Path) -> bool {
    file == Path::new("-")
}

fn write_error(file: &Path, source: io::Error) -> CommandError {
    CommandError::Write { what: file.display().to_string(), source }
}

/// The cluster at the end of a recording.
#[derive(Default)]
struct ClusterState {
    ranges: Vec<RangeHeat>,
    key_rows: Vec<Vec<String>>,
    statuses: Vec<NodeStatus>,
    coverage: Coverage,
}

impl ClusterState {
    async fn read(context: &Context, keys: u32) -> Result<Self, CommandError> {
        let nodes = context.nodes().await?;
        let mut heat = super::read(&nodes, MAX_RANGES).await?;
        super::keep_user_keys(&nodes, &mut heat);
        let ranges = heat.told.iter().flat_map(|(_, heat)| &heat.ranges).cloned().collect();
        let view = HeatView::of(heat, keys, 0);
        let Answers { told, .. } = nodes.statuses().await?;
        Ok(Self {
            ranges,
            key_rows: view.keys.iter().map(|key| key_row(key, KEY_WIDTH)).collect(),
            statuses: told.into_iter().map(|(_, status)| status).collect(),
            coverage: view.coverage,
        })
    }
}

fn render(recording: &Recording, state: &ClusterState) -> String {
    let starts = recording.timeline.row_starts(&state.ranges);
    let tiers = || state.statuses.iter().flat_map(|status| &status.tiers);
    let mut sources = BTreeSet::from([Series::Memory]);
    sources.extend(tiers().map(|tier| Series::Tier { rank: tier.rank, name: tier.name.clone() }));
    sources.extend(recording.timeline.columns.iter().flat_map(|column| column.series.keys()).cloned());
    sources.remove(&Series::Writes);
    let column = |column: &Column| {
        let rates = |series: &Series| -> Vec<f64> {
            column.rates(series, &starts).iter().map(|rate| (rate * 1000.0).round() / 1000.0).collect()
        };
        let writes = rates(&Series::Writes);
        let reads: Vec<_> = sources.iter().map(rates).collect();
        json!({"end": column.end, "partial": column.partial, "reads": reads, "writes": writes})
    };
    let columns: Vec<Value> = recording.timeline.columns.iter().map(column).collect();
    let rows: Vec<String> = starts.iter().map(|start| clip(&bound(start, "(first key)"), KEY_WIDTH)).collect();
    let names: Vec<&str> = sources.iter().map(name).collect();
    let (forecast_rows, notes) = forecast::rows_and_notes(&forecast::views(tiers()));
    let data = json!({
        "started": recording.started.as_millisecond(),
        "rows": rows,
        "sources": names,
        "columns": columns,
        "failures": recording.failures,
        "keys": {"header": KEY_HEADER, "rows": state.key_rows},
        "forecast": {"header": forecast::HEADER, "rows": forecast_rows, "notes": notes},
    });
    // Without a `<`, no key can end the script element. The data goes in last, because a key may look like a placeholder.
    let data = data.to_string().replace('<', "\\u003c");
    include_str!("page.html").replace("/*SCRIPT*/", include_str!("page.js")).replace("/*DATA*/", &data)
}

fn name(series: &Series) -> &str {
    match series {
        Series::Writes => "writes",
        Series::Memory => "memory",
        Series::Tier { name, .. } => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_markup_stays_inside_the_data() {
        let key = "</script><!--/*SCRIPT*//*DATA*/";
        let state = ClusterState { key_rows: vec![vec![key.to_owned()]], ..ClusterState::default() };
        let page = render(&Recording::default(), &state);
        let data = page.split_once("id=\"data\">").unwrap().1.split_once('<').unwrap().0;
        assert_eq!(serde_json::from_str::<Value>(data).unwrap()["keys"]["rows"][0][0], key);
    }
}
