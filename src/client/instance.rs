//! Names this process in the report of a failed job, so that the person on call knows whose log to read.

pub(crate) fn describe() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
    let host = host.as_deref().map_or("unknown host", str::trim);
    format!("Instance: {host} (pid {})", std::process::id())
}
