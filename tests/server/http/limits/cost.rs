//! Measures what one request costs an instance that does nothing else.

use reqwest::Method;

use crate::support::api::{Reply, call};

/// Generous for a debug build, and far below what building a problem or a string for every element takes.
const CPU_MS_MAX: u64 = 1500;
const MEMORY_KIB_MAX: u64 = 48 << 10;

pub const BODY_BYTES: usize = 1 << 20;

fn status_kib(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status.lines().find_map(|line| line.strip_prefix(field)).unwrap().trim().trim_end_matches(" kB").parse().unwrap()
}

pub fn cpu_ms(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum()
}

/// Returns the result of `work`, and by how many KiB the process's peak memory rose meanwhile.
pub async fn peak_growth_kib<T>(pid: u32, work: impl Future<Output = T>) -> (T, u64) {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
    let before = status_kib(pid, "VmRSS:");
    let result = work.await;
    (result, status_kib(pid, "VmHWM:").saturating_sub(before))
}

/// Returns the result of `work`, which must keep the process within the caps on CPU time and memory.
pub async fn capped<T>(pid: u32, what: &str, work: impl Future<Output = T>) -> T {
    let before = cpu_ms(pid);
    let (result, memory_kib) = peak_growth_kib(pid, work).await;
    let cpu_ms = cpu_ms(pid) - before;
    assert!(cpu_ms <= CPU_MS_MAX && memory_kib <= MEMORY_KIB_MAX, "{cpu_ms} ms of CPU time and {memory_kib} KiB for {what}");
    result
}

pub async fn send_capped(pid: u32, url: &str, (method, path): (Method, &str), body: String) -> Reply {
    let what = format!("{method} {path} with {} bytes: {}", body.len(), body.chars().take(200).collect::<String>());
    let reply = capped(pid, &what, call(method, url, path, Some(body.into_bytes()), &[])).await;
    reply.unwrap_or_else(|error| panic!("{error:?} for {what}"))
}

/// Joins `count` elements with commas, or as many as fit in a body.
pub fn repeated(count: usize, element: impl Fn(usize) -> String) -> String {
    let mut text = String::new();
    for element in (0..count).map(element) {
        if text.len() + element.len() > BODY_BYTES - 2000 {
            break;
        }
        text.push_str(&element);
        text.push(',');
    }
    text.pop();
    text
}
