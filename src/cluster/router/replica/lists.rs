//! Finds the replica for a list of one namespace. `selection.rs` reads it.

use crate::router::dues::Dues;
use crate::router::pages::Rows;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::selection::{PageOf, PlacesOf};

impl Replicas {
    pub(super) async fn page_of(&self, asked: &PageOf) -> Result<Rows, Refusal> {
        let group = if asked.is_linearizable {
            let group = self.led(asked.group)?;
            self.barrier(&group).await?;
            group
        } else {
            self.held(asked.group).await?
        };
        asked.read(group.store()).await
    }

    pub(super) async fn places_of(&self, asked: &PlacesOf) -> Result<Dues, Refusal> {
        asked.read(self.held(asked.group).await?.store()).await
    }
}
