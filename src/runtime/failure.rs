//! The node's first fatal fault. The part that fails reports it here; `node.rs` waits for it and ends the process.
//!
//! After a failed fsync, a full disk or a damaged record, the process cannot continue. Data that could not be written
//! must not be acknowledged, and only a restart reads again what is really on disk.

use std::sync::Arc;

use tokio::sync::watch;

/// A cheap handle, which all parts of a node share.
#[derive(Clone, Debug)]
pub struct Failure(Arc<watch::Sender<Option<String>>>);

impl Default for Failure {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Failure {
    /// Reports a fatal fault. Only the first one is kept.
    pub fn report(&self, what: impl Into<String>) {
        self.0.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert_with(|| what.into());
            is_first
        });
    }

    /// Reports a fault if the guard is dropped by a panic. It is for a `part` without which the node would look healthy and do
    /// nothing.
    pub fn on_panic(&self, part: &'static str) -> impl Drop {
        struct Guard<'a>(&'a Failure, &'static str);
        impl Drop for Guard<'_> {
            fn drop(&mut self) {
                if std::thread::panicking() {
                    self.0
                        .report(format!("{} stopped unexpectedly; see the log for the cause", self.1));
                }
            }
        }
        Guard(self, part)
    }

    /// The fault, if there was one.
    pub fn get(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Completes with the first fault.
    pub async fn wait(&self) -> String {
        let mut faults = self.0.subscribe();
        let fault = faults
            .wait_for(Option::is_some)
            .await
            .expect("this handle keeps the sender");
        fault.clone().expect("waited for it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_first_fault_is_kept() {
        let failure = Failure::default();
        assert_eq!(failure.get(), None);
        failure.report("one");
        failure.report("two");
        assert_eq!(failure.wait().await, "one");
    }
}
