//! The tables of `xcron cluster status` and `xcron cluster moves`.

use std::collections::BTreeMap;

use crate::output::table::{Column, Table};
use xcron_runtime::version;
use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeStatus};

/// Node ids are shortened to this many digits in tables that list several in one cell.
const ID_DIGITS: usize = 8;

struct NodeRow {
    node: NodeStatus,
    name: Option<String>,
    /// The highest replication lag among the Raft groups that the node leads. `None` if it leads none.
    lag: Option<u64>,
}

const NODES: Table<NodeRow> = Table {
    columns: &[
        Column::id("node", |row: &NodeRow| row.node.id.clone()),
        Column::id("api", |row: &NodeRow| row.node.api.clone()),
        Column::text("peer", |row: &NodeRow| row.node.peer.clone()).minor(),
        Column::text("zone", |row: &NodeRow| row.node.zone.clone()).minor(),
        Column::text("version", |row: &NodeRow| row.node.version.clone()).minor(),
        Column::text("leads", |row: &NodeRow| row.node.led.to_string()),
        Column::text("copies", |row: &NodeRow| count_or_unknown(row.node.replicas)),
        Column::text("lag", |row: &NodeRow| or_dash(row.lag)),
        // Hide the clock offset of a dead node, because it is outdated.
        Column::text("clock ms", |row: &NodeRow| {
            or_dash(row.node.alive.then_some(row.node.clock_offset_ms))
        }),
        Column::id("health", |row: &NodeRow| health(&row.node).to_owned()),
        // Keep this optional column last, so that scripts find the others at fixed positions.
        Column::id("name", |row: &NodeRow| or_dash(row.name.as_ref())),
    ],
    id: |row| row.node.id.clone(),
    if_empty: "no nodes",
};

pub(super) const GROUPS: Table<GroupStatus> = Table {
    columns: &[
        Column::id("group", |group: &GroupStatus| group.group.to_string()),
        Column::id("leader", |group: &GroupStatus| {
            or_dash(group.leader.as_deref().map(short))
        }),
        Column::text("generation", |group: &GroupStatus| group.generation.to_string()).minor(),
        Column::text("voters", |group: &GroupStatus| join_short_ids(&group.voters)),
        Column::text("learners", |group: &GroupStatus| join_short_ids(&group.learners)),
        Column::text("planned", |group: &GroupStatus| join_short_ids(&group.planned)).minor(),
        Column::text("copies", |group: &GroupStatus| count_or_unknown(group.copies)),
        Column::text("lag", |group: &GroupStatus| group.lag.to_string()),
    ],
    id: |group| group.group.to_string(),
    if_empty: "no groups",
};

/// The pending changes to a Raft group's placement. The strings list the nodes that will gain a replica, lose one, or
/// become leader.
struct Move {
    group: u16,
    nodes_to_add: String,
    nodes_to_remove: String,
    node_to_lead: String,
}

const MOVES: Table<Move> = Table {
    columns: &[
        Column::id("group", |planned: &Move| planned.group.to_string()),
        Column::text("to gain a copy", |planned: &Move| planned.nodes_to_add.clone()),
        Column::text("to lose its copy", |planned: &Move| planned.nodes_to_remove.clone()),
        Column::text("to lead", |planned: &Move| planned.node_to_lead.clone()),
    ],
    id: |planned| planned.group.to_string(),
    if_empty: "no moves",
};

/// Formats the cluster status: a summary line, any problems, and the table of nodes. `names` maps node ids to names.
pub(crate) fn nodes_table(status: &ClusterStatus, names: &BTreeMap<String, String>, is_wide: bool) -> String {
    let mut lines = vec![summary_line(status)];
    lines.extend(status.problems.iter().map(|problem| format!("! {problem}")));

    let rows = status.nodes.iter().map(|node| {
        let led_groups = status
            .groups
            .iter()
            .filter(|group| group.leader.as_ref() == Some(&node.id));
        NodeRow {
            node: node.clone(),
            name: names.get(&node.id).cloned(),
            // How many log entries the slowest replica is behind, among the Raft groups that this node leads.
            lag: led_groups.map(|group| group.lag).max(),
        }
    });

    // Leave out the last column, `name`, if no node has a name.
    let mut columns = NODES.columns;
    if names.is_empty() {
        columns = &columns[..columns.len() - 1];
    }

    lines.push(Table { columns, ..NODES }.render(rows, is_wide));
    lines.join("\n")
}

fn summary_line(status: &ClusterStatus) -> String {
    let cluster = &status.cluster;
    let nodes = status.nodes.len();
    let noun = if nodes == 1 { "node" } else { "nodes" };
    let groups = status.groups.len();
    let with_leader = status.groups.iter().filter(|group| !group.is_leaderless()).count();
    let all_clear = if status.problems.is_empty() {
        ", no problems"
    } else {
        ""
    };

    format!("cluster {cluster}: {nodes} {noun}, {with_leader} of {groups} groups have a leader{all_clear}")
}

fn health(node: &NodeStatus) -> &str {
    match &*node.health {
        _ if !node.alive && node.left => "left",
        _ if !node.alive && node.responds => "no gossip",
        _ if !node.alive => "dead",
        _ if node.draining => "leaving",
        fault @ ("store_behind" | "losing_leases" | "egress_blocked" | "disk_reserve" | "stalled") => fault,
        _ => "alive",
    }
}

/// Lists the xcron builds that the live nodes run, one line per build.
pub(super) fn format_builds(status: &ClusterStatus) -> String {
    let mut nodes_by_build: BTreeMap<String, Vec<&String>> = BTreeMap::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let build = version::describe(&node.version, node.commit.as_deref(), node.tzdata.as_deref());
        nodes_by_build.entry(build).or_default().push(&node.id);
    }

    let is_uniform = nodes_by_build.len() == 1;
    let mut text = String::new();
    for (build, nodes) in nodes_by_build {
        let line = if is_uniform {
            format!("all live nodes run {build}\n")
        } else {
            format!("{build} runs on {}\n", join_short_ids(nodes))
        };
        text.push_str(&line);
    }
    text
}

/// Formats the table of the Raft groups whose replicas or leader are not yet where they are planned to be.
pub(super) fn moves_table(status: &ClusterStatus, is_wide: bool) -> String {
    let groups = status.groups.len();
    let moves: Vec<Move> = status
        .groups
        .iter()
        .filter_map(|group| pending_move(status, group))
        .collect();
    if moves.is_empty() && groups == 1 {
        return "no pending moves: the group is in place\n".to_owned();
    }
    if moves.is_empty() {
        return format!("no pending moves: all {groups} groups are in place\n");
    }

    let pending = moves.len();
    let table = MOVES.render(moves, is_wide);
    format!("{pending} of {groups} groups have pending moves\n{table}")
}

/// Compares a Raft group's members and leader with its planned placement, and lists the nodes that will gain a
/// replica, lose one, or become leader. Returns `None` if nothing will change.
fn pending_move(status: &ClusterStatus, group: &GroupStatus) -> Option<Move> {
    let members = group.voters.iter().chain(&group.learners);
    let nodes_to_add = join_short_ids(group.planned.iter().filter(|node| !group.holds(node)));
    let nodes_to_remove = join_short_ids(members.filter(|node| !group.planned.contains(node)));

    // The first planned node should lead. Show it only if it is alive, because a dead node cannot take over.
    let is_alive = |id: &String| status.nodes.iter().any(|node| node.id == *id && node.alive);
    let planned_leader = group.planned.first();
    let new_leader = planned_leader.filter(|node| group.leader.as_ref() != Some(node) && is_alive(node));
    let node_to_lead = join_short_ids(new_leader);

    if nodes_to_add.is_empty() && nodes_to_remove.is_empty() && node_to_lead.is_empty() {
        return None;
    }
    Some(Move {
        group: group.group,
        nodes_to_add,
        nodes_to_remove,
        node_to_lead,
    })
}

fn count_or_unknown(known: Option<usize>) -> String {
    known.map_or("unknown".to_owned(), |count| count.to_string())
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

fn join_short_ids<'a>(ids: impl IntoIterator<Item = &'a String>) -> String {
    ids.into_iter().map(|id| short(id)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::status;

    #[test]
    fn the_summary_counts_nodes_and_leaders() {
        let text = nodes_table(&status(), &[].into(), true);
        assert!(
            text.contains("2 nodes, 1 of 1 groups have a leader, no problems"),
            "{text}"
        );
    }

    #[test]
    fn problems_precede_the_nodes() {
        let mut status = status();
        status.problems.push("No leader for 1 of 1 groups".into());
        (status.nodes[0].alive, status.nodes[0].responds) = (false, false);
        status.nodes[1].replicas = None;
        let text = nodes_table(&status, &[].into(), true);
        assert_eq!(text.lines().nth(1), Some("! No leader for 1 of 1 groups"), "{text}");
        assert!(text.contains("dead") && text.contains("unknown"), "{text}");
    }

    #[test]
    fn groups_name_nodes_by_their_short_ids() {
        let text = GROUPS.render(status().groups, true);
        assert!(text.contains("aaaaaaaa") && !text.contains("aaaaaaaaa"), "{text}");
    }

    #[test]
    fn only_groups_that_differ_from_their_plan_are_moves() {
        let mut status = status();
        let text = moves_table(&status, true);
        assert!(
            text.starts_with("1 of 1 groups have pending moves") && text.contains("aabbbbbb"),
            "{text}"
        );
        status.groups[0].planned.remove(0);
        assert!(moves_table(&status, true).starts_with("no pending moves"));
    }
}
