//! The README's chart: the rate of each step, relative to Kvrocks with all data on NVMe.
//!
//! The background is transparent, and every colour is a mid-tone that is readable on white and on near-black.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

const WIDTH: u32 = 960;
const HEADER_HEIGHT: i32 = 96;
const ROW_HEIGHT: i32 = 34;
/// Where the bars start, and the length of the longest.
const LEFT: i32 = 150;
const LONGEST: f64 = 720.0;
const TEXT: RGBColor = RGBColor(0x76, 0x7e, 0x89);
const BAR: RGBColor = RGBColor(0x1f, 0x7f, 0xf0);

/// One step of the chart.
pub struct Bar {
    pub step: String,
    /// The median of the rounds' ratios.
    pub ratio: f64,
}

fn font(horizontal: HPos) -> TextStyle<'static> {
    ("sans-serif", 16).into_font().color(&TEXT).pos(Pos::new(horizontal, VPos::Center))
}

/// The chart as SVG, with `conditions` under its title.
pub fn svg(bars: &[Bar], conditions: &str) -> anyhow::Result<String> {
    let bottom = HEADER_HEIGHT + ROW_HEIGHT * i32::try_from(bars.len())?;
    let greatest = bars.iter().map(|bar| bar.ratio).fold(1.0, f64::max);
    let x = |ratio: f64| LEFT + (LONGEST * ratio / greatest) as i32;
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (WIDTH, bottom.unsigned_abs() + 8)).into_drawing_area();
        let title = ("sans-serif", 22, FontStyle::Bold).into_font().color(&TEXT);
        area.draw_text("Thermocline's rate, relative to Kvrocks with all data on NVMe", &title, (12, 10))?;
        area.draw_text(conditions, &font(HPos::Left), (12, 48))?;
        for (bar, row) in bars.iter().zip(0..) {
            let middle = HEADER_HEIGHT + row * ROW_HEIGHT + ROW_HEIGHT / 2;
            area.draw_text(&bar.step, &font(HPos::Right), (LEFT - 10, middle))?;
            area.draw(&Rectangle::new([(LEFT, middle - 11), (x(bar.ratio), middle + 11)], BAR.filled()))?;
            area.draw_text(&format!("{:.2}", bar.ratio), &font(HPos::Left), (x(bar.ratio) + 8, middle))?;
        }
        area.draw(&PathElement::new([(x(1.0), HEADER_HEIGHT - 4), (x(1.0), bottom)], TEXT))?;
        area.draw_text("Kvrocks", &font(HPos::Center), (x(1.0), HEADER_HEIGHT - 16))?;
        area.present()?;
    }
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_a_bar_is_proportional_to_its_ratio() {
        let bars = [("mixed", 0.5), ("cached-get", 2.0)].map(|(step, ratio)| Bar { step: step.to_owned(), ratio });
        let svg = svg(&bars, "test").unwrap();
        let labels: Vec<&str> = svg.lines().filter(|line| line.parse::<f64>().is_ok()).collect();
        assert_eq!(labels, ["0.50", "2.00"]);
        assert!(svg.contains(r#"width="180""#) && svg.contains(r#"width="720""#), "{svg}");
    }
}
