//! The situations that the proof plays. Times are in seconds after the start of a world, which is midnight.

use xcron_sim::dice::Dice;

pub const MINUTE: u64 = 60;
pub const HOUR: u64 = 60 * MINUTE;
/// The due time of a timer, and the first one of an hourly task.
pub const FIRST_DUE: u64 = 10 * MINUTE;
/// When a world ends. The last due time comes after every trouble.
pub const END: u64 = 2 * HOUR + 45 * MINUTE;
/// The `grace` of [`TaskKind::Grace`].
pub const GRACE: u64 = HOUR;
/// The `exclude` of [`TaskKind::Exclude`].
pub const EXCLUDED: std::ops::Range<u64> = HOUR..2 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    Timer,
    Latest,
    All,
    Skip,
    Grace,
    Exclude,
    Period,
    AtMostOnce,
    LongJob,
    Original,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    NoConnection,
    Status(u16),
    Hang,
    DeadNode,
    TaskPause { has_end: bool },
    FlowPause { has_end: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meanwhile {
    Nothing,
    /// Another task calls the same path every minute, and has the same trouble.
    OthersFail,
    /// Another task calls the same path every minute, and succeeds.
    OthersSucceed,
    Edit,
    Rollback,
    /// The only node is killed and started again.
    Restart,
    /// The task's leader is killed in a cluster of three nodes, and returns as a follower.
    Failover,
}

pub const TASKS: [TaskKind; 10] = [
    TaskKind::Timer,
    TaskKind::Latest,
    TaskKind::All,
    TaskKind::Skip,
    TaskKind::Grace,
    TaskKind::Exclude,
    TaskKind::Period,
    TaskKind::AtMostOnce,
    TaskKind::LongJob,
    TaskKind::Original,
];

pub const TROUBLES: [Trouble; 11] = [
    Trouble::NoConnection,
    Trouble::Status(404),
    Trouble::Status(429),
    Trouble::Status(500),
    Trouble::Status(502),
    Trouble::Hang,
    Trouble::DeadNode,
    Trouble::TaskPause { has_end: false },
    Trouble::TaskPause { has_end: true },
    Trouble::FlowPause { has_end: false },
    Trouble::FlowPause { has_end: true },
];

const MEANWHILES: [Meanwhile; 7] = [
    Meanwhile::Nothing,
    Meanwhile::OthersFail,
    Meanwhile::OthersSucceed,
    Meanwhile::Edit,
    Meanwhile::Rollback,
    Meanwhile::Restart,
    Meanwhile::Failover,
];

/// When a trouble begins and ends, and when something happens meanwhile. Each is half a minute away from any due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    pub from: u64,
    pub until: u64,
    pub meanwhile: u64,
}

impl Times {
    /// The trouble covers two due times of an hourly task, and ends 20 minutes after the second.
    pub const FIXED: Self = Self {
        from: FIRST_DUE - 30,
        until: FIRST_DUE + HOUR + 20 * MINUTE + 30,
        meanwhile: FIRST_DUE + 40 * MINUTE + 30,
    };

    fn random(dice: &mut Dice) -> Self {
        // Most troubles should cover the only due time of a timer.
        let from = if dice.chance(700) {
            dice.within(5..10)
        } else {
            dice.within(10..68)
        };
        let minutes_max = dice.pick(&[15, 40, 90]).min(92 - from);
        let until = from + dice.within(2..minutes_max);
        Self {
            from: from * MINUTE + 30,
            until: until * MINUTE + 30,
            meanwhile: dice.within(from + 1..until) * MINUTE + 30,
        }
    }

    pub fn covers(self, time: u64) -> bool {
        (self.from..self.until).contains(&time)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub task: TaskKind,
    pub trouble: Trouble,
    pub meanwhile: Meanwhile,
    pub times: Times,
}

impl Case {
    pub fn due_times(&self) -> Vec<u64> {
        match self.task {
            TaskKind::Latest | TaskKind::All | TaskKind::Skip | TaskKind::Period => {
                (0..3).map(|hour| FIRST_DUE + hour * HOUR).collect()
            }
            TaskKind::Timer
            | TaskKind::Grace
            | TaskKind::Exclude
            | TaskKind::AtMostOnce
            | TaskKind::LongJob
            | TaskKind::Original => {
                vec![FIRST_DUE]
            }
        }
    }

    /// Whether the task has an alert rule and a chat. Reviewing their incidents takes most of a world's time, so only
    /// some cases have them.
    pub fn has_chat(&self) -> bool {
        self.meanwhile == Meanwhile::Nothing || (self.loses_leader() && self.task == TaskKind::Timer)
    }

    /// Whether the task's leader is killed during the trouble.
    pub fn loses_leader(&self) -> bool {
        matches!(self.meanwhile, Meanwhile::Restart | Meanwhile::Failover)
    }

    /// Which of [`WORLDS`] plays the case. A node's death and its restart concern all tasks on it.
    fn world(&self) -> u64 {
        match (self.trouble, self.meanwhile) {
            (Trouble::DeadNode, _) => 0,
            (_, Meanwhile::Nothing) => 1,
            (_, Meanwhile::Restart) => 2,
            (_, Meanwhile::Failover) => 4,
            _ => 3,
        }
    }
}

/// The number of worlds that together play all combinations.
pub const WORLDS: u64 = 5;

/// The combinations that belong to one world.
pub fn combinations(world: u64) -> Vec<Case> {
    let mut cases = Vec::new();
    for task in TASKS {
        for trouble in TROUBLES {
            for meanwhile in MEANWHILES {
                let times = Times::FIXED;
                cases.push(Case {
                    task,
                    trouble,
                    meanwhile,
                    times,
                });
            }
        }
    }

    // Nobody can write to a dead node, and its return is a restart already.
    let is_possible = |case: &Case| {
        case.trouble != Trouble::DeadNode || matches!(case.meanwhile, Meanwhile::Nothing | Meanwhile::OthersFail)
    };
    cases.retain(|case| is_possible(case) && case.world() == world);
    cases
}

/// `count` random histories that can share a node.
pub fn random(seed: u64, count: usize) -> Vec<Case> {
    let mut dice = Dice::new(seed, "histories");
    let pool = combinations(seed % WORLDS);
    let of_node = Times::random(&mut dice);

    let draw = |_| {
        let case = dice.pick(&pool);
        let concerns_node = case.trouble == Trouble::DeadNode || case.loses_leader();
        let times = if concerns_node {
            of_node
        } else {
            Times::random(&mut dice)
        };
        Case { times, ..case }
    };
    (0..count).map(draw).collect()
}
