//! The results as Markdown tables, and as progress lines.

use std::fmt::{self, Write};

use super::acceptance::{Bound, Check, provisioned_cost, used_cost};
use super::cases::Setup;
use super::dataset::MIB;
use super::devices::PerDevice;
use super::name;
use super::reference::Reference;
use super::results::{ClusterRun, Measurement, Results};
use super::store::System;
use super::workload::Phase;

/// One line about the recent seconds of a phase.
pub fn progress(measured: &Measurement) -> String {
    let reads = match measured.tier_read_shares {
        Some(shares) => format!("tier reads {} %", percentages(Some(shares))),
        None => format!("device reads {} %", percentages(measured.device_read_shares)),
    };
    let fast = measured.series.last().map_or(0, |point| point.fast_bytes) / MIB;
    let refused = if measured.refusals > 0 { format!(", {} refusals", measured.refusals) } else { String::new() };
    let (throughput, p99) = (rate(measured.throughput), millis(measured.p99_micros));
    let peak = measured.peak_bytes[0] / MIB;
    format!("{throughput} ops/s, p99 {p99} ms, {reads}, fast device {fast} MiB (peak {peak}){refused}")
}

pub fn markdown(results: &Results, checks: &[Check]) -> Result<String, fmt::Error> {
    let mut text = String::new();
    if !checks.is_empty() {
        header(&mut text, "Targets", &["case", "measure", "result", "must", "aim"])?;
        for Check { case, measure, value, must, aim } in checks {
            let (must, aim) = (verdict(*must, *value, "**missed**"), verdict(*aim, *value, "not met"));
            row(&mut text, &[case.clone(), (*measure).to_owned(), number(*value), must, aim])?;
        }
    }
    if let Some(reference) = &results.reference {
        trace(&mut text, results, reference)?;
    }
    if !results.runs.is_empty() {
        throughput(&mut text, results)?;
        details(&mut text, results)?;
    }
    for run in &results.cluster {
        cluster(&mut text, run)?;
    }
    for failure in &results.failures {
        writeln!(text, "\n**Failed:** {failure}")?;
    }
    Ok(text)
}

fn trace(text: &mut String, results: &Results, reference: &Reference) -> fmt::Result {
    header(text, "Trace, % of the reads", &["phase", "Thermocline hits", "LRU hits", "Belady hits", "promoted"])?;
    for (half, phase) in [Phase::FirstHalf, Phase::SecondHalf].into_iter().enumerate() {
        let engine = results.median(Setup::Trace, System::Engine, phase);
        let (hits, promoted) = engine.map_or((None, None), |run| (run.measured.hit_share, run.measured.promoted_share));
        let cells = [hits, Some(reference.lru[half]), Some(reference.belady[half]), promoted]
            .map(|share| share.map_or_else(dash, |share| format!("{:.1}", 100.0 * share)));
        row(text, &[&[name(&phase)][..], &cells].concat())?;
    }
    writeln!(text, "\n- LRU and Belady hold {} records, the fast tier's full size.", reference.capacity)
}

fn throughput(text: &mut String, results: &Results) -> fmt::Result {
    let columns = [&["data set", "phase"][..], &System::ALL.map(System::title)].concat();
    header(text, "Operations per second", &columns)?;
    for (setup, phase) in results.phases() {
        let cell = |system| results.median(setup, system, phase).map_or_else(dash, |run| rate(run.measured.throughput));
        row(text, &[&[name(&setup), name(&phase)][..], &System::ALL.map(cell)].concat())?;
    }
    let mut datasets: Vec<String> =
        results.runs.iter().map(|run| format!("- {}: {}", name(&run.setup), run.dataset)).collect();
    datasets.sort();
    datasets.dedup();
    writeln!(text, "\n{}", datasets.join("\n"))
}

fn details(text: &mut String, results: &Results) -> fmt::Result {
    let columns = [
        "data set",
        "phase",
        "system",
        "p99, ms",
        "hot-key p99, ms",
        "tier reads, %",
        "device reads, %",
        "write amplification",
        "peak on disk, MiB",
        "$/TB on disk",
        "$/TB provisioned",
    ];
    header(text, "Details (fast / middle / slow)", &columns)?;
    for (setup, phase) in results.phases() {
        for run in System::ALL.into_iter().filter_map(|system| results.median(setup, system, phase)) {
            let measured = &run.measured;
            let cells = [
                name(&setup),
                name(&phase),
                name(&run.system),
                millis(measured.p99_micros),
                millis(measured.hot_p99_micros),
                percentages(measured.tier_read_shares),
                percentages(measured.device_read_shares),
                measured.write_amplification.map_or_else(dash, |all| all.map(|one| format!("{one:.1}")).join(" / ")),
                measured.peak_bytes.map(|bytes| (bytes / MIB).to_string()).join(" / "),
                format!("{:.0}", used_cost(run)),
                format!("{:.0}", provisioned_cost(run)),
            ];
            row(text, &cells)?;
        }
    }
    Ok(())
}

fn cluster(text: &mut String, run: &ClusterRun) -> fmt::Result {
    header(text, "Replicated cluster", &["interval", "reads/s", "p99, ms", "tier reads, % (fast / middle / slow)"])?;
    for (label, interval) in [
        ("before the warm-up".to_owned(), &run.cold),
        (format!("after {:.0} s", run.warm_up_seconds), &run.warm),
        (format!("new leader, from {:.1} s after the kill", run.failover_seconds), &run.after_failover),
    ] {
        let shares = percentages(interval.tier_read_shares);
        row(text, &[label, rate(interval.throughput), millis(interval.p99_micros), shares])?;
    }
    writeln!(text, "\n- each node: {}", run.dataset)
}

fn header(text: &mut String, title: &str, columns: &[&str]) -> fmt::Result {
    writeln!(text, "\n### {title}\n\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()))
}

fn row(text: &mut String, cells: &[String]) -> fmt::Result {
    writeln!(text, "| {} |", cells.join(" | "))
}

fn verdict(bound: Option<Bound>, value: f64, otherwise: &str) -> String {
    let Some(bound) = bound else { return dash() };
    let outcome = if bound.holds(value) { "met" } else { otherwise };
    match bound {
        Bound::AtLeast(limit) => format!(">= {limit}: {outcome}"),
        Bound::AtMost(limit) => format!("<= {limit}: {outcome}"),
    }
}

fn dash() -> String {
    "-".to_owned()
}

fn number(value: f64) -> String {
    if value.is_infinite() {
        "never".to_owned()
    } else if value.fract() == 0.0 {
        format!("{value:.0}")
    } else {
        format!("{value:.2}")
    }
}

pub fn rate(per_second: f64) -> String {
    if per_second < 1000.0 { format!("{per_second:.0}") } else { format!("{:.1}K", per_second / 1000.0) }
}

fn millis(micros: Option<f64>) -> String {
    micros.map_or_else(dash, |micros| format!("{:.3}", micros / 1000.0))
}

pub fn percentages(shares: Option<PerDevice<f64>>) -> String {
    shares.map_or_else(dash, |shares| shares.map(|share| format!("{:.0}", 100.0 * share)).join(" / "))
}
