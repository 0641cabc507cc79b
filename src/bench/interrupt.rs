//! Ctrl-C as a state that each phase of the bench can check or await.
//!
//! After an interrupt a phase returns what it has measured, so the report is still printed.

use std::future::pending;

use tokio::sync::watch;

/// Whether Ctrl-C was pressed. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// Listens for Ctrl-C. Must be called in a `LocalSet`.
    pub(crate) fn on_ctrl_c() -> Self {
        let (sender, receiver) = watch::channel(false);
        tokio::task::spawn_local(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                sender.send_replace(true);
            }
        });
        Self(receiver)
    }

    /// An interrupt that a test controls.
    #[cfg(test)]
    pub fn following(receiver: watch::Receiver<bool>) -> Self {
        Self(receiver)
    }

    pub fn happened(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns after the interrupt. Never returns if no interrupt is possible any more.
    pub async fn wait(&self) {
        let mut receiver = self.0.clone();
        if receiver.wait_for(|happened| *happened).await.is_err() {
            pending::<()>().await;
        }
    }
}
