//! Writes an instant as the wall clock of a time zone shows it.

use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;

use xcron_types::instant::rfc3339_ms;

/// Such as `2027-01-05 01:00:00 +08:00 (Asia/Shanghai)`. Without a known zone, such as `2027-01-04 17:00:00 UTC`.
pub fn local_time(ms: u64, timezone: Option<&str>) -> String {
    let Some(instant) = i64::try_from(ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok())
    else {
        return rfc3339_ms(ms);
    };
    let zone = timezone.and_then(|name| TimeZoneDatabase::bundled().get(name).ok());
    match zone.filter(|zone| zone.iana_name().is_some_and(|name| name != "UTC")) {
        Some(zone) => instant
            .to_zoned(zone)
            .strftime("%Y-%m-%d %H:%M:%S %:z (%Q)")
            .to_string(),
        None => instant.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
    }
}
