//! The operations on a node's clock.

use http::Method;

use crate::client::Client;
use crate::error::Result;
use crate::request::Request;
use crate::sender::Repeat;
use crate::stream::Stream;
use xcron_types::clock::{AdvanceEvent, AdvanceRequest, ClockReading};

/// Reading a node's clock, and advancing a test clock.
impl Client {
    /// Reads a node's clock.
    pub fn clock(&self) -> Request<ClockReading> {
        self.request(Method::GET, "/v1/clock")
    }

    /// Advances the test clock. Read the stream to its end: dropping it stops the clock where it is.
    pub async fn advance_clock(&self, advance: &AdvanceRequest) -> Result<Stream<AdvanceEvent>> {
        let request = self
            .request::<ClockReading>(Method::POST, "/v1/clock/advance")
            .repeat(Repeat::Never);
        let lines = request.body(advance).open().await?;
        Ok(lines.values_until(|event| matches!(event, AdvanceEvent::Done { .. })))
    }
}
