//! The README's chart: throughput over time under a hotspot that shifts, and throughput by workload.
//!
//! The background is transparent, and every colour is a mid-tone that is readable on white and on near-black.

use anyhow::Context;
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::cases::Setup;
use super::dataset::MIB;
use super::devices::Device;
use super::results::{Results, Run};
use super::store::System;
use super::workload::Phase;

const SIZE: (u32, u32) = (960, 420);
const HEADER_HEIGHT: u32 = 92;
const TEXT: RGBColor = RGBColor(0x76, 0x7e, 0x89);
const BARS: [(Phase, &str); 4] =
    [(Phase::Hotspot, "hotspot"), (Phase::Zipf, "zipf"), (Phase::Updates, "50 % updates"), (Phase::Uniform, "uniform")];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

const fn colour(system: System) -> RGBColor {
    match system {
        System::Engine => RGBColor(0x1f, 0x7f, 0xf0),
        System::Fast => RGBColor(0x2d, 0xa4, 0x6e),
        System::Paths => RGBColor(0xe0, 0x82, 0x1f),
        System::Slow => RGBColor(0x98, 0x9f, 0xa9),
    }
}

fn font(size: u32, horizontal: HPos, vertical: VPos) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&TEXT).pos(Pos::new(horizontal, vertical))
}

fn thousands(run: &Run) -> f64 {
    run.measured.throughput / 1000.0
}

/// The chart as SVG. It needs the engine's result of the `hotspot` case.
pub fn svg(results: &Results) -> anyhow::Result<String> {
    let hotspot = results.median(Setup::Standard, System::Engine, Phase::Hotspot);
    let hotspot = hotspot.context("the chart needs the engine's result of the hotspot case")?;
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        let (header, panels) = root.split_vertically(HEADER_HEIGHT);
        let (left, right) = panels.split_horizontally(SIZE.0 / 2);
        draw_header(&header, results, hotspot)?;
        draw_series(&left, results, hotspot)?;
        draw_bars(&right, results)?;
        root.present()?;
    }
    Ok(svg)
}

fn draw_header(area: &Area<'_>, results: &Results, hotspot: &Run) -> anyhow::Result<()> {
    let dataset = &hotspot.dataset;
    let title = ("sans-serif", 22, FontStyle::Bold).into_font().color(&TEXT);
    area.draw_text("Thousand operations per second, with a fast tier of 10 % of the data", &title, (12, 10))?;
    let [fast, slow] = [Device::Fast, Device::Slow].map(|device| dataset.profile.speed(device).iops);
    let conditions = format!(
        "{} MiB in records of {} B, {} MiB of memory, emulated devices of {fast} and {slow} IOPS",
        dataset.bytes() / MIB,
        dataset.value_bytes,
        dataset.memory_bytes / MIB,
    );
    area.draw_text(&conditions, &font(16, HPos::Left, VPos::Top), (12, 38))?;
    let present = System::ALL.into_iter().filter(|system| results.runs.iter().any(|run| run.system == *system));
    for (x, system) in (12..).step_by(180).zip(present) {
        area.draw(&Rectangle::new([(x, 68), (x + 14, 82)], colour(system).filled()))?;
        area.draw_text(system.title(), &font(17, HPos::Left, VPos::Center), (x + 21, 75))?;
    }
    Ok(())
}

fn draw_series(area: &Area<'_>, results: &Results, hotspot: &Run) -> anyhow::Result<()> {
    let shift = results.median(Setup::Standard, System::Engine, Phase::Shift);
    let shifted_at = hotspot.measured.seconds;
    let line: Vec<(f64, f64)> = [(0.0, Some(hotspot)), (shifted_at, shift)]
        .into_iter()
        .filter_map(|(start, run)| Some((start, run?)))
        .flat_map(|(start, run)| run.measured.series.iter().map(move |at| (start + at.seconds, at.throughput / 1000.0)))
        .collect();
    let baselines: Vec<&Run> = [System::Slow, System::Paths, System::Fast]
        .into_iter()
        .filter_map(|system| results.median(Setup::Standard, system, Phase::Hotspot))
        .collect();
    let end = line.last().map_or(1.0, |(seconds, _)| *seconds);
    let levels = line.iter().map(|(_, level)| *level).chain(baselines.iter().map(|run| thousands(run)));
    let top = 1.12 * levels.fold(1.0, f64::max);

    let mut chart = ChartBuilder::on(area)
        .margin(12)
        .x_label_area_size(48)
        .y_label_area_size(36)
        .build_cartesian_2d(0.0..end, 0.0..top)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .bold_line_style(TEXT.mix(0.2))
        .axis_style(TEXT.mix(0.6))
        .label_style(("sans-serif", 16, &TEXT))
        .x_labels(8)
        .y_labels(6)
        .x_label_formatter(&|seconds| format!("{seconds:.0}"))
        .y_label_formatter(&|level| format!("{level:.0}"))
        .x_desc("seconds of hotspot reads (95 % of the reads on 5 % of the keys)")
        .draw()?;
    for run in baselines {
        let (level, style) = ([(0.0, thousands(run)), (end, thousands(run))], colour(run.system).stroke_width(2));
        // P and S nearly coincide: the solid line of S shows through the dashes of P.
        if run.system == System::Slow {
            chart.draw_series(LineSeries::new(level, style))?;
        } else {
            chart.draw_series(DashedLineSeries::new(level, 8, 6, style))?;
        }
    }
    if shift.is_some() {
        let marker = [(shifted_at, 0.0), (shifted_at, 0.94 * top)];
        chart.draw_series(DashedLineSeries::new(marker, 2, 4, TEXT.stroke_width(1)))?;
        chart.draw_series([Text::new("the hot set shifts", (shifted_at, top), font(16, HPos::Center, VPos::Top))])?;
    }
    chart.draw_series(LineSeries::new(line, colour(System::Engine).stroke_width(3)))?;
    Ok(())
}

fn draw_bars(area: &Area<'_>, results: &Results) -> anyhow::Result<()> {
    const BAR_WIDTH: f64 = 0.22;
    let runs =
        |phase| System::ALL.into_iter().filter_map(|system| results.median(Setup::Standard, system, phase)).collect();
    let groups: Vec<(&str, Vec<&Run>)> = BARS.iter().map(|(phase, label)| (*label, runs(*phase))).collect();
    let groups: Vec<_> = groups.into_iter().filter(|(_, runs)| !runs.is_empty()).collect();
    let top = 1.12 * groups.iter().flat_map(|(_, runs)| runs).map(|run| thousands(run)).fold(1.0, f64::max);
    let width = groups.len() as f64;
    let chart = ChartBuilder::on(area).margin(12).x_label_area_size(48).build_cartesian_2d(0.0..width, 0.0..top)?;
    let plot = chart.plotting_area();
    plot.draw(&PathElement::new([(0.0, 0.0), (width, 0.0)], TEXT.mix(0.6)))?;
    // Labels are placed in pixels, because the plot clips what lies below its axis.
    let (origin_x, origin_y) = area.get_base_pixel();
    let label = |text: &str, at: (f64, f64), down: i32, style: TextStyle<'_>| {
        let (x, y) = chart.backend_coord(&at);
        area.draw_text(text, &style, (x - origin_x, y - origin_y + down))
    };
    for (group, (name, runs)) in groups.iter().enumerate() {
        let centre = group as f64 + 0.5;
        label(name, (centre, 0.0), 10, font(16, HPos::Center, VPos::Top))?;
        for (index, run) in runs.iter().enumerate() {
            let x = centre + (index as f64 - (runs.len() - 1) as f64 / 2.0) * BAR_WIDTH;
            let (level, half) = (thousands(run), 0.45 * BAR_WIDTH);
            plot.draw(&Rectangle::new([(x - half, level), (x + half, 0.0)], colour(run.system).filled()))?;
            label(&format!("{level:.0}"), (x, level), -3, font(15, HPos::Center, VPos::Bottom))?;
        }
    }
    label("after the warm-up, by workload", (width / 2.0, 0.0), 48, font(16, HPos::Center, VPos::Bottom))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::acceptance::tests::run;
    use super::*;

    #[test]
    fn the_chart_shows_only_measured_systems() {
        let runs = vec![run(System::Engine, Phase::Hotspot, 87e3), run(System::Paths, Phase::Hotspot, 11e3)];
        let svg = svg(&Results { runs, ..Results::default() }).unwrap();
        assert!(svg.contains("\n87\n") && svg.contains("db_paths"));
        assert!(!svg.contains("all fast") && !svg.contains("shifts"));
    }

    #[test]
    fn the_chart_needs_the_hotspot_case() {
        assert!(svg(&Results::default()).is_err());
    }
}
