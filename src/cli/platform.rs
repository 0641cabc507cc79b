//! The commands' differences between Linux and macOS. They are data, so that both variants compile everywhere.

/// The properties of an operating system that commands depend on.
pub(super) struct Platform {
    /// Whether nodes are supported in production. Only then can `xcron doctor` check the file system's type and NTP.
    pub(super) is_for_production: bool,
    /// The program that opens a URL in the user's browser.
    pub(super) url_opener: &'static str,
    /// Whether a browser needs an X11 or Wayland display.
    pub(super) needs_display: bool,
    /// The highest limit of open files to ask for, if the hard limit cannot be trusted.
    open_files_max: Option<u64>,
}

const LINUX: Platform = Platform {
    is_for_production: true,
    url_opener: "xdg-open",
    needs_display: true,
    open_files_max: None,
};

const MACOS: Platform = Platform {
    is_for_production: false,
    url_opener: "open",
    needs_display: false,
    // `OPEN_MAX`. macOS reports an unlimited hard limit, but enforces a lower one.
    open_files_max: Some(10_240),
};

pub(super) const PLATFORM: Platform = if cfg!(target_os = "macos") { MACOS } else { LINUX };

impl Platform {
    /// Returns the soft limit of open files to ask for. `None` means unlimited.
    pub(super) fn open_files_limit(&self, hard_limit: Option<u64>) -> Option<u64> {
        [hard_limit, self.open_files_max].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linux_asks_for_the_hard_limit() {
        assert_eq!(LINUX.open_files_limit(Some(524_288)), Some(524_288));
        assert_eq!(LINUX.open_files_limit(None), None);
    }

    #[test]
    fn macos_asks_for_no_more_files_than_it_grants() {
        assert_eq!(MACOS.open_files_limit(None), Some(10_240));
        assert_eq!(MACOS.open_files_limit(Some(1_024)), Some(1_024));
    }
}
