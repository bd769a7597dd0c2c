//! Draws line charts of measurements as SVG.

use std::error::Error;
use std::ops::Range;

use plotters::coord::Shift;
use plotters::prelude::*;

/// A line in a chart: its name, and its points in ascending order of x.
type Line<'a> = (&'a str, Vec<(u32, f64)>);

#[derive(Debug)]
pub(super) struct Panel<'a> {
    pub(super) title: String,
    pub(super) range: Range<f64>,
    pub(super) lines: Vec<Line<'a>>,
}

/// Draws several charts of this size, in rows with `columns` charts each. The function `name` returns the label for a
/// value of x.
pub(super) fn plot(
    panels: &[Panel<'_>],
    columns: usize,
    width: u32,
    height: u32,
    name: &dyn Fn(&u32) -> String,
) -> Result<String, Box<dyn Error>> {
    let rows = panels.len().div_ceil(columns.max(1));
    let (mut svg, size) = (String::new(), (width * columns as u32, height * rows as u32));
    let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
    root.fill(&WHITE)?;
    let areas = root.split_evenly((rows, columns));
    panels.iter().zip(&areas).try_for_each(|(panel, area)| draw(area, panel, name))?;
    root.present()?;
    drop(areas);
    drop(root);
    Ok(svg)
}

fn draw(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    panel: &Panel<'_>,
    name: &dyn Fn(&u32) -> String,
) -> Result<(), Box<dyn Error>> {
    let values = panel.lines.iter().flat_map(|(_, line)| line.iter().map(|(x, _)| *x));
    let (low, high) = (values.clone().min().unwrap_or(0), values.max().unwrap_or(1));
    let mut chart = ChartBuilder::on(area)
        .caption(&panel.title, ("sans-serif", 16))
        .margin(8)
        .margin_right(24)
        .x_label_area_size(24)
        .y_label_area_size(48)
        .build_cartesian_2d(low..high.max(low + 1), panel.range.clone().log_scale())?;
    let exponent = |y: &f64| format!("1e{:.0}", y.log10());
    let ticks = (high - low) as usize + 1;
    let mut mesh = chart.configure_mesh();
    mesh.x_labels(ticks).y_labels(8).x_label_formatter(name).y_label_formatter(&exponent).draw()?;
    let colors = if panel.lines.len() > 1 { [RED, BLUE] } else { [BLACK; 2] };
    for ((name, line), color) in panel.lines.iter().zip(colors.iter().cycle()) {
        let style = color.stroke_width(2);
        chart
            .draw_series(LineSeries::new(line.iter().copied(), style).point_size(3))?
            .label(*name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
    }
    if panel.lines.len() > 1 {
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperLeft)
            .border_style(BLACK)
            .background_style(WHITE)
            .draw()?;
    }
    Ok(())
}
