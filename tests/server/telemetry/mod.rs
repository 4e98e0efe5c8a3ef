//! Metrics, logs, OTLP export, alerting rules and dashboards.

mod collector;
mod counters;
mod homes;
mod incident;
mod logs;
mod otlp;
mod privacy;
mod rules;
pub mod scrape;
mod sql_callers;
mod variables;
