//! The README's chart: throughput by load and storage cost, with an SSD and with a hard disk.
//!
//! The background is transparent, and every colour is a mid-tone that is readable on white and on near-black.

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::headline::{Grid, Headline, Medium};

const SIZE: (u32, u32) = (960, 640);
const HEADER_HEIGHT: u32 = 64;
const LEGEND_HEIGHT: u32 = 36;
const TEXT: RGBColor = RGBColor(0x76, 0x7e, 0x89);
const COLOURS: [RGBColor; 3] = [RGBColor(0x2d, 0xa4, 0x6e), RGBColor(0x1f, 0x7f, 0xf0), RGBColor(0x98, 0x9f, 0xa9)];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

fn font(size: u32, horizontal: HPos, vertical: VPos) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&TEXT).pos(Pos::new(horizontal, vertical))
}

/// The values of a panel: Kvrocks on NVMe, Thermocline, and Kvrocks on the medium.
const fn bars(grid: &Grid<f64>, medium: Medium) -> [f64; 3] {
    [grid[Medium::Nvme as usize][1], grid[medium as usize][0], grid[medium as usize][1]]
}

/// The chart as SVG, with `conditions` under its title.
pub fn svg(headline: &Headline, conditions: &str) -> anyhow::Result<String> {
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        let (header, panels) = root.split_vertically(HEADER_HEIGHT);
        let title = ("sans-serif", 22, FontStyle::Bold).into_font().color(&TEXT);
        header.draw_text("Thousand Redis operations per second, and storage cost per copy", &title, (12, 10))?;
        header.draw_text(conditions, &font(16, HPos::Left, VPos::Top), (12, 38))?;
        for (panel, medium) in panels.split_evenly((2, 1)).iter().zip([Medium::Ssd, Medium::Hdd]) {
            let (legend, plot) = panel.split_vertically(LEGEND_HEIGHT);
            draw_legend(&legend, headline, medium)?;
            draw_bars(&plot, headline, medium)?;
        }
        root.present()?;
    }
    Ok(svg)
}

fn draw_legend(area: &Area<'_>, headline: &Headline, medium: Medium) -> anyhow::Result<()> {
    let slow = medium.name();
    let names = ["Kvrocks, all NVMe".to_owned(), format!("Thermocline, NVMe + {slow}"), format!("Kvrocks, all {slow}")];
    for (index, cost) in bars(&headline.costs, medium).into_iter().enumerate() {
        let (x, text) = ([12, 300, 650][index], format!("{}: ${cost:.0}/TB", names[index]));
        area.draw(&Rectangle::new([(x, 12), (x + 14, 26)], COLOURS[index].filled()))?;
        area.draw_text(&text, &font(17, HPos::Left, VPos::Center), (x + 21, 19))?;
    }
    Ok(())
}

fn draw_bars(area: &Area<'_>, headline: &Headline, medium: Medium) -> anyhow::Result<()> {
    const BAR_WIDTH: f64 = 0.26;
    let groups: Vec<(&str, [f64; 3])> =
        headline.rates.iter().map(|(load, grid)| (*load, bars(grid, medium).map(|rate| rate / 1000.0))).collect();
    let top = 1.12 * groups.iter().flat_map(|(_, levels)| *levels).fold(1.0, f64::max);
    let width = groups.len() as f64;
    let chart = ChartBuilder::on(area).margin(12).x_label_area_size(28).build_cartesian_2d(0.0..width, 0.0..top)?;
    let plot = chart.plotting_area();
    plot.draw(&PathElement::new([(0.0, 0.0), (width, 0.0)], TEXT.mix(0.6)))?;
    // Labels are placed in pixels, because the plot clips what lies below its axis.
    let (origin_x, origin_y) = area.get_base_pixel();
    let label = |text: &str, at: (f64, f64), down: i32, style: TextStyle<'_>| {
        let (x, y) = chart.backend_coord(&at);
        area.draw_text(text, &style, (x - origin_x, y - origin_y + down))
    };
    for (group, (name, levels)) in groups.iter().enumerate() {
        let centre = group as f64 + 0.5;
        label(name, (centre, 0.0), 10, font(16, HPos::Center, VPos::Top))?;
        for (index, &level) in levels.iter().enumerate() {
            let (x, half) = (centre + (index as f64 - 1.0) * BAR_WIDTH, 0.45 * BAR_WIDTH);
            plot.draw(&Rectangle::new([(x - half, level), (x + half, 0.0)], COLOURS[index].filled()))?;
            let decimals = usize::from(level < 10.0) + usize::from(level < 1.0);
            label(&format!("{level:.decimals$}"), (x, level), -3, font(15, HPos::Center, VPos::Bottom))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_panel_shows_its_medium_beside_kvrocks_on_nvme() {
        let rates = vec![("hotspot", [[99e3, 27e3], [21e3, 11e3], [2400.0, 130.0]])];
        let svg = svg(&Headline { rates, costs: [[400.0, 300.0], [160.0, 100.0], [70.0, 20.0]] }, "test").unwrap();
        let labels: Vec<&str> = svg.lines().filter(|line| line.parse::<f64>().is_ok()).collect();
        assert_eq!(labels, ["27", "21", "11", "27", "2.4", "0.13"]);
        assert!(svg.contains("Thermocline, NVMe + HDD: $70/TB"), "{svg}");
    }
}
