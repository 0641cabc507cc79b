//! `/cluster`: the nodes, who has each group and each shard, and what has changed. A node can be drained.

use std::ops::Range;
use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde_json::Value;

use crate::dashboard::ask::Refused;
use crate::dashboard::fields::encoded;
use crate::dashboard::findings::{self, Finding};
use crate::dashboard::model::{Instant, grouped, short, tenths};
use crate::dashboard::visit::{Page, Visit};
use xcron_cluster::admin::activity::NodeDisk;
use xcron_cluster::admin::status::{ClusterStatus, GroupStatus, NodeStatus};
use xcron_types::limits::SHARDS;

/// Shards in one column of the grid.
const GRID_ROWS: usize = 40;
/// Colours of nodes in the style sheet.
const COLOURS: usize = 7;

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    v: &'a Visit,
    cluster: ClusterStatus,
    findings: Vec<Finding>,
}

impl ClusterPage<'_> {
    fn disk(&self, node: &NodeStatus) -> Option<&NodeDisk> {
        self.v.activity.as_ref()?.nodes.iter().find(|disk| disk.id == node.id)
    }

    /// The class with the colour of the group's leader.
    fn colour(&self, group: &GroupStatus) -> String {
        let at = self.cluster.nodes.iter().position(|node| leads(node, group));
        at.map_or_else(|| "unled".to_owned(), |at| format!("n{}", at % COLOURS))
    }

    fn shards(&self, group: &GroupStatus) -> Range<usize> {
        let (each, number) = (
            usize::from(SHARDS) / self.cluster.groups.len(),
            usize::from(group.group),
        );
        number * each..(number + 1) * each
    }

    /// The SVG path around the shards of a group. The grid is filled column by column.
    fn outline(&self, group: &GroupStatus) -> String {
        let Range { start, end } = self.shards(group);
        let (left, top) = (start / GRID_ROWS, start % GRID_ROWS);
        let (last, bottom) = ((end - 1) / GRID_ROWS, (end - 1) % GRID_ROWS + 1);
        if left == last {
            return format!("M{left} {top}h1V{bottom}h-1z");
        }
        format!("M{left} {top}h1V0H{last}h1V{bottom}h-1V{GRID_ROWS}H{left}z")
    }
}

fn leads(node: &NodeStatus, group: &GroupStatus) -> bool {
    group.leader.as_ref() == Some(&node.id)
}

/// Whether a node of the plan has no copy yet.
fn is_moving(group: &GroupStatus) -> bool {
    group.leader.is_some() && !group.planned.iter().all(|node| group.holds(node))
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    let cluster = v.api.get("/v1/cluster?cached=true").await?;
    let findings = findings::of_cluster(&v, &cluster);
    Ok(v.show(
        v.t("Cluster"),
        &ClusterPage {
            v: &v,
            cluster,
            findings,
        },
    ))
}

pub(super) async fn drain(v: Arc<Visit>) -> Page {
    if v.fields.given("sure").is_none() {
        return Err(Refused::new(v.t("Confirm that the node is to leave.")));
    }
    let path = format!("/v1/cluster/nodes/{}:drain", encoded(v.fields.get("node")));
    v.api.change(Method::POST, &path, Value::Null).await?;
    Ok(v.go("/cluster?done=drain"))
}
