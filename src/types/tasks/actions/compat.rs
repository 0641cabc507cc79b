//! The requests for actions in releases up to 0.4.0, which never gain a field.

use serde::Deserialize;

use crate::json::{Duration, Timestamp};
use crate::v1::{self, records, same_schema};

records! {
    #[derive(Default, Eq, Deserialize)]
    pub struct PauseRequest {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub until: Option<Timestamp>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub note: Option<String>,
    }

    #[derive(Default, Eq, Deserialize)]
    pub struct TouchRequest {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub at: Option<Timestamp>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub after: Option<Duration>,
    }
}

same_schema! {
    PauseRequest => v1::PauseRequest,
    TouchRequest => v1::TouchRequest,
}
