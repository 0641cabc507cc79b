//! The services behind alert channels. They record each message. Until the last fault has ended, some attempts fail, before or after
//! the message has arrived.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::dice::Dice;
use crate::history::Recorder;
use crate::history::runs::Posted;
use xcron_core::features::alerts::channel::{Channel, NotSent, Sent};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_outbound::channels::Messenger;

/// Attempts that fail, in thousandths.
const FAILS_PERMILLE: u64 = 250;
/// Most failures of one message. Each doubles the wait for its next attempt.
const FAILURES_MAX: usize = 2;
/// Longest time of an attempt, in milliseconds.
const TAKES_MS_MAX: u64 = 1_500;

/// All channels.
#[derive(Debug)]
pub struct Channels {
    dice: Mutex<Dice>,
    recorder: Recorder,
}

impl Channels {
    /// Channels that write into `recorder`.
    pub fn new(dice: Dice, recorder: Recorder) -> Arc<Self> {
        Arc::new(Self {
            dice: Mutex::new(dice),
            recorder,
        })
    }
}

impl Messenger for Channels {
    fn send(&self, key: &str, _: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent> {
        let (mut dice, recorder) = (self.dice.lock(), self.recorder.clone());
        let may_fail = {
            let history = recorder.lock();
            let earlier = history
                .runs
                .posted
                .iter()
                .filter(|posted| posted.message.id == message.id);
            history.healed_us == 0 && earlier.count() < FAILURES_MAX
        };
        let fails = dice.chance(FAILS_PERMILLE) && may_fail;
        let posted = Posted {
            channel: key.rsplit('/').next().unwrap_or(key).to_owned(),
            message: message.clone(),
            has_arrived: !fails || dice.chance(300),
        };
        let half = Duration::from_millis(dice.within(1..TAKES_MS_MAX / 2));
        // The node may crash before the message arrives, or before it learns of that.
        Box::pin(async move {
            tokio::time::sleep(half).await;
            tracing::info!(?posted, "message");
            recorder.lock().runs.posted.push(posted);
            tokio::time::sleep(half).await;
            if fails {
                return Err(NotSent::transient("the service is unavailable"));
            }
            Ok("ok".to_owned())
        })
    }
}
