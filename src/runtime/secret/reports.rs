//! Signs the URLs to which long jobs (runs that continue after the callback's response) report their progress and
//! outcome, so that every node of the cluster can trust such a URL without a lookup.

use ring::hmac::{self, HMAC_SHA256};

use crate::secret::ClusterSecret;

const TAG_BYTES: usize = 32;

impl ClusterSecret {
    /// Returns `ticket` (the encoded details of the job that a report URL is for) followed by its signature, made with
    /// the first key of the cluster secret. The signature covers the `cluster` id, because two clusters may share a
    /// secret.
    pub fn sign_report_url(&self, cluster: u128, ticket: &[u8]) -> Vec<u8> {
        let key = hmac::Key::new(HMAC_SHA256, &self.keys.borrow().reports[0]);
        [ticket, hmac::sign(&key, &message(cluster, ticket)).as_ref()].concat()
    }

    /// Verifies the result of [`Self::sign_report_url`] against each key, and returns the ticket. Returns `None` if it
    /// was not signed for this cluster.
    pub fn verify_report_url<'s>(&self, cluster: u128, signed: &'s [u8]) -> Option<&'s [u8]> {
        let (ticket, tag) = signed.split_last_chunk::<TAG_BYTES>()?;
        let message = message(cluster, ticket);
        let has_signed = |key: &[u8; 32]| hmac::verify(&hmac::Key::new(HMAC_SHA256, key), &message, tag).is_ok();
        self.keys.borrow().reports.iter().any(has_signed).then_some(ticket)
    }
}

fn message(cluster: u128, ticket: &[u8]) -> Vec<u8> {
    [&cluster.to_be_bytes(), ticket].concat()
}
