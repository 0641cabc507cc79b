//! Imports calendars, channels and alert rules. Existing ones are never overwritten.

use crate::import::limits::Outcome;
use crate::import::requests::send;
use crate::resource;
use xcron_client::Client;
use xcron_core::directory::Edit;
use xcron_core::directory::resource::ResourceKind;
use xcron_core::export::NamedLine;
use xcron_types::json::RawJson;

#[derive(Debug)]
pub(super) struct Named {
    pub(super) kind: &'static ResourceKind,
    pub(super) line: NamedLine<RawJson>,
    pub(super) owner: Option<String>,
}

pub(super) async fn import(client: &Client, Named { kind, line, owner }: &Named) -> anyhow::Result<Outcome> {
    let (get, wanted) = (resource::get(client, kind.word, &line.name), line.definition.as_str());
    Ok(match send(get.param("namespace", &line.namespace)).await? {
        Ok(found) => {
            let (found, definition) = resource::split(kind, found.as_str())?;
            // The API never returns a channel's secrets, which include its URL. To detect a different destination,
            // compare the `target` field, which the API does return.
            let has_moved = matches!((kind.put)(String::new(), wanted), Ok(Edit::PutChannel(_, new)) if Some(&new.target) != found.target.as_ref());
            let is_same = !has_moved && (kind.normalize)(wanted).is_ok_and(|wanted| wanted == definition);
            is_same
                .then_some(())
                .ok_or("it has a different definition in this cluster".to_owned())
        }
        Err(problem) if problem.status == 404 => {
            let put = resource::put(client, kind.word, &line.name, wanted).param("namespace", &line.namespace);
            let put = owner.iter().fold(put, |put, owner| put.param("owner", owner));
            send(put).await?.map(drop).map_err(|problem| problem.detail)
        }
        Err(problem) => Err(problem.detail),
    })
}
