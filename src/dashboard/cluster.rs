//! `/cluster`: the nodes, the placement of groups and shards, and recent changes. A node can be drained.

use std::ops::Range;
use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::findings::{self, ProblemRow, Remedy};
use crate::format::{grouped, node_label, tenths};
use crate::status::Badge;
use crate::visit::{PageResult, Visit};
use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeDisk, NodeStatus};
use xcron_types::limits::SHARDS;
use xcron_types::tokens::Scope;

/// Shards in one column of the grid.
const GRID_ROWS: usize = 40;
/// Colours of nodes in the style sheet.
const COLOURS: usize = 7;

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    v: &'a Visit,
    cluster: ClusterStatus,
    findings: Vec<ProblemRow>,
    /// All problems of the cluster, in the visitor's language.
    problems: Vec<String>,
}

impl ClusterPage<'_> {
    fn label(&self, id: &str) -> String {
        node_label(&self.cluster, id)
    }

    fn badge(&self, node: &NodeStatus) -> Badge {
        let v = self.v;
        match node.health.as_str() {
            _ if node.left => Badge::new("off", v.t("Left")),
            _ if !node.alive => Badge::new("bad", v.t("Down")),
            _ if node.draining => Badge::new("paused", v.t("Draining")),
            "stalled" | "store_behind" => Badge::new("bad", v.t("Slow disk")),
            "disk_reserve" => Badge::new("bad", v.t("Disk nearly full")),
            "losing_leases" | "egress_blocked" => Badge::new("bad", v.t("Failing")),
            "recovering" | "returning" => Badge::new("warn", v.t("Recovering")),
            "busy" => Badge::new("warn", v.t("Busy")),
            _ => Badge::new("good", v.t("Healthy")),
        }
    }

    fn disk(&self, node: &NodeStatus) -> Option<&NodeDisk> {
        self.v
            .cluster_activity
            .as_ref()?
            .nodes
            .iter()
            .find(|disk| disk.id == node.id)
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

/// Whether a node of the plan has no replica yet.
fn is_moving(group: &GroupStatus) -> bool {
    group.leader.is_some() && !group.planned.iter().all(|node| group.holds(node))
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let cluster = v.api.cluster().param("cached", true).await?;
    let problems = cluster.problems();

    let page = ClusterPage {
        v: &v,
        findings: findings::of_cluster(&v, &cluster),
        problems: problems
            .iter()
            .map(|problem| findings::problem_text(&v, problem))
            .collect(),
        cluster,
    };
    Ok(v.show(v.t("Cluster"), &page))
}

pub(crate) async fn drain(v: Arc<Visit>) -> PageResult {
    if v.fields.given("sure").is_none() {
        return Err(PageError::bad_request(v.t("Draining a node needs a confirmation.")));
    }
    v.api.drain_node(v.fields.get("node")).await?;
    Ok(v.redirect_to("/cluster?done=drain"))
}
