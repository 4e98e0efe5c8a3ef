//! Draws the chart of `dedup bench --plot`: throughput against the number of connections. A row is one benchmark of the result table.

use std::ops::Range;

use plotters::prelude::*;

use crate::report::Row;

const WIDTH: u32 = 900;
const HEIGHT: u32 = 300;

/// Returns an SVG with one chart per row, which shows the keys per second of the service and the baseline.
pub fn draw(rows: &[Row]) -> anyhow::Result<String> {
    let mut names: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    names.dedup();
    let mut text = String::new();
    let root = SVGBackend::with_string(&mut text, (WIDTH, HEIGHT * names.len() as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    for (area, name) in root.split_evenly((names.len(), 1)).iter().zip(&names) {
        let rows: Vec<&Row> = rows.iter().filter(|row| row.name == *name).collect();
        let top = rows.iter().map(|row| row.service_rate.max(row.baseline_rate)).fold(1.0, f64::max) * 1.1;
        let mut chart = ChartBuilder::on(area)
            .caption(format!("{name}: dedup vs. {}", rows[0].baseline_description), ("sans-serif", 16))
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(72)
            .build_cartesian_2d(connection_range(&rows).log_scale(), 0.0..top)?;
        chart.configure_mesh().x_desc("connections").y_desc("keys per second").x_label_formatter(&|x| format!("{x:.0}")).draw()?;
        for (label, colour, rate) in
            [("dedup", BLUE, (|row| row.service_rate) as fn(&Row) -> f64), ("baseline", RED, |row| row.baseline_rate)]
        {
            let points = rows.iter().map(|row| (row.connections as f64, rate(row)));
            chart
                .draw_series(LineSeries::new(points, colour.stroke_width(2)).point_size(4))?
                .label(label)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(2)));
        }
        chart.configure_series_labels().background_style(WHITE).border_style(BLACK).draw()?;
    }
    root.present()?;
    drop(root);
    Ok(text)
}

/// Returns the range of the connection counts, with a margin.
fn connection_range(rows: &[&Row]) -> Range<f64> {
    let connections = || rows.iter().map(|row| row.connections as f64);
    connections().fold(f64::MAX, f64::min) * 0.8..connections().fold(1.0, f64::max) * 1.25
}
