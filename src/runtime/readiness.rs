//! The rules for whether a node can take requests. `server/node/readiness.rs` applies them regularly, and `GET /readyz` shows the result.
//!
//! Pure: the caller passes the observations and the time.

use std::time::Duration;

/// A serving node stays ready for this time although a group has no leader: a short election is no reason to send it no requests.
pub(crate) const UNLED_GRACE: Duration = Duration::from_secs(5);

/// Whether the node can take requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Not every group has a leader yet.
    Starting,
    Ready,
    /// It cannot; with the reason for the operator.
    NotReady(String),
}

impl Readiness {
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Starting => Some("the node is starting"),
            Self::Ready => None,
            Self::NotReady(reason) => Some(reason),
        }
    }
}

/// What only `/readyz?scope=node` depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Belonging {
    /// Members of the cluster that this node is in contact with, including itself.
    pub reached: usize,
    pub members: usize,
    /// What a node that began empty still waits for.
    pub awaited: Option<String>,
}

/// The observations of one check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Observed {
    pub groups: usize,
    /// Groups without a known leader that can act.
    pub unled: usize,
    /// Groups whose leader no call of this node reaches.
    pub unreached: usize,
    /// The ids of these leaders, as text.
    pub unreached_leaders: String,
    /// This node's store applies nothing.
    pub is_stalled: bool,
    /// Known nodes of the cluster, including this one. Those that have left in order do not count.
    pub nodes: usize,
    /// Number of these nodes that are silent.
    pub silent: usize,
    /// Why the clock is not trusted, if a jump is held.
    pub clock: Option<String>,
    /// The groups have replicas on other nodes, but this node was started without a port for them.
    pub lacks_peer_port: bool,
    /// Requests need tokens, and the node's copy of the directory is too old to check them.
    pub refuses_tokens: bool,
    /// It has never read the directory, so it fires nothing.
    pub lacks_directory: bool,
}

/// Applies the rules to one check after the other.
#[derive(Debug, Default)]
pub struct Judge {
    unled_since: Option<Duration>,
    has_served: bool,
    unreached_since: Option<Duration>,
    /// The last result of [`Self::judge_node`] was that it is ready.
    is_node_ready: bool,
}

impl Judge {
    /// The result of a check at `now` (monotonic).
    pub fn judge(&mut self, seen: &Observed, now: Duration) -> Readiness {
        self.unled_since = (seen.unled + seen.unreached > 0).then(|| self.unled_since.unwrap_or(now));
        let grace = if self.has_served { UNLED_GRACE } else { Duration::ZERO };
        let is_unled = self.unled_since.is_some_and(|since| now >= since + grace);
        let readiness = Self::verdict(seen, is_unled.then(|| self.without_leaders(seen)));
        self.has_served |= readiness == Readiness::Ready;
        readiness
    }

    /// The result for `?scope=node`, after [`Self::judge`] has had the same check. Groups that have no leader for anybody do not
    /// count: no other node would serve them either.
    pub fn judge_node(&mut self, seen: &Observed, belonging: &Belonging, now: Duration) -> Readiness {
        self.unreached_since = (seen.unreached > 0).then(|| self.unreached_since.unwrap_or(now));
        let has_lasted = |since: Option<Duration>| since.is_some_and(|since| now >= since + UNLED_GRACE);
        let Belonging { reached, members, .. } = *belonging;
        let trouble = if !has_lasted(self.unled_since) {
            // An election changes nothing, either way.
            (self.unled_since.is_some() && !self.is_node_ready).then(|| self.without_leaders(seen))
        } else if 2 * reached <= members {
            Some(format!(
                "this node is in contact with only {reached} of {members} members; {}",
                self.without_leaders(seen)
            ))
        } else if has_lasted(self.unreached_since) {
            Some(self.without_leaders(&Observed {
                unled: 0,
                ..seen.clone()
            }))
        } else {
            (seen.unled == seen.groups).then(|| self.without_leaders(seen))
        };
        let awaited = belonging
            .awaited
            .as_ref()
            .map(|what| format!("this node is new: {what}"));
        let readiness = Self::verdict(seen, trouble.or(awaited));
        self.is_node_ready = readiness == Readiness::Ready;
        readiness
    }

    /// The first reason against the node. `trouble` is the one that concerns other nodes.
    fn verdict(seen: &Observed, trouble: Option<String>) -> Readiness {
        if let Some(why) = &seen.clock {
            return Readiness::NotReady(why.clone());
        }
        if seen.is_stalled {
            return Readiness::NotReady(
                "the store is stalled: log entries are not being applied. Check the disk".to_owned(),
            );
        }
        if let Some(why) = trouble {
            return Readiness::NotReady(why);
        }
        if seen.lacks_directory {
            return Readiness::NotReady("the node is starting: it has not loaded the cluster directory yet".to_owned());
        }
        if seen.refuses_tokens {
            let reason = "the directory leader is not responding, so this node cannot check tokens";
            return Readiness::NotReady(reason.to_owned());
        }
        Readiness::Ready
    }

    fn without_leaders(&self, seen: &Observed) -> String {
        let Observed {
            groups,
            unled,
            nodes,
            silent,
            ..
        } = seen;
        let begin = if self.has_served { "" } else { "the node is starting: " };
        if *unled == 0 {
            return format!(
                "{begin}no TCP connection to the leaders of {} of {groups} groups, directly or through another node: \
                 {}",
                seen.unreached, seen.unreached_leaders
            );
        }
        let reason = format!("{begin}no leader for {unled} of {groups} groups");
        if seen.lacks_peer_port {
            return format!(
                "{reason}: they have replicas on other nodes, but this node was started without --peer-listen. \
                 Restart it with its previous options"
            );
        }
        if *silent == 0 {
            return reason;
        }
        format!("{reason}; {silent} of {nodes} nodes are not responding")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(unled: usize) -> Observed {
        Observed {
            groups: 32,
            unled,
            nodes: 3,
            ..Observed::default()
        }
    }

    fn reason_of(readiness: &Readiness) -> &str {
        readiness.reason().unwrap_or("ready")
    }

    #[test]
    fn a_starting_node_is_ready_when_every_group_has_a_leader() {
        let mut judge = Judge::default();
        let first = judge.judge(&seen(20), Duration::ZERO);
        assert_eq!(reason_of(&first), "the node is starting: no leader for 20 of 32 groups");
        assert_ne!(judge.judge(&seen(1), Duration::from_mins(1)), Readiness::Ready);
        assert_eq!(judge.judge(&seen(0), Duration::from_mins(1)), Readiness::Ready);
    }

    #[test]
    fn a_node_stays_ready_in_an_election_and_not_without_a_majority() {
        let mut judge = Judge::default();
        let at = Duration::from_secs;
        assert_eq!(judge.judge(&seen(0), at(0)), Readiness::Ready);
        assert_eq!(judge.judge(&seen(32), at(1)), Readiness::Ready);
        assert_eq!(judge.judge(&seen(0), at(4)), Readiness::Ready);
        let lost = Observed { silent: 2, ..seen(20) };
        assert_eq!(judge.judge(&lost, at(5)), Readiness::Ready);
        assert_eq!(judge.judge(&lost, at(9)), Readiness::Ready);
        let reason = judge.judge(&lost, at(10));
        assert_eq!(
            reason_of(&reason),
            "no leader for 20 of 32 groups; 2 of 3 nodes are not responding"
        );
        let alone = Observed {
            lacks_peer_port: true,
            ..seen(20)
        };
        assert!(reason_of(&judge.judge(&alone, at(10))).contains("--peer-listen"));
        assert_eq!(
            judge.judge(&seen(0), at(11)),
            Readiness::Ready,
            "it becomes ready again"
        );
    }

    #[test]
    fn a_node_is_not_ready_if_it_reaches_no_leader_or_its_store_is_stalled() {
        let (mut judge, at) = (Judge::default(), Duration::from_secs);
        assert_eq!(judge.judge(&seen(0), at(0)), Readiness::Ready);
        let cut = Observed {
            unreached: 9,
            unreached_leaders: "ab".into(),
            ..seen(0)
        };
        assert_eq!(judge.judge(&cut, at(1)), Readiness::Ready);
        assert_eq!(
            reason_of(&judge.judge(&cut, at(1) + UNLED_GRACE)),
            "no TCP connection to the leaders of 9 of 32 groups, directly or through another node: ab"
        );
        let stalled = Observed {
            is_stalled: true,
            ..seen(0)
        };
        assert!(reason_of(&judge.judge(&stalled, at(9))).contains("stalled"));
        assert_eq!(judge.judge(&seen(0), at(9)), Readiness::Ready);
    }

    #[test]
    fn a_node_is_not_ready_before_it_has_read_the_directory() {
        let lacking = Observed {
            lacks_directory: true,
            ..seen(0)
        };
        assert!(reason_of(&Judge::default().judge(&lacking, Duration::ZERO)).contains("directory"));
    }

    #[test]
    fn a_node_that_refuses_tokens_is_not_ready() {
        let mut judge = Judge::default();
        let refusing = Observed {
            refuses_tokens: true,
            ..seen(0)
        };
        assert!(reason_of(&judge.judge(&refusing, Duration::ZERO)).contains("cannot check tokens"));
        assert_eq!(judge.judge(&seen(0), Duration::ZERO), Readiness::Ready);
    }

    #[test]
    fn a_held_clock_makes_a_node_unready_immediately() {
        let mut judge = Judge::default();
        let held = Observed {
            clock: Some("the clock".into()),
            ..seen(0)
        };
        assert_eq!(reason_of(&judge.judge(&held, Duration::ZERO)), "the clock");
        assert_eq!(judge.judge(&seen(0), Duration::ZERO), Readiness::Ready);
    }

    /// The reasons of `?scope=node` at the start, and when the same has been seen for a while.
    fn node_reasons(seen: &Observed, reached: usize, awaited: Option<&str>) -> [String; 2] {
        let belonging = Belonging {
            reached,
            members: 4,
            awaited: awaited.map(str::to_owned),
        };
        let mut judge = Judge::default();
        [Duration::ZERO, UNLED_GRACE].map(|now| {
            judge.judge(seen, now);
            reason_of(&judge.judge_node(seen, &belonging, now)).to_owned()
        })
    }

    #[test]
    fn the_node_scope_ignores_groups_that_stay_without_a_leader() {
        assert_eq!(
            node_reasons(&seen(3), 3, None),
            ["the node is starting: no leader for 3 of 32 groups", "ready"]
        );
    }

    #[test]
    fn the_node_scope_fails_for_what_is_wrong_with_this_node() {
        for (seen, reached, awaited, part) in [
            (seen(3), 2, None, "only 2 of 4 members"),
            (seen(32), 3, None, "no leader for 32 of 32"),
            (
                Observed {
                    unreached: 1,
                    ..seen(3)
                },
                3,
                None,
                "no TCP connection",
            ),
            (
                Observed {
                    is_stalled: true,
                    ..seen(0)
                },
                4,
                None,
                "stalled",
            ),
            (seen(0), 4, Some("a vote"), "this node is new: a vote"),
        ] {
            let [_, reason] = node_reasons(&seen, reached, awaited);
            assert!(reason.contains(part), "{reason}");
        }
    }

    #[test]
    fn a_node_that_reaches_every_leader_needs_no_other_members() {
        assert_eq!(node_reasons(&seen(0), 2, None), ["ready", "ready"]);
    }
}
